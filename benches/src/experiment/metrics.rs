//! The metrics of an experiment, and how a row gets them.

use super::Measurement;
use crate::load::{ReplyCounts, Workload};
use crate::measure::{Recorder, Usage};
use crate::record::row::{ALL_MISSED, GENERATOR_BOUND, SATURATED_ROUNDS};
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;

pub(crate) const CPU: Metric = Metric::lower_is_better("server CPU time per request", Unit::Micros);
pub(crate) const THROUGHPUT: Metric =
    Metric::higher_is_better("throughput", Unit::KiloOpsPerSecond);
pub(crate) const P99: Metric = Metric::lower_is_better("p99 latency", Unit::Micros).logarithmic();
const ACHIEVED: Metric = Metric::detail("achieved", Unit::KiloOpsPerSecond);
pub(crate) const SYSCALLS_PER_REQUEST: Metric = Metric::detail("syscalls/op", Unit::Number);
pub(super) const ERRORS: Metric = Metric::total("errors", Unit::Number);

const OFFERED: Metric = Metric::detail("offered", Unit::KiloOpsPerSecond);
const UNANSWERED: Metric = Metric::total("unanswered", Unit::Number);
const NIL_REPLIES: Metric = Metric::total("nil replies", Unit::Number);
const PER_WAKEUP: Metric = Metric::detail("ops/wakeup", Unit::Number);
const CLIENT_CPU: Metric = Metric::detail("client CPU", Unit::Micros);
const USER_CPU: Metric = Metric::detail("user CPU", Unit::Micros);
const SYSTEM_CPU: Metric = Metric::detail("system CPU", Unit::Micros);
const SPLIT_MARGIN: Metric = Metric::detail("user/system +/-", Unit::Micros);
const MAIN_THREAD_CPU: Metric = Metric::detail("main thread CPU", Unit::Micros);
const OTHER_THREADS_CPU: Metric = Metric::detail("other threads CPU", Unit::Micros);
const CHILDREN_CPU: Metric = Metric::detail("children CPU", Unit::Micros);
/// The model for the columns of each command of a mix.
const OF_COMMAND: Metric = Metric::detail("latency", Unit::Micros);

/// Shares of a core: a process counts as saturated above `SATURATED`, and as not saturated below `NOT_SATURATED`.
const SATURATED: f64 = 0.95;
const NOT_SATURATED: f64 = 0.90;

/// Adds the histograms. If there was a schedule, adds the rates, and counts the round if it was overloaded.
pub(crate) fn put_recorder(row: &mut Row, recorder: &Recorder) {
    row.keep_histograms(recorder);
    if let Some(offered) = recorder.offered() {
        let unanswered = recorder.unanswered();
        row.put(OFFERED, offered / 1e3);
        row.put(ACHIEVED, recorder.per_second() / 1e3);
        row.put(SATURATED_ROUNDS, recorder.is_overloaded().then_some(1.0));
        row.put(UNANSWERED, (unanswered > 0).then_some(unanswered as f64));
    }
}

/// Adds the details of a closed loop. Its latencies are not ranked, because they depend on the throughput that each server reaches.
pub(crate) fn put_closed_loop(trial: Trial<'_>, row: &mut Row, measurement: &Measurement) {
    let Measurement {
        recorder, usage, ..
    } = measurement;
    let requests = recorder.requests as f64;

    row.latency_details(recorder.latencies().percentiles());
    put_commands(row, recorder);
    put_cpu_parts(row, *usage, requests);
    row.put(PER_WAKEUP, requests / usage.sleeps);
    row.put(CLIENT_CPU, 1e6 * recorder.busy.as_secs_f64() / requests);
    if is_generator_bound(trial, measurement) && !trial.testbed.pinning.is_shared() {
        row.note(GENERATOR_BOUND);
    }
}

/// Adds the latencies of each command of a mix as details.
pub(crate) fn put_commands(row: &mut Row, recorder: &Recorder) {
    if recorder.commands().count() < 2 {
        return;
    }
    for (command, latencies) in recorder.commands() {
        for percent in [50.0, 99.0] {
            let metric = OF_COMMAND.named(format!("{command} p{percent}"));
            row.put(metric, latencies.micros_at(percent));
        }
    }
}

/// Adds the parts of the server's CPU time per request: by mode, and by who has used it.
fn put_cpu_parts(row: &mut Row, usage: Usage, requests: f64) {
    let us_each = |seconds: f64| 1e6 * seconds.clamp(0.0, f64::MAX) / requests;
    if let Some(split) = usage.split() {
        row.put(USER_CPU, us_each(split.user));
        row.put(SYSTEM_CPU, us_each(split.system));
        row.put(SPLIT_MARGIN, us_each(split.margin));
    } else if usage.user.is_finite() {
        row.note("a round was too short to split user and system time");
    }

    let other_threads = usage.cpu - usage.main_thread - usage.children;
    row.put(MAIN_THREAD_CPU, us_each(usage.main_thread));
    row.put(OTHER_THREADS_CPU, us_each(other_threads));
    row.put(CHILDREN_CPU, us_each(usage.children));
}

/// Whether the generator was saturated, while the server may have had room for more.
pub(super) fn is_generator_bound(trial: Trial<'_>, measurement: &Measurement) -> bool {
    let Measurement {
        recorder, usage, ..
    } = measurement;
    let seconds = recorder.seconds();
    let may_have_room = usage.cpu / seconds < NOT_SATURATED || !trial.system.is_one_process();
    recorder.busy_share() > SATURATED && may_have_room
}

/// Adds the numbers of error replies and of nil replies to the row.
pub(crate) fn put_replies(row: &mut Row, counts: &ReplyCounts) {
    put_errors(row, counts);
    row.put(NIL_REPLIES, (counts.nils > 0).then_some(counts.nils as f64));
}

/// If the server has replied with errors, adds their number to the row and marks the row as invalid.
pub(crate) fn put_errors(row: &mut Row, counts: &ReplyCounts) {
    if let Some(first) = &counts.first_error {
        row.put(ERRORS, counts.errors as f64);
        row.invalidate(format!("the server replied {first}"));
    }
}

/// Notes if a workload reads values and has found none. A miss is cheaper than a hit, so the results would mislead.
pub(super) fn put_misses(row: &mut Row, workload: &Workload, counts: &ReplyCounts) {
    if workload.has_gets() && counts.nils > 0 && counts.strings == 0 {
        row.note(ALL_MISSED);
    }
}
