//! Slow replies: records the requests whose replies were late, and what they waited for.
//!
//! Shape: each slow command is timed until its reply is sent. Of the fast commands whose replies are delayed at the
//! same time, only one is timed. So a slow disk causes one log entry, not one for each client.

use super::slowlog::log::{RequestTimes, SlowEntry, SlowLog};
use dovetail_base::{ConnId, Micros};

/// How far the propagated changes have come, as offsets.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChangeProgress {
    /// The end of all changes.
    pub(super) end: u64,
    /// The changes are on disk up to here.
    pub(super) logged: u64,
    /// The changes delay no replies up to here.
    pub(super) released: u64,
}

/// A request that is being timed until its reply is sent.
#[derive(Debug)]
pub(crate) struct Watched {
    /// The client that has sent it.
    pub(super) client: ConnId,
    /// The log entry for the request, if its command was slow.
    pub(super) entry: Option<SlowEntry>,
    /// Where the time of the request went until now.
    pub(super) times: RequestTimes,
    /// The offset of the changes that the reply waits for. `None` until the reply is delayed.
    until: Option<u64>,
    /// When `times` was last updated.
    since: Micros,
    /// Whether the request's changes were on disk at time `since`. If so, further waiting is attributed to the
    /// replicas.
    was_logged: bool,
}

/// The log of slow replies.
#[derive(Debug)]
pub(crate) struct SlowReplies {
    /// The entries. The `amount` of each is how long the client waited, in microseconds.
    pub(super) log: SlowLog,
    watched: Vec<Watched>,
    /// A reply counts as late if the client has waited at least this many microseconds.
    limit: u64,
    /// How long the requests that run now were postponed by a pause, in microseconds. It counts as their queue time.
    pub(super) paused: u64,
    /// How long the requests that run now have waited for the store for cold values, in microseconds. It counts as
    /// their disk time.
    pub(super) for_store: u64,
}

impl Default for SlowReplies {
    fn default() -> Self {
        Self {
            log: SlowLog::default(),
            watched: Vec::new(),
            limit: u64::MAX,
            paused: 0,
            for_store: 0,
        }
    }
}

impl SlowReplies {
    pub(super) fn configure(&mut self, limit: u64, len_max: usize) {
        self.limit = limit;
        self.log.set_len_max(len_max);
    }

    /// Whether a wait of `micros` microseconds makes a reply late.
    #[must_use]
    pub(super) const fn is_late(&self, micros: u64) -> bool {
        micros >= self.limit
    }

    /// Whether any request is being timed until its reply is sent.
    #[must_use]
    #[inline]
    pub(crate) const fn is_watching(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Starts to time a request of this iteration until its reply is sent.
    pub(crate) fn watch(&mut self, client: ConnId, entry: Option<SlowEntry>, times: RequestTimes) {
        self.watched.push(Watched {
            client,
            entry,
            times,
            until: None,
            since: Micros(0),
            was_logged: false,
        });
    }

    /// Starts to time a request of `client` as a sample, unless another request is being timed already.
    pub(crate) fn sample(&mut self, client: ConnId, times: RequestTimes) {
        if !self.is_watching() && self.limit != u64::MAX {
            self.watch(client, None, times);
        }
    }

    /// Adds the time that the event loop spent writing to disk before it could send the replies of this iteration.
    pub(super) fn add_disk_time(&mut self, micros: u64) {
        for watched in self
            .watched
            .iter_mut()
            .filter(|watched| watched.until.is_none())
        {
            watched.times.disk += micros;
        }
    }

    /// Removes the timed requests whose replies are sent in this iteration, and returns the late ones.
    /// `is_delayed` says whether a client has delayed replies.
    pub(super) fn take_answered(
        &mut self,
        now: Micros,
        progress: ChangeProgress,
        is_delayed: &dyn Fn(ConnId) -> bool,
    ) -> Vec<Watched> {
        for watched in &mut self.watched {
            // A request that was held back before has waited for the disk first, then for replicas.
            if watched.until.is_some() {
                let waited = now.minus(watched.since).0;
                if watched.was_logged {
                    watched.times.replicas += waited;
                } else {
                    watched.times.disk += waited;
                }
            }

            let until = *watched.until.get_or_insert(progress.end);
            watched.since = now;
            watched.was_logged = progress.logged >= until;
        }

        let is_answered = |watched: &mut Watched| {
            watched
                .until
                .is_some_and(|until| progress.released >= until)
                || !is_delayed(watched.client)
        };
        let limit = self.limit;
        self.watched
            .extract_if(.., is_answered)
            .filter(|watched| watched.times.total() >= limit)
            .collect()
    }
}
