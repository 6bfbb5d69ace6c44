/// The error of a sub-command.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration or an argument is invalid. The message names the setting and the remedy.
    #[error("{0}")]
    Config(String),
    /// An operation on the system, a peer or a file failed.
    #[error("{0}")]
    Failed(String),
    /// The workload failed without producing a report.
    #[error("workload: {0}")]
    Workload(#[from] workload::Error),
}

impl Error {
    /// The process exit code: 2 for invalid arguments or configuration, otherwise 1.
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Config(_) | Self::Workload(workload::Error::Usage(_)) => 2,
            Self::Failed(_) | Self::Workload(_) => 1,
        }
    }
}
