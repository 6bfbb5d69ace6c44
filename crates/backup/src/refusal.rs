//! The refusals of a node on which a backup command acts.
//!
//! Released nodes and commands exchange a refusal as text, so these texts are a part of the wire format.

use std::fmt;

/// The cause of a node's error, or of a [`crate::wire::Reply::Gap`]. It is sent as its text, which details may follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// A [`crate::wire::Request::Install`] has had no effect, and another may succeed.
    SchemaChanged,
    /// The table cannot take a [`crate::wire::Request::Complete`], for example because of one of its views.
    WriteRejected,
    /// The gap that follows the last change before `accordd backup stop`.
    CaptureStopped,
    /// The node refuses every request of this connection.
    NotSuperuser,
}

impl Refusal {
    /// Decodes what a node has sent; `None` for any other cause.
    pub fn of(text: &str) -> Option<Self> {
        let all = [Self::SchemaChanged, Self::WriteRejected, Self::CaptureStopped, Self::NotSuperuser];
        all.into_iter().find(|refusal| text.starts_with(refusal.text()))
    }

    /// What a node sends.
    pub const fn text(self) -> &'static str {
        match self {
            Self::SchemaChanged => "the schema has changed meanwhile",
            Self::WriteRejected => "a write of a logged batch is rejected by table",
            Self::CaptureStopped => "the capture was stopped",
            Self::NotSuperuser => "only a superuser may take or restore a backup",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}
