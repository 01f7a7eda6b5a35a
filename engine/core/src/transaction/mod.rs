//! Transactions: MULTI, EXEC, DISCARD and WATCH.

pub(crate) mod commands;
mod exec;
mod queue;

pub(crate) use exec::{
    InterruptedTransaction, TransactionStart, begin_unit, end_unit, queue_command,
};
pub(crate) use queue::{Multi, QueuedCommand};
