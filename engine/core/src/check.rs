//! Asserts the invariants that the shared state must satisfy between two iterations. Only tests check them.
//!
//! Shape: each feature checks its own state. This file passes each table the other state that it must agree with.

use crate::blocking::check_computation;
use crate::client::{Awaited, Conn, SessionFlags, WritePause};
use crate::pubsub::Topic;
use crate::replication::{Promotion, Stage};
use crate::server_state::ServerState;
use crate::tiering::Fetching;
use dovetail_base::ids::{LOADER, PRIMARY};
use dovetail_resp::ReplyBuf;
use dovetail_seam::replication::ChangeTargets;

/// Asserts all invariants of the world except those of the stored keys and values. Cost: a pass over all connections and
/// tables.
pub(crate) fn check_server(server: &ServerState) {
    server.clients.check();
    if server.scripts.busy.is_none() {
        // Skip this while a script is suspended: the MULTI queue around it still counts as memory of its client.
        let spare = server.outputs.spare.iter().map(ReplyBuf::capacity);
        server.clients.check_memory(spare.sum());
    }
    server.clients.check_users(&server.acl);
    check_subscriptions(server);
    check_tracking(server);
    check_keys(server);
    check_blocked_clients(server);
    check_postponed_clients(server);
    check_delayed_replies(server);
    check_write_pauses(server);
    check_computation(server);
    check_recording(server);
    check_buffers(server);
    check_internal_clients(server);
    check_replica_flags(server);
    check_memory_rules(server);
    server.scripts.check();
    server.stats.check();
    server.outbound.check();
    server.replication.check(&|conn| {
        server
            .clients
            .get(conn)
            .is_some_and(|conn| !is_closing(conn))
    });
}

fn check_postponed_clients(server: &ServerState) {
    let clients = &server.clients;
    assert_eq!(
        Fetching::waiting_clients(server),
        clients.awaiting_store,
        "a request that waits for the store would never run again"
    );
    let is_debugged = server
        .scripts
        .busy
        .as_ref()
        .is_some_and(|it| it.is_debugged);
    let has_reason = clients.postponed.is_woken() || clients.may_delay() || is_debugged;
    assert!(
        has_reason || clients.awaiting(Awaited::EndOfPause).next().is_none(),
        "clients wait for the end of a pause that is over"
    );
}

