//! Transactions: MULTI, EXEC, DISCARD and WATCH.

pub(crate) mod commands;
mod exec;
mod queue;
mod state;

pub(crate) use exec::{InterruptedTransaction, begin_unit, end_unit, queue_command};
pub(crate) use queue::QueuedCommands;
pub(crate) use state::{
    Multi, Transaction, check, discard_transaction, fail_watch, forget_watched_keys,
};
