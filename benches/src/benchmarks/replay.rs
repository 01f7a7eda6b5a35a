//! `workload=FILE`: how a benchmark replays the recording of an application, and judges whether the replay was faithful.
//!
//! ```text
//! if let Some(recording) = replay::recording(round)? {
//!     let plan = replay::sample(trial, &recording);
//!     let mut replay = Replay::prepare(&recording, server.addr, plan)?;
//!     let (replayed, usage) = server.process.usage_during(|| replay.run())?;
//!     replay::judge(&replay, &replayed, row)?;
//! }
//! ```

use std::sync::Arc;

use anyhow::{Result, ensure};

pub(crate) use crate::load::recorded::{Plan, Recording, Replay, Replayed};
use crate::parameters::{Parameter, Role, values_of};
use crate::record::{Metric, Row, Section, Unit};
use crate::report::screen::Screen;
use crate::round::{Outline, Round, Trial};
use crate::server::initial_keys::SetupTimes;
use std::time::Duration;

pub(crate) const WORKLOAD: Parameter<Option<&str>> = Parameter::new(
    "workload",
    "",
    "a file from `dovetail-bench record` or from MONITOR, replayed instead of the built-in load",
)
.with_role(Role::Setting)
.private("FILE");

/// Whole seconds contain whole cycles of the server's periodic work, such as the fsync of `everysec`.
pub(crate) const SAMPLE: Parameter<Duration> = Parameter::new(
    "sample",
    "1",
    "the seconds of traffic that each backend gets in a round, at their own pace",
)
.within(0.001, 1e5);

/// The rates of the recorded application. [`judge`] adds them to the row.
pub(crate) const RECORDED_READS: Metric =
    Metric::detail("recorded reads per second", Unit::PerSecond);
pub(crate) const RECORDED_WRITES: Metric =
    Metric::detail("recorded writes per second", Unit::PerSecond);
pub(crate) const RECORDED_REQUESTS: Metric =
    Metric::detail("recorded requests per second", Unit::PerSecond);
const ERRORS: Metric = Metric::total("errors", Unit::Number);
const REPLAYED_REQUESTS: Metric = Metric::detail("replayed", Unit::Number);

/// The beginning of the note that says what was replayed.
const REPLAYED: &str = "Replayed ";

/// The recording that the parameters name, if any. Only the first call reads the file. Call it before the trials, so that a bad
/// file ends the run with one error. The results get the directives of the recorded server.
pub(crate) fn recording(round: &mut Round) -> Result<Option<Arc<Recording>>> {
    let Some(path) = values_of(&round.params, WORKLOAD.name).first() else {
        return Ok(None);
    };
    let recording = Recording::shared(path)?;
    round.results.recorded_directives = recording.server.directives.clone();
    Ok(Some(recording))
}

/// The part of the recording that the parameter `sample` asks for.
pub(crate) fn sample(trial: Trial<'_>, recording: &Recording) -> Plan {
    Plan::sample(recording, trial.get(SAMPLE))
}

/// Fails if the recording has no writes, without which the backends of `subject` do not differ.
pub(crate) fn ensure_writes(recording: &Recording, subject: &str) -> Result<()> {
    ensure!(
        recording.writes_per_second() > 0.0,
        "no verdict: the recording has no writes, so {subject} has nothing to do"
    );
    Ok(())
}

/// Notes in the row what was replayed, and invalidates it with the reason if the replay was not faithful. The server must still run.
pub(crate) fn judge(replay: &Replay, replayed: &Replayed, row: &mut Row) -> Result<()> {
    let recording = replay.recording();
    row.put(RECORDED_READS, recording.reads_per_second());
    row.put(RECORDED_WRITES, recording.writes_per_second());
    row.put(RECORDED_REQUESTS, recording.requests_per_second());
    row.note(format!("{REPLAYED}{}", replay.description()));
    if !recording.skipped.is_empty() {
        let names = recording
            .skipped
            .iter()
            .map(|(name, count)| format!("{name} ({count})"));
        row.note(format!(
            "not replayed: {}",
            Vec::from_iter(names).join(", ")
        ));
    }

    let counts = &replayed.outcome.counts;
    row.put(ERRORS, (counts.errors > 0).then_some(counts.errors as f64));
    if let Some(reason) = replay.flaw(replayed)? {
        row.invalidate(format!("the replay is not faithful: {reason}"));
    }
    Ok(())
}

/// Like [`judge`], for a benchmark that otherwise takes any error for a failure. Real traffic has a few, so this moves the first
/// one from `replayed` into a note.
pub(super) fn judge_and_take_error(
    replay: &Replay,
    replayed: &mut Replayed,
    row: &mut Row,
) -> Result<()> {
    judge(replay, replayed, row)?;
    row.put(REPLAYED_REQUESTS, replayed.outcome.requests as f64);
    if let Some(first) = replayed.outcome.counts.first_error.take() {
        row.note(format!("the first error reply: {first}"));
    }
    Ok(())
}

/// For the caption of a screen: which part of which recording was replayed, and how fast. `None` without a recording.
pub(crate) fn caption(section: &Section) -> Option<&str> {
    let mut notes = section.rows.iter().flat_map(|row| &row.notes);
    let found = notes.find(|note| note.starts_with(REPLAYED));
    found.map(String::as_str)
}

/// How long the keys of the run's recording take to prepare, which this does to find out. `None` without a recording.
pub(super) fn setup_times(run: Outline<'_>) -> Option<SetupTimes> {
    let path = WORKLOAD.first_in(run.params)?;
    let measured = || {
        let recording = Recording::shared(path).ok()?;
        SetupTimes::measure(
            run.systems.first()?,
            run.testbed,
            &recording,
            SAMPLE.first_in(run.params),
        )
        .ok()
    };
    // The first round reports an error.
    Some(measured().unwrap_or_default())
}

/// Adds a warning to the advice of `screen` if the recorded server may be Redis.
pub(super) fn warn_about_redis(section: &Section, mut screen: Screen) -> Screen {
    // Only Dovetail has this directive.
    let may_be_redis = !section.recorded_directives.contains_key("poller");
    if may_be_redis && section.rows.iter().any(|row| row.scenario.has(WORKLOAD)) {
        screen.advice.warn_about_redis();
    }
    screen
}
