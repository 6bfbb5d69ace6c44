//! A TCP connection with or without TLS.

use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use crate::error::{explain, rustls_error};

/// Size of one socket read. Without this buffer, rustls reads 4 KiB at a time.
const READ_BYTES: usize = 32 << 10;

/// Limit on the encrypted bytes that wait for the socket. A batch up to this size takes one system call.
pub(crate) const UNSENT_MAX: usize = 128 << 10;

/// A connection. Flush after each batch of writes, because TLS keeps what the socket did not accept.
///
/// A close without TLS `close_notify` reads as a normal end. The framing of both protocols detects truncation.
#[derive(Debug)]
pub struct Stream {
    inner: Inner,
    /// The count of open connections that includes this one.
    gauge: Option<Arc<AtomicU64>>,
}

#[derive(Debug)]
enum Inner {
    Plain(TcpStream),
    Tls(Box<TlsStream<BufReader<TcpStream>>>),
}

/// Writes and flushes `bytes`.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

pub(crate) fn buffered(socket: TcpStream) -> BufReader<TcpStream> {
    BufReader::with_capacity(READ_BYTES, socket)
}

impl Stream {
    pub fn plain(socket: TcpStream) -> Self {
        Self { inner: Inner::Plain(socket), gauge: None }
    }

    pub(crate) fn encrypted(stream: impl Into<TlsStream<BufReader<TcpStream>>>) -> Self {
        Self { inner: Inner::Tls(Box::new(stream.into())), gauge: None }
    }

    pub(crate) fn counted_in(mut self, gauge: &Arc<AtomicU64>) -> Self {
        gauge.fetch_add(1, Ordering::Relaxed);
        self.gauge = Some(Arc::clone(gauge));
        self
    }

    /// Makes the runtime of the calling thread poll the socket, in place of the one that opened it.
    pub fn move_here(&mut self) -> io::Result<()> {
        let socket = match &mut self.inner {
            Inner::Plain(socket) => socket,
            Inner::Tls(stream) => stream.get_mut().0.get_mut(),
        };
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    fn socket(&self) -> &TcpStream {
        match &self.inner {
            Inner::Plain(socket) => socket,
            Inner::Tls(stream) => stream.get_ref().0.get_ref(),
        }
    }

    /// The port of the other side.
    pub fn peer_port(&self) -> io::Result<u16> {
        Ok(self.socket().peer_addr()?.port())
    }

    /// Whether the other side is known to have closed its half, even if its last bytes are still unread.
    pub fn has_peer_closed(&self, cx: &mut Context<'_>) -> bool {
        let readiness = std::pin::pin!(self.socket().ready(tokio::io::Interest::READABLE));
        matches!(readiness.poll(cx), Poll::Ready(Ok(ready)) if ready.is_read_closed())
    }

    pub fn is_tls(&self) -> bool {
        matches!(self.inner, Inner::Tls(_))
    }

    /// Whether written bytes have not reached the socket yet.
    #[inline]
    pub fn needs_flush(&self) -> bool {
        matches!(&self.inner, Inner::Tls(stream) if stream.get_ref().1.wants_write())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(gauge) = &self.gauge {
            gauge.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl AsyncRead for Stream {
    /// A TLS error has the kind `InvalidData`. In TLS 1.3, a client learns from its first read that the server refused
    /// its certificate.
    #[inline]
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut self.inner {
            Inner::Plain(socket) => Pin::new(socket).poll_read(cx, buffer),
            Inner::Tls(stream) => Pin::new(stream).poll_read(cx, buffer).map(|read| read.or_else(on_read_error)),
        }
    }
}

fn on_read_error(error: io::Error) -> io::Result<()> {
    match rustls_error(&error) {
        Some(cause) => Err(io::Error::new(io::ErrorKind::InvalidData, explain(cause))),
        None if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
        None => Err(error),
    }
}

impl AsyncWrite for Stream {
    #[inline]
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.inner {
            Inner::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            Inner::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    #[inline]
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.inner {
            Inner::Plain(_) => Poll::Ready(Ok(())),
            Inner::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.inner {
            Inner::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Inner::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
