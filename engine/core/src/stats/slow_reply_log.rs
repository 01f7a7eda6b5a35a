//! Finds out what delayed the slow replies. See `super::slow_replies`.

use super::slow_replies::{ChangeProgress, Watched};
use super::slowlog::log::{EntryLimits, LoggedRun, RequestTimes, RunCost, SlowEntry};
use crate::client::{Clients, SessionFlags};
use crate::server_state::ServerState;
use crate::stats::Stats;
use dovetail_base::{ConnId, Now};
use dovetail_resp::OwnedArgs;

/// Notes how long the requests of a paused client have waited. Call it just before the client is resumed.
pub(crate) fn begin_late_requests(server: &mut ServerState, client: ConnId) {
    let conn = server.clients.get(client);
    let since = conn.map_or(server.now.monotonic, |conn| conn.session().last_active());
    server.stats.slow_replies.paused = server.now.monotonic.minus(since).0;
}

/// Like [`begin_late_requests`], for a client that has waited for the store for cold values.
pub(crate) fn begin_fetched_requests(server: &mut ServerState, client: ConnId) {
    begin_late_requests(server, client);
    let slow_replies = &mut server.stats.slow_replies;
    slow_replies.for_store = std::mem::take(&mut slow_replies.paused);
}

/// Records a late reply for a client whose postponed requests have now run, if they had waited too long.
pub(crate) fn end_late_requests(stats: &mut Stats, clients: &mut Clients, client: ConnId) {
    let queue = std::mem::take(&mut stats.slow_replies.paused);
    let disk = std::mem::take(&mut stats.slow_replies.for_store);
    let conn = clients.get(client);
    let has_run = conn.is_some_and(|conn| !conn.session().has(SessionFlags::POSTPONED));
    // In a pipeline of cold reads, the next request is waiting already when the last one has run.
    if (has_run || disk > 0) && stats.slow_replies.is_late(queue + disk) {
        let times = RequestTimes {
            queue,
            disk,
            ..RequestTimes::default()
        };
        stats.slow_replies.sample(client, times);
    }
}

/// Notes that writing the append-only file has taken `micros` microseconds. The replies of this iteration have waited for
/// that.
pub(crate) fn note_disk_time(stats: &mut Stats, clients: &Clients, micros: u64) {
    let slow_replies = &mut stats.slow_replies;
    if slow_replies.is_late(micros)
        && let Some(writer) = clients.first_writer()
    {
        slow_replies.sample(writer, RequestTimes::default());
    }
    if slow_replies.is_watching() {
        slow_replies.add_disk_time(micros);
    }
}

/// Called after an iteration. Adds an entry to the log of slow replies for each timed request that was answered too late.
#[cold]
pub(crate) fn log_slow_replies(server: &mut ServerState, now: Now) {
    let end = server.propagation.last_record_end();
    // Without an AOF no reply waits for the disk, so every offset counts as logged.
    let logged = if server.persistence.keeps_aof() {
        server.persistence.progress().released
    } else {
        u64::MAX
    };
    let clients = &server.clients;
    let is_delayed = |client| {
        let conn = clients.get(client);
        conn.is_some_and(|conn| !conn.delayed().is_empty())
    };
    let released = logged.min(server.replication.released());
    let progress = ChangeProgress {
        end,
        logged,
        released,
    };

    let slow_replies = &mut server.stats.slow_replies;
    for watched in slow_replies.take_answered(now.monotonic, progress, &is_delayed) {
        let Watched {
            client,
            entry,
            times,
            ..
        } = watched;
        let Some(mut entry) = entry.or_else(|| last_request(server, client)) else {
            continue;
        };
        entry.amount = times.total();
        entry.times = times;
        server.stats.slow_replies.log.add(entry);
    }
}

/// A slow log entry for a client's last request. It has only the command name: the arguments are gone by now.
fn last_request(server: &ServerState, client: ConnId) -> Option<SlowEntry> {
    let session = server.clients.session(client)?;
    let command = session.last_command();
    if usize::from(command) >= server.commands.len() {
        return None;
    }

    let name = &server.commands.row(command).full_name;
    let argv = OwnedArgs::from_argv(&[name.as_bytes()]);
    let request = LoggedRun {
        args: &argv.args(),
        limits: EntryLimits::of(&server.config),
        cost: RunCost {
            nanos: 0,
            request_bytes: 0,
            reply_bytes: 0,
        },
        unix_secs: server.now.unix_secs(),
        client: session.peer_text(),
        name: session.name(),
        is_fast: false,
        stalled_ns: 0,
    };
    Some(SlowEntry::new(&request, 0))
}
