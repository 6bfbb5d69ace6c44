//! Whether a node without logins may serve clients.
//!
//! Logins belong to the cluster: it has them once it has roles. A node whose own file lacks `[auth]` would open all data to
//! anyone, so it then serves only clients that prove a key.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// Why a node without logins refuses its clients.
pub const LOGINS_ARE_MISSING: &str = "the cluster has roles, but this node has no logins, so it serves no client; set \
     [auth] enabled = true and restart it, or set [auth] ignore_roles = true to let anyone in";

/// What a node knows about the cluster's roles. The knowledge only rises, because no command removes the last role.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum ClusterRoles {
    /// The node has reason to expect roles, and no quorum has answered it yet.
    Unknown,
    /// The cluster had none when the node last heard.
    Absent,
    /// The cluster has roles.
    Present,
}

/// What a node without logins does with a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AnonymousVerdict {
    /// The node serves the request.
    Serve,
    /// The node must first ask a quorum whether the cluster has roles.
    Ask,
    /// The node refuses the request with [`LOGINS_ARE_MISSING`].
    Refuse,
}

/// Decides on anonymous clients, on any thread. By default it lets them in.
#[derive(Debug)]
pub struct AnonymousGate {
    roles: AtomicU8,
    ignores_roles: AtomicBool,
}

impl Default for AnonymousGate {
    fn default() -> Self {
        Self::new(ClusterRoles::Absent, false)
    }
}

impl AnonymousGate {
    /// `ignores_roles` is `[auth] ignore_roles`.
    pub fn new(roles: ClusterRoles, ignores_roles: bool) -> Self {
        Self { roles: AtomicU8::new(roles as u8), ignores_roles: AtomicBool::new(ignores_roles) }
    }

    /// What the node knows.
    pub fn roles(&self) -> ClusterRoles {
        let all = [ClusterRoles::Unknown, ClusterRoles::Absent, ClusterRoles::Present];
        all[usize::from(self.roles.load(Ordering::Acquire))]
    }

    /// Records a read or a write of the roles. A slow read that found none does not undo a write.
    pub fn learn(&self, roles: ClusterRoles) {
        self.roles.fetch_max(roles as u8, Ordering::Release);
    }

    /// Follows a reload of `[auth] ignore_roles`.
    pub fn set_ignores_roles(&self, ignores_roles: bool) {
        self.ignores_roles.store(ignores_roles, Ordering::Relaxed);
    }

    /// What to do with a request now.
    pub fn verdict(&self) -> AnonymousVerdict {
        match self.roles() {
            ClusterRoles::Absent => AnonymousVerdict::Serve,
            _ if self.ignores_roles.load(Ordering::Relaxed) => AnonymousVerdict::Serve,
            ClusterRoles::Unknown => AnonymousVerdict::Ask,
            ClusterRoles::Present => AnonymousVerdict::Refuse,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_operator_reopens_a_node_that_has_seen_roles() {
        let gate = AnonymousGate::new(ClusterRoles::Unknown, false);
        assert_eq!(gate.verdict(), AnonymousVerdict::Ask);
        gate.learn(ClusterRoles::Absent);
        assert_eq!(gate.verdict(), AnonymousVerdict::Serve);
        gate.learn(ClusterRoles::Present);
        gate.learn(ClusterRoles::Absent);
        assert_eq!(gate.verdict(), AnonymousVerdict::Refuse);
        gate.set_ignores_roles(true);
        assert_eq!(gate.verdict(), AnonymousVerdict::Serve);
    }
}
