//! Tells systemd that the node has started.

use std::ffi::OsStr;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use tracing::warn;

/// `systemctl status` shows `status`. Does nothing unless systemd has started the node.
pub(super) fn report_ready(status: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    // The status can quote a peer, and each line is a command.
    let message = format!("READY=1\nSTATUS={}\n", status.replace(char::is_control, " "));
    let sent = address(&socket).and_then(|to| UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &to));
    if let Err(error) = sent {
        warn!("cannot tell systemd that the node has started: {error}");
    }
}

/// A name that starts with `@` is abstract. The crate `sd-notify` takes that for a path.
fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}
