//! The limits on the input, the output and the idle time of one connection.

use crate::world::World;
use dovetail_base::{ConnId, Micros};
use dovetail_connections::{Awaited, Partial, SessionFlags};
use dovetail_context::roles::replica_name;
use dovetail_seam::log_event;
use dovetail_seam::machine::Action;
use dovetail_seam::poller::Reading;

/// A hard cap on `client-query-buffer-limit`, because the parser counts offsets in 32 bits.
const INPUT_BYTES_MAX: u64 = 2 << 30;
/// The poller stops reading from a client that waits for cold values when it has more input than this. It goes on at
/// half of it.
const WAITING_INPUT_BYTES_MAX: usize = 128 << 10;
/// Unsent output that an unauthenticated client may have.
const UNAUTHENTICATED_OUTPUT_BYTES: u64 = 1024;

/// Notes that the poller could not send `unsent` bytes of a connection's output, and checks the output limit.
pub(crate) fn on_stalled(world: &mut World, id: ConnId, unsent: usize) {
    debug_assert!(unsent > 0, "all output of {id:?} was sent");
    if let Some(conn) = world.clients.get_mut(id) {
        conn.unsent = unsent;
    }
    world.clients.update_memory(id);
    check_output_limit(world, id);
}

/// Notes that the poller has sent the remaining output of a connection.
pub(crate) fn on_drained(world: &mut World, id: ConnId) {
    if let Some(conn) = world.clients.get_mut(id) {
        conn.unsent = 0;
        conn.session.last_active = world.now.monotonic;
        conn.over_soft_limit_since = Micros::NEVER;
    }
    world.clients.update_memory(id);
}

/// Closes a connection whose unfinished requests, with those queued by MULTI, are larger than
/// `client-query-buffer-limit`.
pub(super) fn check_input_limit(world: &mut World, id: ConnId) {
    let limit = world
        .config
        .limits
        .client_query_buffer_limit
        .min(INPUT_BYTES_MAX);
    let Some(conn) = world.clients.get(id) else {
        return;
    };
    let multi = conn.session.multi.as_ref();
    let held = conn.input.len() + multi.map_or(0, |multi| multi.memory());
    if held as u64 > limit {
        world.observed.stats.query_limit_closes += 1;
        let reason =
            format!("unfinished requests of {held} bytes are over client-query-buffer-limit");
        world.log_and_close(id, log_event::CLIENT_DROPPED, &reason);
    }
}

/// Stops reading from a client whose requests pile up while it waits for the store for cold values, and resumes when they
/// have run. Otherwise a client that sends faster than the disk works would fill the memory, and then be disconnected.
pub(super) fn pace_input(world: &mut World, id: ConnId) {
    let Some(conn) = world.clients.get_mut(id) else {
        return;
    };
    if conn.session.flags.intersects(SessionFlags::GONE) {
        return;
    }
    let waits = conn.session.awaited == Some(Awaited::Store);
    let (held, flags) = (conn.input.len(), &mut conn.session.flags);
    let reading = match flags.intersects(SessionFlags::INPUT_STOPPED) {
        false if waits && held > WAITING_INPUT_BYTES_MAX => Reading::Off,
        true if !waits || held <= WAITING_INPUT_BYTES_MAX / 2 => Reading::On,
        _ => return,
    };
    flags.put(SessionFlags::INPUT_STOPPED, reading == Reading::Off);
    world.out.actions.push(Action::Pause(id, reading));
}

/// Closes a connection whose unsent output is over its `client-output-buffer-limit`.
pub(crate) fn check_output_limit(world: &mut World, id: ConnId) {
    let unsent = world.clients.get(id).map_or(0, |conn| conn.output_bytes());
    let used = unshared_output_bytes(world, id, unsent as u64);
    let Some(conn) = world.clients.get_mut(id) else {
        return;
    };
    if conn.session.flags.intersects(SessionFlags::CLOSE_ASAP) {
        return;
    }
    let unknown = conn.session.flags.intersects(SessionFlags::UNAUTHENTICATED);
    if unknown && used > UNAUTHENTICATED_OUTPUT_BYTES {
        let reason = "an unauthenticated client does not read its output";
        world.log_and_close(id, log_event::CLIENT_DROPPED, reason);
        return;
    }
    let limit = world.config.limits.output_limit(conn.session.class());
    let over_hard = limit.hard_bytes > 0 && used >= limit.hard_bytes;
    let over_soft = limit.soft_bytes > 0 && used >= limit.soft_bytes;
    conn.over_soft_limit_since = match over_soft {
        true => conn.over_soft_limit_since.min(world.now.monotonic),
        false => Micros::NEVER,
    };
    let soft_time = Micros::from_secs(limit.soft_secs);
    let too_long = world.now.monotonic.minus(conn.over_soft_limit_since) > soft_time;
    if over_hard || too_long {
        world.observed.stats.output_limit_closes += 1;
        let reason = format!("output of {used} bytes is over client-output-buffer-limit");
        world.log_and_close(id, log_event::CLIENT_DROPPED, &reason);
        note_overrun(world, id);
    }
}

