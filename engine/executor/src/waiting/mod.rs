//! Clients that wait: for keys, for replicas or the disk, or for a long computation.
//!
//! There are two ways to wait. A *postponed* request has not run, and runs later in one piece (`run::postpone`). A *blocked*
//! command has run, and gets its reply later (`blocked`).

mod blocked;
mod computation;
mod reply_kind;
mod unblock;

pub(crate) use blocked::Blocked;
pub(crate) use computation::{
    cancel_computation, check_computation, continue_computation, drop_unused_result,
    is_computing_for,
};
pub(crate) use reply_kind::{
    ReplyStart, classify_reply, end_late_reply, note_reply_start, queue_shows_nothing,
};
pub(crate) use unblock::{
    answer_unblocked_clients, finish_blocked_command, unblock_satisfied_waits,
};
