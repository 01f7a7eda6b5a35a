//! Stores the dataset: the log, snapshots, and the last save before the process ends. `load` reads them again.

mod exit;
mod log;
mod saves;

pub(crate) use exit::{keep_cold_values, prepare_shutdown};
pub(crate) use log::{
    next_log_write, restart_log, run_scheduled_log_switch, switch_log, write_log,
};
pub(crate) use saves::{
    begin_background, begin_due_save, cancel_running_save, check_save, report_fork, start_save,
    write_snapshot_slice,
};
