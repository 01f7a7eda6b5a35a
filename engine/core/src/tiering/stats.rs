//! Counts the requests that need the store for cold values, and the time that they wait for it.

use dovetail_base::Micros;

/// The waits of clients for one reason.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Waits {
    /// The number of waits that have begun.
    pub(super) begun: u64,
    /// The number of waits that have not ended. The wait of a client that disconnects ends as if it had stayed.
    pub(super) running: u64,
    /// The sum of the durations of all waits up to the time `counted`, in microseconds.
    micros: u64,
    counted: Micros,
}

impl Waits {
    /// Counts a client that begins to wait.
    pub(crate) fn begin(&mut self, now: Micros) {
        self.micros = self.micros(now);
        self.counted = now;
        self.begun += 1;
        self.running += 1;
    }

    /// Notes that `count` clients have stopped waiting.
    pub(crate) fn end(&mut self, count: usize, now: Micros) {
        debug_assert!(
            count as u64 <= self.running,
            "a wait ends that has not begun"
        );
        self.micros = self.micros(now);
        self.counted = now;
        self.running = self.running.saturating_sub(count as u64);
    }

    /// The sum of the durations of all waits in microseconds. It includes the running ones, so it also grows while the
    /// disk does not answer at all.
    #[must_use]
    pub(crate) fn micros(&self, now: Micros) -> u64 {
        self.micros + self.running * now.minus(self.counted).0
    }

    fn reset(&mut self, now: Micros) {
        self.begun = 0;
        self.micros = 0;
        self.counted = now;
    }

    /// The number of waits that have begun.
    pub(crate) const fn begun(&self) -> u64 {
        self.begun
    }

    /// The number of waits that have not ended. The wait of a client that disconnects ends as if it had stayed.
    pub(crate) const fn running(&self) -> u64 {
        self.running
    }
}

/// How tiering affects the requests of clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TieredRequests {
    /// The requests with keys that have run.
    pub(super) all: u64,
    /// The requests for which the store has begun to read a value. Each is part of `all` once it has run.
    pub(super) misses: u64,
    /// The waits for a cold value.
    pub(super) readers: Waits,
    /// The waits for memory, while the disk is behind with the values that were spilled.
    pub(super) writers: Waits,
    /// How often the store has changed from working to being unable to write.
    pub(super) write_failures: u64,
    /// The reads of the last request that has made all clients wait.
    blocking: BlockingReads,
}

/// The reads of one request for which all clients have waited.
#[derive(Clone, Copy, Debug, Default)]
struct BlockingReads {
    /// The number of the request: the value of [`TieredRequests::all`] while it runs.
    request: u64,
    nanos: u64,
}

impl TieredRequests {
    /// Adds the time of a read for which all clients have waited to the running request.
    pub(super) fn add_blocking_read(&mut self, nanos: u64) {
        self.blocking = BlockingReads {
            request: self.all,
            nanos: self.blocking_nanos() + nanos,
        };
    }

    /// The time of the reads for which the running request has made all clients wait.
    #[must_use]
    pub(crate) const fn blocking_nanos(&self) -> u64 {
        let BlockingReads { request, nanos } = self.blocking;
        if request == self.all { nanos } else { 0 }
    }

    /// Counts a client that begins to wait for a cold value.
    pub(crate) fn begin_read_wait(&mut self, now: Micros) {
        self.readers.begin(now);
    }

    /// Counts a request that is about to run.
    #[inline]
    pub(crate) fn begin_request(&mut self, has_keys: bool) {
        if has_keys {
            self.all += 1
        } else {
            self.blocking = BlockingReads::default()
        }
    }

    /// Resets what CONFIG RESETSTAT resets.
    pub(crate) fn reset(&mut self, now: Micros) {
        self.all = 0;
        self.misses = 0;
        self.write_failures = 0;
        self.blocking = BlockingReads::default();
        self.readers.reset(now);
        self.writers.reset(now);
    }

    /// The waits for a cold value.
    pub(crate) const fn readers(&self) -> &Waits {
        &self.readers
    }

    /// The waits for memory, while the disk is behind with the values that were spilled.
    pub(crate) const fn writers(&self) -> &Waits {
        &self.writers
    }

    /// How often the store has changed from working to being unable to write.
    pub(crate) const fn write_failures(&self) -> u64 {
        self.write_failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_and_running_waits_add_up_also_across_a_reset() {
        let mut waits = Waits::default();
        waits.begin(Micros(100));
        waits.begin(Micros(110));
        waits.end(1, Micros(130));
        assert_eq!(waits.micros(Micros(150)), 30 + 40);
        waits.reset(Micros(150));
        waits.end(1, Micros(155));
        let figures = (waits.begun, waits.running, waits.micros(Micros(900)));
        assert_eq!(figures, (0, 0, 5));
    }
}
