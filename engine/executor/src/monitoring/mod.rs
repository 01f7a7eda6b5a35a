//! Measures commands and replies for operators, and serves `metrics-port`.

mod hot_keys;
mod http;
mod late;
mod redact;
mod statistics;
mod visitors;

pub(crate) use hot_keys::{age_hot_keys, count_if_incompatible};
pub(crate) use late::{
    begin_fetched_requests, begin_late_requests, end_late_requests, log_late_replies,
    note_disk_time,
};
pub(crate) use redact::redacted;
pub(crate) use statistics::{CommandStart, error_text, finish_command, reply_with_error};
pub(crate) use visitors::Visitors;
