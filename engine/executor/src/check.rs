//! Asserts the invariants that the shared state must satisfy between two turns. Only tests check them.
//!
//! Shape: each part checks its own state. This file passes each table the other state that it must agree with.

use crate::memory_keeping::Fetching;
use crate::waiting::check_computation;
use crate::world::World;
use dovetail_connections::{Awaited, Conn, LOADER, PRIMARY, SessionFlags, WritePause};
use dovetail_messages::pubsub::Topic;
use dovetail_replication::{Promotion, Stage};
use dovetail_resp::ReplyBuf;
use dovetail_scripting::ChangeTargets;

/// Asserts all invariants of the world except those of the stored keys and values. Cost: a pass over all connections and
/// tables.
pub(crate) fn check_world(world: &World) {
    world.clients.check();
    if world.scripts.busy.is_none() {
        // Skip this while a script is suspended: the MULTI queue around it still counts as memory of its client.
        let spare = world.outputs.spare.iter().map(ReplyBuf::capacity);
        world.clients.check_memory(spare.sum());
    }
    world.clients.check_users(&world.acl);
    check_subscriptions(world);
    check_tracking(world);
    check_keys(world);
    check_blocked_clients(world);
    check_postponed_clients(world);
    check_delayed_replies(world);
    check_write_pauses(world);
    check_computation(world);
    check_recording(world);
    check_buffers(world);
    check_internal_clients(world);
    check_replica_flags(world);
    check_memory_rules(world);
    world.scripts.check();
    world.observed.check();
    world.outbound.check();
    world.replication.check(&|conn| {
        world
            .clients
            .get(conn)
            .is_some_and(|conn| !is_closing(conn))
    });
}

fn check_postponed_clients(world: &World) {
    let clients = &world.clients;
    assert_eq!(
        Fetching::waiting_clients(world),
        clients.awaiting_store,
        "a request that waits for the store would never run again"
    );
    let is_debugged = world.scripts.busy.as_ref().is_some_and(|it| it.is_debugged);
    let has_reason = clients.postponed.is_woken() || clients.may_delay() || is_debugged;
    assert!(
        has_reason || clients.awaiting(Awaited::EndOfPause).next().is_none(),
        "clients wait for the end of a pause that is over"
    );
}

fn check_subscriptions(world: &World) {
    for topic in [Topic::Channel, Topic::Pattern, Topic::Shard] {
        let mut subscriptions = Vec::new();
        for conn in world.clients.all() {
            let Some(subs) = &conn.session.subscriptions else {
                continue;
            };
            let names = match topic {
                Topic::Channel => &subs.channels,
                Topic::Pattern => &subs.patterns,
                Topic::Shard => &subs.shard_channels,
            };
            subscriptions.extend(names.iter().map(|name| (conn.id, name)));
        }
        world.pubsub.check(topic, &subscriptions);
    }
    assert_eq!(
        world.pubsub.subscribers,
        world.clients.count_flagged(SessionFlags::PUBSUB),
        "the number of clients with subscriptions"
    );
}

fn check_tracking(world: &World) {
    world.tracking.check();
    assert_eq!(
        world.tracking.clients(),
        world.clients.count_flagged(SessionFlags::TRACKING),
        "the number of clients that cache keys"
    );
    assert!(
        !world.tracking.is_on() || world.keyspace.records_removed,
        "clients would cache keys that have expired"
    );
}

fn check_keys(world: &World) {
    // After a clean shutdown, the store has its values before their records are loaded.
    if !world.is_loading() {
        world.keyspace.check_tier();
    }
    let conns = world.clients.all();
    let watched = conns.flat_map(|conn| conn.session.watched.iter().map(|key| (conn.id, key)));
    world
        .keyspace
        .check(&watched.collect::<Vec<_>>(), &world.blocked.waiters());
}

fn check_blocked_clients(world: &World) {
    world.blocked.check(&world.clients);
    if let Some(script) = &world.suspended_script {
        assert!(
            world.clients.has_flag(script.conn, SessionFlags::BLOCKED),
            "{:?} runs requests although its script has not ended",
            script.conn
        );
    }
    let by_script = world.suspended_script.is_some();
    let reloading = world
        .orders
        .reload
        .and_then(|(_, conn)| world.clients.get(conn));
    assert_eq!(
        world.clients.count_flagged(SessionFlags::BLOCKED),
        world.blocked.len()
            + world.debug_children.len()
            + usize::from(by_script)
            + usize::from(reloading.is_some()),
        "a client is blocked, but nothing will unblock it"
    );
    if !by_script && !world.is_loading_any() && !world.clients.is_paused() {
        world.blocked.check_served(&world.clients, &world.keyspace);
    }
    assert_eq!(
        (world.scripts.is_running, world.scripts.busy.is_some()),
        (by_script, by_script),
        "whether a script is running, and whether it blocks the server"
    );
}

