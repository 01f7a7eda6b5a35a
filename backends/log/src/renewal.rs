//! Finds out when the log needs a new snapshot, because the broker deletes the last one or the changes after it.
//!
//! Shape: the publisher inspects the log every few seconds. It renews the snapshot once half of the broker's retention is
//! used up, or else when the snapshot is gone.

use crate::broker::{Broker, Retention};
use crate::limits::Redundancy;
use crate::message::Announcement;
use anyhow::Result;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two inspections.
pub(crate) const INSPECTION_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a snapshot that has not helped, because each attempt costs a fork.
const PAUSE: Duration = Duration::from_secs(30);
/// About how many bytes a broker stores for a message, besides its changes.
const MESSAGE_OVERHEAD_BYTES: u64 = 400;

/// What the publisher has written to the log.
#[derive(Debug)]
pub(crate) struct Written {
    /// The last announcement.
    pub(crate) snapshot: Option<Announcement>,
    /// The sequence of that announcement.
    pub(crate) announced_at: u64,
    /// A sequence that the log has reached.
    pub(crate) sequence: u64,
    /// The stream offset at which the confirmed changes end.
    pub(crate) offset: u64,
}

/// The state of the log, for a server that would start from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Intact,
    /// The snapshot or the changes after it have used up half of the retention.
    Expiring,
    /// The snapshot or some changes after it are gone.
    Lost,
    /// The log ends too early. It was deleted, or restored from a backup.
    Replaced,
}

/// The result of [`inspect`].
pub(crate) struct Inspection<B> {
    pub(crate) finding: Finding,
    pub(crate) redundancy: Option<Redundancy>,
    /// A new handle, if the former one has failed.
    pub(crate) reopened: Option<B>,
}

/// Compares the log with what the publisher has `written`. Creates the parts of the log that were deleted.
pub(crate) async fn inspect<B: Broker>(
    client: &B::Client,
    log: B,
    written: Written,
) -> Result<Inspection<B>> {
    if let Ok(finding) = examine(&log, &written).await {
        return Ok(Inspection {
            finding,
            redundancy: log.redundancy().await?,
            reopened: None,
        });
    }

    let log = B::open(client).await?;
    let mut finding = examine(&log, &written).await?;
    // The writer may already have filled a new log up to the end of a short one that was deleted.
    let found = log.last_announcement().await?.map(|(_, last)| last);
    if finding == Finding::Intact && found != written.snapshot {
        finding = Finding::Lost;
    }

    Ok(Inspection {
        finding,
        redundancy: log.redundancy().await?,
        reopened: Some(log),
    })
}

async fn examine(log: &impl Broker, written: &Written) -> Result<Finding> {
    log.ensure_current().await?;
    let extent = log.extent().await?;
    if extent.last < written.sequence {
        return Ok(Finding::Replaced);
    }

    let Some(snapshot) = &written.snapshot else {
        return Ok(Finding::Lost);
    };
    let first_needed = snapshot.first_needed(written.announced_at);
    let stored_at = log.snapshot_time(&snapshot.object).await?;
    let Some(stored_at) = stored_at.filter(|_| extent.first <= first_needed) else {
        return Ok(Finding::Lost);
    };

    let messages = (extent.last + 1).saturating_sub(first_needed);
    let changes = written.offset.saturating_sub(snapshot.snapshot.offset);
    let used = Retention {
        age: stored_at.elapsed().unwrap_or_default(),
        bytes: changes + messages * MESSAGE_OVERHEAD_BYTES,
        messages,
    };

    // The other half is the time for the next snapshot, and for the followers that still load this one.
    let limit = log.retention().await?;
    let is_expiring = used.age >= limit.age / 2
        || used.bytes >= limit.bytes / 2
        || used.messages >= limit.messages / 2;
    Ok(if is_expiring {
        Finding::Expiring
    } else {
        Finding::Intact
    })
}

/// What the publisher does about a snapshot that is expiring or lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Renew,
    /// The snapshot is expiring only seconds after it was written. The next one will not last longer.
    RenewAgain,
    /// The last attempt has failed, and has reported why.
    WaitAfterFailure,
    /// The broker has also deleted the snapshot that was to replace a lost one.
    WaitAfterSecondLoss,
}

/// Spaces out the renewals that do not help.
#[derive(Debug, Default)]
pub(crate) struct Renewal {
    /// When the last snapshot was announced or has failed.
    ended_at: Option<Instant>,
    has_failed: bool,
    /// Whether the last renewal came after a loss.
    follows_loss: bool,
}

impl Renewal {
    /// Takes a `finding` that calls for a snapshot, while none is running.
    pub(crate) fn next_step(&mut self, finding: Finding, now: Instant) -> Step {
        let is_lost = finding == Finding::Lost;
        let is_recent = self.ended_at.is_some_and(|end| now < end + PAUSE);
        if is_recent && self.has_failed {
            return Step::WaitAfterFailure;
        }
        if is_recent && is_lost && self.follows_loss {
            return Step::WaitAfterSecondLoss;
        }

        self.follows_loss = is_lost;
        if is_recent && !is_lost {
            Step::RenewAgain
        } else {
            Step::Renew
        }
    }

    pub(crate) const fn on_announced(&mut self, now: Instant) {
        self.ended_at = Some(now);
        self.has_failed = false;
    }

    pub(crate) const fn on_failed(&mut self, now: Instant) {
        self.ended_at = Some(now);
        self.has_failed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_renewal_that_has_not_helped_is_followed_by_a_pause() {
        let (mut renewal, start) = (Renewal::default(), Instant::now());
        for (finding, step) in [
            (Finding::Lost, Step::Renew),
            (Finding::Expiring, Step::RenewAgain),
            (Finding::Lost, Step::Renew),
        ] {
            assert_eq!(renewal.next_step(finding, start), step);
            renewal.on_announced(start);
        }
        let step = renewal.next_step(Finding::Lost, start);
        assert_eq!(step, Step::WaitAfterSecondLoss);

        let later = start + PAUSE;
        assert_eq!(renewal.next_step(Finding::Lost, later), Step::Renew);
        renewal.on_failed(later);
        let step = renewal.next_step(Finding::Expiring, later);
        assert_eq!(step, Step::WaitAfterFailure);
        assert_eq!(renewal.next_step(Finding::Lost, later + PAUSE), Step::Renew);
    }
}
