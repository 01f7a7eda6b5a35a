//! Blocked clients: BLPOP, XREAD BLOCK and WAIT, with their timeouts and wakeups.
//!
//! Invariant: when a wait ends, only the requests that can proceed are woken.

mod acks;
mod blocked;
mod flush;
mod reply_kind;
mod unblock;
mod wake;

pub(crate) use blocked::{Blocked, UnblockReason, block_client, retry_time};
pub(crate) use flush::unblock_finished_flushes;
pub(crate) use reply_kind::{ReplyStart, classify_reply, end_late_reply, note_reply_start};
pub(crate) use unblock::{
    answer_unblocked_clients, finish_blocked_command, unblock_satisfied_waits,
};
pub(crate) use wake::{announce_own_changes, next_end_of_wait, retry_due_clients};

use crate::client::SessionFlags;
use crate::scripting::check_suspension;
use crate::server_state::ServerState;

/// Asserts that something will unblock each blocked client.
pub(crate) fn check(server: &ServerState) {
    server.blocked.check(&server.clients);
    check_suspension(server);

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
}
