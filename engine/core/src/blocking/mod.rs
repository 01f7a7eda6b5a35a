//! Blocked clients: BLPOP, XREAD BLOCK, WAIT and long computations, with their timeouts and wakeups.
//!
//! Invariants:
//! - When a wait ends, only the requests that can proceed are woken.
//! - The result of a long computation, such as a large `BITOP`, is used only if its input strings have not changed.

mod acks;
mod blocked;
mod computation;
mod flush;
mod reply_kind;
mod unblock;
mod wake;

pub(crate) use blocked::{Blocked, UnblockReason, block_client, retry_time};
pub(crate) use computation::{cancel_computation, continue_computation, drop_unused_result};
pub(crate) use flush::unblock_finished_flushes;
pub(crate) use reply_kind::{ReplyStart, classify_reply, end_late_reply, note_reply_start};
pub(crate) use unblock::{
    answer_unblocked_clients, finish_blocked_command, unblock_satisfied_waits,
};
pub(crate) use wake::{announce_own_changes, next_end_of_wait, retry_due_clients};

use crate::client::SessionFlags;
use crate::scripting::SuspendedScript;
use crate::server_state::ServerState;
use computation::check_computation;

/// Asserts that something will unblock each blocked client.
pub(crate) fn check(server: &ServerState) {
    server.blocked.check(&server.clients);
    check_computation(server);

    if let Some(script) = &server.suspended_script {
        assert!(
            server
                .clients
                .has_flag(script.conn(), SessionFlags::BLOCKED),
            "{:?} runs requests although its script has not ended",
            script.conn()
        );
    }

    let has_suspended_script = server.suspended_script.is_some();
    let persistence = &server.persistence;
    let waiting_for_disk = [persistence.reloading_client(), persistence.backup_client()]
        .into_iter()
        .filter_map(|conn| server.clients.get(conn?));
    // A client is blocked by a blocking command, by a script that a child process debugs, by its
    // own suspended script, by a reload of the dataset, or by a backup.
    assert_eq!(
        server.clients.count_flagged(SessionFlags::BLOCKED),
        server.blocked.len()
            + server.debug_children.len()
            + usize::from(has_suspended_script)
            + waiting_for_disk.count(),
        "a client is blocked, but nothing will unblock it"
    );

    if !has_suspended_script && !server.is_loading_any() && !server.clients.is_paused() {
        server
            .blocked
            .check_served(&server.clients, &server.keyspace);
    }

    let suspended = server.suspended_script.as_deref();
    assert_eq!(
        (server.scripts.is_running, server.scripts.busy.is_some()),
        (
            suspended.is_some_and(SuspendedScript::has_script),
            has_suspended_script
        ),
        "whether a script is running, and whether it blocks the server"
    );
}
