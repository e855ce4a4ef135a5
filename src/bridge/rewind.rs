//! Tracks where a sink must continue if its server fails over.
//!
//! A promoted replica may lack the latest writes, and nothing tells which. The sink therefore sends
//! again at least what it sent in the last [`REWIND_WINDOW`] before its latest offset.

use std::time::Duration;

use super::claim::BridgeClaim;
use super::seek::Seek;
use crate::api::bridges::reader::RewindPoint;
use crate::feed::FeedPosition;

/// Longer than a planned failover, and than a healthy replica lags.
const REWIND_WINDOW: Duration = Duration::from_secs(30);

pub struct Rewind {
    epoch: Option<u64>,
    /// The position to go back to.
    safe: FeedPosition,
    /// The position that becomes `safe` once the window has passed, and when it was reached.
    next: (FeedPosition, Duration),
}

/// Returns the saved point's epoch and position, unless an operator has chosen another position.
fn saved(claim: &BridgeClaim) -> Option<(u64, FeedPosition)> {
    let point = claim.status.reader.rewind.as_ref();
    let point = point.filter(|_| Seek::pending(&claim.status).is_none())?;
    Some((point.epoch, point.position.parse().ok()?))
}

impl Rewind {
    /// Returns the position to go back to, if the server has failed over since the last save.
    pub fn after_failover(claim: &BridgeClaim, epoch: Option<u64>) -> Option<FeedPosition> {
        let (saved_epoch, position) = saved(claim)?;
        if epoch? == saved_epoch {
            return None;
        }
        tracing::warn!(
            bridge = claim.name,
            "the server has failed over; sending the events after {position} again"
        );
        Some(position)
    }

    pub fn new(claim: &BridgeClaim, epoch: Option<u64>, start: FeedPosition) -> Rewind {
        Rewind {
            epoch,
            safe: saved(claim).map_or(start, |(_, position)| position.min(start)),
            next: (start, claim.context.clock.steady()),
        }
    }

    /// Notes that everything up to `sent` has been sent, and returns the point to save.
    pub fn advance(&mut self, sent: FeedPosition, now: Duration) -> Option<RewindPoint> {
        if now.saturating_sub(self.next.1) >= REWIND_WINDOW {
            self.safe = std::mem::replace(&mut self.next, (sent, now)).0;
        }
        Some(RewindPoint {
            epoch: self.epoch?,
            position: self.safe.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_at_least_one_window_behind() {
        let at = FeedPosition::after_entry;
        let mut rewind = Rewind {
            epoch: Some(1),
            safe: at(0),
            next: (at(0), Duration::ZERO),
        };
        for (second, expected) in [(29, 0), (30, 0), (59, 0), (60, 30), (500, 60)] {
            let point = rewind.advance(at(second), Duration::from_secs(second));
            assert_eq!(point.unwrap().position, at(expected).to_string());
        }
    }
}
