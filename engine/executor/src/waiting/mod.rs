//! Clients that wait: for keys, for replicas or the disk, or for a long computation.
//!
//! A handler names what it waits for with `Ctx::wait`. `run::effects` then postpones its request, or blocks its client.

mod blocked;
mod computation;
mod reply_kind;
mod unblock;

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
