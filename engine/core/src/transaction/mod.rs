//! Transactions: MULTI, EXEC, DISCARD and WATCH.

pub(crate) mod commands;
mod exec;
mod state;

pub(crate) use exec::{InterruptedTransaction, begin_unit, end_unit, queue_command};
pub(crate) use state::{
    Multi, QueuedCommand, Transaction, check, discard_transaction, fail_watch, forget_watched_keys,
};