fn check_subscriptions(server: &ServerState) {
    for topic in [Topic::Channel, Topic::Pattern, Topic::Shard] {
        let mut subscriptions = Vec::new();
        for conn in server.clients.all() {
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
        server.pubsub.check(topic, &subscriptions);
    }
    assert_eq!(
        server.pubsub.subscribers,
        server.clients.count_flagged(SessionFlags::PUBSUB),
        "the number of clients with subscriptions"
    );
}

fn check_tracking(server: &ServerState) {
    server.tracking.check();
    assert_eq!(
        server.tracking.clients(),
        server.clients.count_flagged(SessionFlags::TRACKING),
        "the number of clients that cache keys"
    );
    assert!(
        !server.tracking.is_on() || server.keyspace.records_removed,
        "clients would cache keys that have expired"
    );
}

fn check_keys(server: &ServerState) {
    // After a clean shutdown, the store has its values before their records are loaded.
    if !server.is_loading() {
        server.keyspace.check_tier();
    }
    let conns = server.clients.all();
    let watched = conns.flat_map(|conn| conn.session.watched.iter().map(|key| (conn.id, key)));
    server
        .keyspace
        .check(&watched.collect::<Vec<_>>(), &server.blocked.waiters());
}

fn check_blocked_clients(server: &ServerState) {
    server.blocked.check(&server.clients);
    if let Some(script) = &server.suspended_script {
        assert!(
            server.clients.has_flag(script.conn, SessionFlags::BLOCKED),
            "{:?} runs requests although its script has not ended",
            script.conn
        );
    }
    let by_script = server.suspended_script.is_some();
    let reloading = server
        .pending
        .reload
        .and_then(|(_, conn)| server.clients.get(conn));
    assert_eq!(
        server.clients.count_flagged(SessionFlags::BLOCKED),
        server.blocked.len()
            + server.debug_children.len()
            + usize::from(by_script)
            + usize::from(reloading.is_some()),
        "a client is blocked, but nothing will unblock it"
    );
    if !by_script && !server.is_loading_any() && !server.clients.is_paused() {
        server
            .blocked
            .check_served(&server.clients, &server.keyspace);
    }
    assert_eq!(
        (server.scripts.is_running, server.scripts.busy.is_some()),
        (by_script, by_script),
        "whether a script is running, and whether it blocks the server"
    );
}

fn check_delayed_replies(server: &ServerState) {
    for conn in server.clients.all() {
        assert!(
            conn.delayed.is_empty()
                || is_closing(conn)
                || server.outputs.delayed.contains(&conn.id),
            "delayed replies of {:?} will never be sent",
            conn.id
        );
    }
}

/// Asserts that each operation that pauses writes resumes them exactly once. Otherwise writes would wait forever, or
/// run while keys are on their way to another server.
fn check_write_pauses(server: &ServerState) {
    let primary = server.replication.primary();
    let is_promoting = primary.is_some_and(|it| it.promotion != Promotion::NotNeeded);
    let replication = &server.replication;
    for (pause, is_running) in [
        (
            WritePause::Failover,
            replication.awaits_failover_target() || is_promoting,
        ),
        (
            WritePause::Shutdown,
            replication.pending_shutdown().is_some(),
        ),
    ] {
        assert_eq!(
            server.clients.has_write_pause(pause),
            is_running,
            "whether writes are paused for {pause:?}"
        );
    }
    assert!(
        server.replication.sealed_offset().is_none() || server.clients.are_writes_paused(),
        "writes run although the stream is sealed for a handover"
    );
}

/// Asserts that every change is in the AOF and in the replication stream before a reply can show it.
fn check_recording(server: &ServerState) {
    server.persistence.check(server.propagation.end_offset());
    if server.is_loading() || server.scripts.busy.is_some() {
        return;
    }
    server.propagation.check();
    assert_eq!(
        server.propagation.targets,
        ChangeTargets::ALL,
        "the log or the replicas would miss the next changes"
    );
    if server.replication.streams() {
        let end = server.propagation.end_offset();
        assert_eq!(
            server.replication.stream_offset(end),
            server.replication.backlog().end(),
            "replies would wait for the wrong offset of the replication stream"
        );
    }
    let has_reader = server.persistence.keeps_log() || server.replication.has_active_link();
    assert!(
        !has_reader || (server.propagation.is_recording() && server.keyspace.records_removed),
        "changes are not recorded, but the log or replicas need them"
    );
    assert!(
        !has_reader || server.propagation.complete_units().is_empty(),
        "changes of this iteration are neither in the log nor in the replication stream"
    );
}

/// Asserts that no effect of a command, and no reply in a spare buffer, is left over for the next iteration.
fn check_buffers(server: &ServerState) {
    assert!(
        !server.effects.any && !server.effects.run_script,
        "the effects of a command were not carried out"
    );

    assert!(
        server.outputs.spare.iter().all(ReplyBuf::is_empty),
        "a client would get the reply of another one"
    );
    assert_eq!(
        server.stats.commands.len(),
        server.commands.len(),
        "the number of commands with statistics"
    );
}

/// Asserts that the pseudo-client for the primary's changes exists only on a replica, and the one for the AOF only
/// while loading.
fn check_internal_clients(server: &ServerState) {
    assert_eq!(
        server.clients.get(PRIMARY).is_some(),
        server.replication.is_replica(),
        "whether there is a client for the changes of the primary"
    );
    assert_eq!(
        server.clients.get(LOADER).is_some(),
        server.is_loading(),
        "whether there is a client for the commands of the log"
    );

    let connection = server.replication.primary().map(|it| &it.conn);
    if let Some(ticket) = connection.and_then(|connection| connection.ticket()) {
        assert!(
            server.outbound.get(ticket).is_some(),
            "the connection to the primary is gone, and no other will be opened"
        );
    }
}

/// Asserts that a client has the replica flag if and only if it gets the replication stream.
fn check_replica_flags(server: &ServerState) {
    for conn in server.clients.all() {
        let mut rows = server.replication.replicas().iter();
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
fn check_memory_rules(server: &ServerState) {
    server.eviction.check();
    let is_importing =
        server.config.replication.import_mode || server.migrations.has_arriving_keys();
    assert_eq!(
        server.keyspace.keeps_expired,
        server.clients.is_paused() || server.replication.is_replica() || is_importing,
        "whether expired keys stay"
    );
}

/// Whether a connection is closed without sending the rest of its output.
fn is_closing(conn: &Conn) -> bool {
    conn.closing || conn.session.flags.intersects(SessionFlags::CLOSE_ASAP)
}
