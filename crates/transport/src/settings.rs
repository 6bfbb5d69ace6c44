use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use auth::frame::{HEADER_LEN, MAC_LEN};
use tls::PortTls;

use crate::Error;
use crate::FrameStatus;

/// Limits and timeouts of the peer port. Sizes are in bytes.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Limit on the bytes queued or being written to one peer, above which new work is refused.
    pub queue_max: usize,
    /// Size limit of a frame in either direction. It also bounds the queue for transactions in flight.
    pub frame_max: usize,
    /// A message of up to this size that does not fit a frame gets a larger one for itself.
    pub oversized_max: usize,
    /// Limit on connections that have not finished the handshake. Further ones are closed immediately.
    pub unauthenticated_max: usize,
    pub connect_timeout: Duration,
    pub handshake_timeout: Duration,
    /// How long one write may wait for a peer that does not read.
    pub write_timeout: Duration,
    /// Initial and maximum delay between connection attempts.
    pub backoff: RangeInclusive<Duration>,
    /// Interval between heartbeats on each link.
    pub heartbeat: Duration,
    /// Supported wire versions. 0 is not a valid version. Each release raises the last, so that its hello tells it from
    /// earlier ones.
    pub wire: RangeInclusive<u16>,
    /// TLS for inbound and outbound connections, if it is turned on.
    pub tls: Option<Arc<PortTls>>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            queue_max: 4 << 20,
            frame_max: 16 << 20,
            oversized_max: 0,
            unauthenticated_max: 64,
            connect_timeout: Duration::from_secs(2),
            handshake_timeout: Duration::from_secs(5),
            write_timeout: Duration::from_secs(10),
            backoff: Duration::from_millis(50)..=Duration::from_secs(2),
            heartbeat: Duration::from_millis(500),
            wire: 4..=5,
            tls: None,
        }
    }
}

impl Settings {
    /// Longest payload that fits a frame.
    pub(crate) const fn payload_max(&self) -> usize {
        self.frame_max.saturating_sub(HEADER_LEN + FrameStatus::LEN + MAC_LEN)
    }

    /// Longest frame that a peer may send.
    pub(crate) fn received_max(&self) -> usize {
        self.frame_max.max(HEADER_LEN + crate::batch::PREFIX + self.oversized_max + FrameStatus::LEN + MAC_LEN)
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        let wrong = |text: String| Err(Error::Settings(text));
        if u32::try_from(self.frame_max).is_err() {
            return wrong(format!(
                "frame_max = {}: the longest frame the format allows is {}",
                self.frame_max,
                u32::MAX
            ));
        }
        if self.queue_max == 0 || self.queue_max > self.payload_max() {
            let queue = self.queue_max;
            let most = self.payload_max();
            return wrong(format!("queue_max = {queue}: must be at least 1 and fit one frame, at most {most}"));
        }
        if self.unauthenticated_max == 0 {
            return wrong("unauthenticated_max = 0: no peer could ever connect; use 1 or more".to_owned());
        }
        if self.backoff.is_empty() || self.backoff.start().is_zero() {
            return wrong(format!("backoff {:?}: the range must start above 0 and not be empty", self.backoff));
        }
        if self.wire.is_empty() || *self.wire.start() == 0 {
            return wrong(format!("wire versions {:?}: must begin at 1 or above and not be empty", self.wire));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(change: impl FnOnce(&mut Settings)) -> String {
        let mut settings = Settings::default();
        change(&mut settings);
        settings.validate().unwrap_err().to_string()
    }

    #[test]
    fn defaults_are_valid() {
        assert!(Settings::default().validate().is_ok());
    }

    #[test]
    fn queue_must_fit_one_frame() {
        let text = refused(|s| s.queue_max = s.frame_max);
        assert!(text.starts_with("[peer_port] queue_max = 16777216"), "{text}");
        assert!(refused(|s| s.frame_max = 10).contains("queue_max"));
    }

    #[test]
    fn invalid_limits_are_refused() {
        assert!(refused(|s| s.unauthenticated_max = 0).contains("unauthenticated_max"));
        assert!(refused(|s| s.backoff = Duration::ZERO..=Duration::ZERO).contains("backoff"));
        assert!(refused(|s| s.wire = 0..=1).contains("wire"));
        assert!(refused(|s| s.frame_max = usize::MAX).contains("frame_max"));
    }
}