/// Whether a client has sent nothing for longer than `timeout`, and waits for nothing.
pub(crate) fn is_idle(world: &World, id: ConnId) -> bool {
    let timeout = u64::from(world.config.network.timeout_secs);
    let Some(conn) = world.clients.get(id) else {
        return false;
    };
    let exempt = SessionFlags::WAITING
        | SessionFlags::PUBSUB
        | SessionFlags::MONITOR
        | SessionFlags::REPLICA
        | SessionFlags::CLOSE_ASAP;
    timeout > 0
        && !conn.session.flags.intersects(exempt)
        && world.now.monotonic.minus(conn.session.last_active) > Micros::from_secs(timeout)
}

/// The bytes of output that use memory only for this connection: its `unsent` bytes and, for a replica, the unsent
/// changes that exceed the normal size of the backlog. If that is `auto`, the changes of the last second never count.
/// A snapshot does not count: it is read only as fast as the replica takes it.
fn unshared_output_bytes(world: &World, id: ConnId, unsent: u64) -> u64 {
    let replication = &world.replication;
    let mut rows = replication.replicas.iter();
    let Some(row) = rows.find(|row| row.conn == id && row.stage.has_offset()) else {
        return unsent;
    };
    let Some(place) = row.needed_offset() else {
        return 0;
    };
    let (unsent, allowance) = match row.full_resync {
        Some(resync) => (unsent.min(place - resync.offset), resync.allowance),
        None => (unsent, 0),
    };
    let lacks = replication.backlog.end().saturating_sub(place) + unsent;
    let burst = match world.config.replication.repl_backlog_size.0 {
        None => (replication.backlog_sizer).newest_bytes(replication.backlog.end()),
        Some(_) => 0,
    };
    let shared = replication.backlog_bytes(&world.config).max(burst);
    lacks.saturating_sub(shared.max(allowance))
}

/// If the client that has exceeded its output limit is a replica in a full resync, keeps the next one from failing too.
fn note_overrun(world: &mut World, id: ConnId) {
    let mut rows = world.replication.replicas.iter();
    let Some(row) = rows.find(|row| row.conn == id && row.full_resync.is_some()) else {
        return;
    };
    let replica = replica_name(row, &world.clients);
    let overruns = &mut world.replication.overruns;
    let next = match overruns.add(replica.clone(), world.now.monotonic).as_secs() {
        0 => "Its next attempt may keep more changes".to_owned(),
        secs => format!("Its next attempt waits for {secs} s. Raise the limit, or write less"),
    };
    let line = format!(
        "The changes during the full resync of replica {replica} are over client-output-buffer-limit. {next}"
    );
    world.host.log(log_event::REPLICA_DROPPED, &line);
}

/// Stores bytes received from a blocked connection, to run later. The connection must have no stored input yet.
pub(super) fn keep_input(world: &mut World, id: ConnId, bytes: &[u8]) {
    let partial = Partial {
        bytes: bytes.to_vec(),
        ..Partial::default()
    };
    store_partial(world, id, Box::new(partial));
}

/// Stores input that has not run yet in its connection.
pub(super) fn store_partial(world: &mut World, id: ConnId, partial: Box<Partial>) {
    let stats = &mut world.observed.stats;
    stats.recent_max_input = stats.recent_max_input.max(partial.bytes.len());
    if let Some(conn) = world.clients.get_mut(id) {
        debug_assert!(conn.input.is_empty(), "other input of {id:?} would be lost");
        conn.input.partial = Some(partial);
        world.clients.update_memory(id);
    }
}
