//! Runs a test in a network namespace of its own, whose only interface is its loopback.

use crate::e2e::cluster::TempDir;
use std::fs;
use std::process::Command;

/// Set for the process inside the namespace. It names the file in which that process records its success.
const PROOF: &str = "TORTURE_NAMESPACE_PROOF";

/// The ways to create the namespace: as root, or as the root of a new user namespace. `./test` tries the same.
const FLAGS: [&[&str]; 2] = [&["--net"], &["--net", "--map-root-user"]];

/// Starts this program again under `unshare`, where the test `name` calls this function again and runs `test`.
pub(crate) fn isolate(name: &str, test: impl FnOnce()) {
    let own = fs::read_link("/proc/self/ns/net").expect("Linux").display().to_string();
    if let Some(proof) = std::env::var_os(PROOF) {
        test();
        return fs::write(proof, own).expect("written");
    }
    let is_allowed = |flags: &&[&str]| {
        let tried = Command::new("unshare").args(*flags).args(["ip", "link", "set", "lo", "up"]).output();
        tried.is_ok_and(|tried| tried.status.success())
    };
    let flags = FLAGS.into_iter().find(is_allowed);
    let flags = flags.expect("this test needs `unshare`, `ip` and the permission to create a network namespace");
    let dir = TempDir::new("namespace");
    let proof = dir.path().join("proof");
    let mut inner = Command::new("unshare");
    inner.args(flags).args(["sh", "-c", "ip link set lo up && exec \"$@\"", "sh"]);
    inner.arg(std::env::current_exe().expect("this program"));
    inner.args(["--exact", name, "--include-ignored", "--nocapture"]).env(PROOF, &proof);
    assert!(inner.status().expect("unshare runs").success(), "the test has failed inside its namespace");
    let other = fs::read_to_string(proof).unwrap_or_else(|_| panic!("no test is named {name}"));
    assert_ne!(own, other, "the test has run outside a namespace of its own");
}
