//! Finds out what delayed the replies that were late. See `dovetail_monitoring::late`.

use crate::world::World;
use dovetail_base::{ConnId, Now};
use dovetail_connections::SessionFlags;
use dovetail_monitoring::late::Watched;
use dovetail_monitoring::slowlog::{EntryLimits, LoggedRun, RequestTimes, RunCost, SlowEntry};
use dovetail_resp::OwnedArgs;

/// Notes how long the requests of a paused client have waited. Call it just before the client is resumed.
pub(crate) fn begin_late_requests(world: &mut World, client: ConnId) {
    let conn = world.clients.get(client);
    let since = conn.map_or(world.now.monotonic, |conn| conn.session.last_active);
    world.observed.late.paused = world.now.monotonic.minus(since).0;
}

/// Like [`begin_late_requests`], for a client that has waited for the store for cold values.
pub(crate) fn begin_fetched_requests(world: &mut World, client: ConnId) {
    begin_late_requests(world, client);
    let late = &mut world.observed.late;
    late.for_store = std::mem::take(&mut late.paused);
}

/// Records a late reply for a client whose postponed requests have now run, if they had waited too long.
pub(crate) fn end_late_requests(world: &mut World, client: ConnId) {
    let queue = std::mem::take(&mut world.observed.late.paused);
    let disk = std::mem::take(&mut world.observed.late.for_store);
    let conn = world.clients.get(client);
    let has_run = conn.is_some_and(|it| !it.session.flags.intersects(SessionFlags::PAUSED));
    // In a pipeline of cold reads, the next request is waiting already when the last one has run.
    if (has_run || disk > 0) && world.observed.late.is_late(queue + disk) {
        let times = RequestTimes {
            queue,
            disk,
            ..RequestTimes::default()
        };
        world.observed.late.sample(client, times);
    }
}

/// Notes that writing the append-only file has taken `micros` microseconds. The replies of this turn have waited for
/// that.
pub(crate) fn note_disk_time(world: &mut World, micros: u64) {
    let late = &mut world.observed.late;
    if late.is_late(micros)
        && let Some(writer) = world.clients.first_writer()
    {
        late.sample(writer, RequestTimes::default());
    }
    if late.is_watching() {
        late.add_disk_time(micros);
    }
}

/// Called after a turn. Adds an entry to the log of late replies for each timed request that was answered too late.
#[cold]
pub(crate) fn log_late_replies(world: &mut World, now: Now) {
    let end = world.propagation.last_record_end();
    let logged = match world.persist.keeps_log() {
        true => world.persist.progress().released,
        false => u64::MAX,
    };
    let clients = &world.clients;
    let is_delayed = |client| {
        let conn = clients.get(client);
        conn.is_some_and(|conn| !conn.delayed.is_empty())
    };
    let reached = (logged, logged.min(world.replication.released()));
    let late = &mut world.observed.late;
    for Watched {
        client,
        entry,
        times,
        ..
    } in late.take_answered(now.monotonic, end, reached, &is_delayed)
    {
        let Some(mut entry) = entry.or_else(|| last_request(world, client)) else {
            continue;
        };
        (entry.amount, entry.times) = (times.total(), times);
        world.observed.late.log.add(entry);
    }
}

/// A slow log entry for a client's last request. It has only the command name: the arguments are gone by now.
fn last_request(world: &World, client: ConnId) -> Option<SlowEntry> {
    let session = &world.clients.get(client)?.session;
    let command = session.last_command;
    if usize::from(command) >= world.commands.len() {
        return None;
    }
    let name = &world.commands.row(command).full_name;
    let words = OwnedArgs::from_words(&[name.as_bytes()]);
    let request = LoggedRun {
        args: &words.args(),
        limits: EntryLimits::of(&world.config),
        cost: RunCost {
            nanos: 0,
            request_bytes: 0,
            reply_bytes: 0,
        },
        unix_secs: world.now.unix_secs(),
        client: session.peer_text(),
        name: &session.name,
        is_fast: false,
        stalled_ns: 0,
    };
    Some(SlowEntry::new(&request, 0))
}