fn check_delayed_replies(world: &World) {
    for conn in world.clients.all() {
        assert!(
            conn.delayed.is_empty() || is_closing(conn) || world.outputs.delayed.contains(&conn.id),
            "delayed replies of {:?} will never be sent",
            conn.id
        );
    }
}

/// Asserts that each operation that pauses writes resumes them exactly once. Otherwise writes would wait forever, or
/// run while keys are on their way to another server.
fn check_write_pauses(world: &World) {
    let primary = world.replication.primary.as_deref();
    let is_promoting = primary.is_some_and(|it| it.promotion != Promotion::NotNeeded);
    let replication = &world.replication;
    for (pause, is_running) in [
        (
            WritePause::Failover,
            replication.handover.is_some() || is_promoting,
        ),
        (WritePause::Shutdown, replication.pending_shutdown.is_some()),
    ] {
        assert_eq!(
            world.clients.has_write_pause(pause),
            is_running,
            "whether writes are paused for {pause:?}"
        );
    }
    assert!(
        world.replication.sealed_offset.is_none() || world.clients.are_writes_paused(),
        "writes run although the stream is sealed for a handover"
    );
}

/// Asserts that every change is in the log and in the replication stream before a reply can show it.
fn check_recording(world: &World) {
    world.persist.check(world.propagation.end_offset());
    if world.is_loading() || world.scripts.busy.is_some() {
        return;
    }
    world.propagation.check();
    assert_eq!(
        world.propagation.targets,
        ChangeTargets::ALL,
        "the log or the replicas would miss the next changes"
    );
    if world.replication.streams() {
        let end = world.propagation.end_offset();
        assert_eq!(
            world.replication.stream_offset(end),
            world.replication.backlog.end(),
            "replies would wait for the wrong offset of the replication stream"
        );
    }
    let has_reader = world.persist.keeps_log() || world.replication.has_active_link();
    assert!(
        !has_reader || (world.propagation.is_recording() && world.keyspace.records_removed),
        "changes are not recorded, but the log or replicas need them"
    );
    assert!(
        !has_reader || world.propagation.complete_units().is_empty(),
        "changes of this turn are neither in the log nor in the replication stream"
    );
}

/// Asserts that no effect of a command, and no reply in a spare buffer, is left over for the next turn.
fn check_buffers(world: &World) {
    assert!(
        !world.effects.any && !world.effects.run_script,
        "the effects of a command were not carried out"
    );

    assert!(
        world.outputs.spare.iter().all(ReplyBuf::is_empty),
        "a client would get the reply of another one"
    );
    assert_eq!(
        world.observed.commands.len(),
        world.commands.len(),
        "the number of commands with statistics"
    );
}

/// Asserts that the pseudo-client for the primary's changes exists only on a replica, and the one for the log only
/// while loading.
fn check_internal_clients(world: &World) {
    assert_eq!(
        world.clients.get(PRIMARY).is_some(),
        world.replication.is_replica(),
        "whether there is a client for the changes of the primary"
    );
    assert_eq!(
        world.clients.get(LOADER).is_some(),
        world.is_loading(),
        "whether there is a client for the commands of the log"
    );

    let connection = world.replication.primary.as_deref().map(|it| &it.conn);
    if let Some(ticket) = connection.and_then(|connection| connection.ticket()) {
        assert!(
            world.outbound.get(ticket).is_some(),
            "the connection to the primary is gone, and no other will be opened"
        );
    }
}

/// Asserts that a client has the replica flag if and only if it gets the replication stream.
fn check_replica_flags(world: &World) {
    for conn in world.clients.all() {
        let mut rows = world.replication.replicas.iter();
        let row = rows.find(|row| row.conn == conn.id);
        let is_served = row.is_some_and(|row| row.stage != Stage::Handshaking);
        assert_eq!(
            conn.session.flags.intersects(SessionFlags::REPLICA),
            is_served,
            "whether {:?} is a replica",
            conn.id
        );
    }
}

/// Asserts the invariants of eviction, and that expired keys are kept exactly when they must be: on a replica, while
/// clients are paused, and during an import.
fn check_memory_rules(world: &World) {
    world.eviction.check();
    let is_importing = world.config.replication.import_mode || world.migrations.has_arriving_keys();
    assert_eq!(
        world.keyspace.keeps_expired,
        world.clients.is_paused() || world.replication.is_replica() || is_importing,
        "whether expired keys stay"
    );
}

/// Whether a connection is closed without sending the rest of its output.
fn is_closing(conn: &Conn) -> bool {
    conn.closing || conn.session.flags.intersects(SessionFlags::CLOSE_ASAP)
}
