//! `workload=FILE`: the recording of an application as a load, and whether its replay was faithful.

use anyhow::{Result, ensure};

use super::metrics::ERRORS;
use super::parameters::{SAMPLE, WORKLOAD};
use crate::load::Workload;
use crate::load::recorded::{Recording, Replay};
use crate::load::workload::is_recording;
use crate::measure::Recorder;
use crate::record::{Metric, Row, Section, Unit};
use crate::report::screen::{Screen, listed};
use crate::round::{Outline, Round};
use crate::server::initial_keys::SetupTimes;

/// The rates of the recorded application.
pub(crate) const RECORDED_READS: Metric =
    Metric::detail("recorded reads per second", Unit::PerSecond);
pub(crate) const RECORDED_WRITES: Metric =
    Metric::detail("recorded writes per second", Unit::PerSecond);
pub(crate) const RECORDED_REQUESTS: Metric =
    Metric::detail("recorded requests per second", Unit::PerSecond);
const REPLAYED_REQUESTS: Metric = Metric::detail("replayed", Unit::Number);
const REACHED_PACE: Metric = Metric::detail("recorded pace reached", Unit::Percent);

/// A screen names the rows whose replay has reached less than this percentage of the recorded pace.
const KEPT_PACE: f64 = 90.0;

/// The beginning of the note that says what was replayed.
const REPLAYED: &str = "Replayed ";

/// The one workload of a preset. Call it before the trials, so that a bad name or file ends the run with one error. The results get
/// the directives of a recorded server.
pub(crate) fn workload(round: &mut Round) -> Result<Workload> {
    let workload = Workload::parse(WORKLOAD.first_in(&round.params), 0)?;
    if let Some(recording) = workload.recording() {
        round.results.recorded_directives = recording.server.directives.clone();
    }
    Ok(workload)
}

/// Fails if the workload has no writes, without which the backends of `subject` do not differ.
pub(crate) fn ensure_writes(workload: &Workload, subject: &str) -> Result<()> {
    let source = workload.recording().map_or("workload", |_| "recording");
    ensure!(
        workload.has_writes(),
        "no verdict: the {source} has no writes, so {subject} has nothing to do"
    );
    Ok(())
}

/// Notes in the row what was replayed, and invalidates it with the reason if the replay was not faithful. The server must still run.
pub(super) fn judge(replay: &Replay, recorder: &Recorder, row: &mut Row) -> Result<()> {
    let recording = replay.recording();
    row.put(RECORDED_READS, recording.reads_per_second());
    row.put(RECORDED_WRITES, recording.writes_per_second());
    row.put(RECORDED_REQUESTS, recording.requests_per_second());
    row.put(REPLAYED_REQUESTS, recorder.requests as f64);
    row.put(REACHED_PACE, replay.reached_pace.map(|share| 100.0 * share));
    row.note(format!("{REPLAYED}{}", replay.description()));
    if !recording.skipped.is_empty() {
        let names: Vec<_> = recording
            .skipped
            .iter()
            .map(|(name, count)| format!("{name} ({count})"))
            .collect();
        row.note(format!("not replayed: {}", names.join(", ")));
    }

    // Real traffic has a few errors.
    if let Some(first) = &recorder.counts.first_error {
        row.put(ERRORS, recorder.counts.errors as f64);
        row.note(format!("the first error reply: {first}"));
    }
    if let Some(reason) = replay.flaw(recorder)? {
        row.invalidate(format!("the replay is not faithful: {reason}"));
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
pub(crate) fn setup_times(run: Outline<'_>) -> Option<SetupTimes> {
    let path = WORKLOAD.first_in(run.params);
    let measure = || {
        let recording = Recording::shared(path).ok()?;
        let system = run.systems.iter().find(|system| system.takes_files())?;
        SetupTimes::measure(system, run.testbed, &recording, SAMPLE.first_in(run.params)).ok()
    };
    // The first round reports an error.
    is_recording(path).then(|| measure().unwrap_or_default())
}

/// Adds a warning to the advice of `screen` if a replay has fallen behind, and one if the recorded server may be Redis.
pub(crate) fn with_warnings(section: &Section, mut screen: Screen) -> Screen {
    screen
        .advice
        .conclusion
        .extend(warning_about_pace(&screen.rows));

    // Only Dovetail has this directive.
    let may_be_redis = !section.recorded_directives.contains_key("poller");
    if may_be_redis && caption(section).is_some() {
        screen.advice.warn_about_redis();
    }
    screen
}

fn warning_about_pace(rows: &[Row]) -> Option<String> {
    let late: Vec<_> = rows
        .iter()
        .filter(|row| row.get(REACHED_PACE).is_some_and(|pace| pace < KEPT_PACE))
        .map(|row| row.system.as_str())
        .collect();
    (!late.is_empty()).then(|| {
        format!(
            "With {}, the replay fell behind the recorded pace, so the application might too. The latencies are for that lower pace.",
            listed(&late, "and")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    #[test]
    fn only_a_replay_that_is_usually_late_is_named() {
        let mut rows = ["stalled", "slow"].map(|name| row("sample=1", name, "", &[]));
        for (stalled, slow) in [(99.0, 60.0), (40.0, 70.0), (98.0, 95.0)] {
            rows[0].put(REACHED_PACE, stalled);
            rows[1].put(REACHED_PACE, slow);
        }
        assert_eq!(warning_about_pace(&rows[..1]), None);
        let warning = warning_about_pace(&rows).unwrap();
        assert!(warning.starts_with("With slow, the replay"), "{warning}");
    }
}
