//! Finds out why replies are late: what their clients have waited for. See `observe::late`.

use super::Engine;
use dovetail_base::{ConnId, Now};
use dovetail_context::conn::SessionFlags;
use dovetail_context::observe::late::Watched;
use dovetail_context::observe::slowlog::{
    EntryLimits, LoggedRun, RequestTimes, RunCost, SlowEntry,
};
use dovetail_resp::OwnedArgs;

impl Engine {
    /// A paused client is about to be resumed: its requests have waited since it sent them.
    pub(super) fn begin_late_requests(&mut self, now: Now, client: ConnId) {
        let conn = self.clients.get(client);
        let since = conn.map_or(now.monotonic, |conn| conn.session.last_active);
        self.observed.late.paused = now.monotonic.minus(since).0;
    }

    /// The requests of a paused client have run, unless the client must wait again.
    pub(super) fn end_late_requests(&mut self, client: ConnId) {
        let queue = std::mem::take(&mut self.observed.late.paused);
        let conn = self.clients.get(client);
        let has_run = conn.is_some_and(|it| !it.session.flags.intersects(SessionFlags::PAUSED));
        if has_run && self.observed.late.is_late(queue) {
            let times = RequestTimes {
                queue,
                ..RequestTimes::default()
            };
            self.observed.late.sample(client, times);
        }
    }

    /// The event loop has written to the append-only file for this many microseconds. The replies of this turn have
    /// waited for that.
    pub(super) fn note_disk_time(&mut self, micros: u64) {
        let late = &mut self.observed.late;
        if late.is_late(micros)
            && let Some(writer) = self.clients.first_writer()
        {
            late.sample(writer, RequestTimes::default());
        }
        if late.is_watching() {
            late.add_disk_time(micros);
        }
    }

    /// Adds requests to the log of late replies: those whose replies were late in the turn that has just ended.
    #[cold]
    pub(super) fn log_late_replies(&mut self, now: Now) {
        let end = self.propagation.last_record_end();
        let logged = match self.persist.keeps_log() {
            true => self.persist.progress().released,
            false => u64::MAX,
        };
        let clients = &self.clients;
        let is_delayed = |client| {
            let conn = clients.get(client);
            conn.is_some_and(|conn| !conn.delayed.is_empty())
        };
        let reached = (logged, logged.min(self.replication.released()));
        let late = &mut self.observed.late;
        for Watched {
            client,
            entry,
            times,
            ..
        } in late.take_answered(now.monotonic, end, reached, &is_delayed)
        {
            let Some(mut entry) = entry.or_else(|| self.last_request(now, client)) else {
                continue;
            };
            (entry.amount, entry.times) = (times.total(), times);
            self.observed.late.log.add(entry);
        }
    }

    /// An entry for the last request of a client: the name of its command, because nothing else of it is left.
    fn last_request(&self, now: Now, client: ConnId) -> Option<SlowEntry> {
        let session = &self.clients.get(client)?.session;
        let command = session.last_command;
        if usize::from(command) >= self.commands.len() {
            return None;
        }
        let name = &self.commands.row(command).full_name;
        let words = OwnedArgs::from_words(&[name.as_bytes()]);
        let request = LoggedRun {
            args: &words.args(),
            limits: EntryLimits::of(&self.config),
            cost: RunCost {
                nanos: 0,
                request_bytes: 0,
                reply_bytes: 0,
            },
            unix_secs: now.unix_secs(),
            client: session.peer_text(),
            name: &session.name,
            is_fast: false,
            stalled_ns: 0,
        };
        Some(SlowEntry::new(&request, 0))
    }
}
