//! Statistics: counters for INFO, the slow log, the latency monitor, hot keys, MONITOR and MEMORY TRACE.

mod commandstats;
mod counters;
mod event_loop;
mod histogram;
pub(crate) mod hotkeys;
pub(crate) mod info;
mod jobs;
pub(crate) mod key_trace;
pub(crate) mod latency;
mod monitor;
mod redact;
mod slot_usage;
mod slow_replies;
mod slow_reply_log;
pub(crate) mod slowlog;
mod state;

pub(crate) use commandstats::{
    CommandStart, ExecCall, error_text, finish_command, finish_transaction, reply_with_error,
    restart_timing,
};
pub(crate) use counters::{CommandStats, Counter, Gauge};
pub(crate) use event_loop::on_cron;
pub(crate) use histogram::Histogram;
pub(crate) use hotkeys::sample::count_if_incompatible;
pub(crate) use jobs::Job;
pub(crate) use monitor::{feed_monitors, show_script_to_monitors};
pub(crate) use slow_reply_log::{
    begin_fetched_requests, begin_late_requests, end_late_requests, log_slow_replies,
    note_disk_time,
};
pub(crate) use slowlog::log::{RequestTimes, SlowEntry};
pub(crate) use state::{Stats, follow_config};
