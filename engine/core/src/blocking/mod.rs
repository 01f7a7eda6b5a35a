//! Blocked clients: BLPOP, XREAD BLOCK, WAIT and long computations, with their timeouts and wakeups.

mod blocked;
mod computation;
mod reply_kind;
mod unblock;
mod wake;

pub(crate) use blocked::Blocked;
pub(crate) use computation::{
    cancel_computation, check_computation, continue_computation, drop_unused_result,
};
pub(crate) use reply_kind::{
    ReplyStart, classify_reply, end_late_reply, note_reply_start, queue_shows_nothing,
};
pub(crate) use unblock::{
    answer_unblocked_clients, finish_blocked_command, unblock_satisfied_waits,
};
pub(crate) use wake::{announce_own_changes, next_end_of_wait, retry_due_clients};
