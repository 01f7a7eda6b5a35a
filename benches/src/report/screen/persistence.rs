//! The screen of `persistence`: the cheapest backend for each loss that an application can bear.

use super::ranking::{Intervals, Ranking, TOO_FEW_ROUNDS, bars, cost_ratio, is_ahead};
use super::{Advice, Screen, directives_of, name_cell, rounded, with_short_names, with_unit};
use crate::benchmarks::persistence::NAME;
use crate::benchmarks::persistence::period::{
    CPU, NO_DATASET, P50, RESTART, REWRITE_INTERVAL, SAVE_MB, SCALED_SAVE, WRITTEN,
};
use crate::benchmarks::persistence::power_failure::{
    Loss, TRUSTED_SYNCS, UNSEEN_WRITES, UNSYNCED_SAVE,
};
use crate::benchmarks::replay::{self, SAMPLE};
use crate::record::{Row, Section};
use crate::report::Table;

/// A column of the table, by which backends are also chosen.
struct Cost {
    heading: &'static str,
    label: &'static str,
    unit: &'static str,
    /// Converts the metric to that unit, given the seconds of a period.
    factor: fn(f64) -> f64,
    /// A difference below this many units is no reason for anything.
    negligible: f64,
}

#[rustfmt::skip]
static COSTS: [Cost; 4] = [
    Cost { heading: "write latency", label: P50, unit: "us", factor: |_| 1.0, negligible: 15.0 },
    Cost { heading: "CPU time", label: CPU, unit: "% of a core", factor: |period| 100.0 / period, negligible: 0.5 },
    Cost { heading: "disk writes", label: WRITTEN, unit: "MB/min", factor: |period| 60.0 / period, negligible: 1.0 },
    Cost { heading: "restart", label: RESTART, unit: "s", factor: |_| 1e-3, negligible: 0.5 },
];

/// Accepting a larger loss must divide some cost by at least this factor.
const WORTH_A_LOSS: f64 = 1.5;
/// The loss that most applications accept: that of `appendfsync everysec`, with time for the fsync.
const USUAL_LOSS_SECONDS: f64 = 2.0;

const NO_DISK: &str = "No verdict: the kernel counts no written bytes in this directory, so an fsync may cost nothing there. \
    Choose a disk with --dir.";

impl Cost {
    fn factor(&self, row: &Row) -> f64 {
        (self.factor)(row.scenario.number_of("period"))
    }

    fn of(&self, row: &Row) -> Option<f64> {
        Some(row.value_of(self.label)? * self.factor(row))
    }

    fn text(&self, row: &Row) -> String {
        with_unit(self.of(row), self.unit)
    }

    /// The factor by which `row` is cheaper than `other`, if the difference is certain and not negligible.
    fn lead(&self, row: &Row, other: &Row) -> Option<f64> {
        let matters = self.of(other)? - self.of(row)? >= self.negligible;
        let ratio = cost_ratio(other, row, self.label)?;
        (matters && is_ahead(row, other, self.label)).then_some(ratio.estimate)
    }

    /// Such as "write latency is 80 us instead of 500 us".
    fn contrast(&self, row: &Row, other: &Row) -> String {
        let verb = if self.heading.ends_with('s') {
            "are"
        } else {
            "is"
        };
        format!(
            "{} {verb} {} instead of {}",
            self.heading,
            self.text(row),
            self.text(other)
        )
    }
}

/// `None` for several scenarios, which need a table for each metric.
pub(super) fn screen(section: &Section) -> Option<Screen> {
    let rows = with_short_names(section, NAME);
    let first = rows.first()?;
    if rows.iter().any(|row| row.scenario != first.scenario) {
        return None;
    }

    let advice = match obstacle(&rows) {
        Some(obstacle) => Advice::without_verdict(obstacle),
        None => advice(section, &rows),
    };
    let chart = [&COSTS[0], &COSTS[2]].map(|cost| {
        let title = format!("{} ({})", crate::report::capital(cost.heading), cost.unit);
        bars(&title, &rows, (cost.label, cost.factor(first)), &advice)
    });
    Some(Screen {
        caption: caption(section, first),
        course: "the load while the benchmark starts a save",
        table: table(&rows),
        explanation: explanation(&rows),
        intervals: Intervals::of(
            &rows,
            &advice,
            &COSTS.each_ref().map(|cost| (cost.heading, cost.label)),
        ),
        chart: chart.into(),
        advice,
        rows,
    })
}

/// Why the rows allow no verdict, if they do not.
fn obstacle(rows: &[Row]) -> Option<String> {
    if Ranking::by(rows, P50).is_none() {
        let invalid = rows.iter().find_map(|row| row.invalid.as_ref());
        return Some(invalid.map_or(TOO_FEW_ROUNDS.to_owned(), |why| {
            format!("No verdict: {why}.")
        }));
    }
    let is_in_memory = rows.iter().all(|row| row.value_of(SAVE_MB) == Some(0.0));
    is_in_memory.then(|| NO_DISK.to_owned())
}

/// The seconds of writes that a backend can lose. `None` if it cannot be recommended.
fn loss_of(row: &Row) -> Option<f64> {
    match Loss::of(row).filter(|_| row.invalid.is_none())? {
        // Without the keys, the cost of its snapshots is unknown.
        Loss::SinceSave(_) if row.has_note(NO_DATASET) => None,
        loss => loss.seconds(),
    }
}

/// The cost in which `row` leads `other` most, with the factor. `None` if it has no lead, or is also behind in some cost.
fn best_lead(row: &Row, other: &Row) -> Option<(&'static Cost, f64)> {
    if COSTS.iter().any(|cost| cost.lead(other, row).is_some()) {
        return None;
    }
    let leads = COSTS
        .iter()
        .filter_map(|cost| Some((cost, cost.lead(row, other)?)));
    leads.max_by(|(_, one), (_, other)| one.total_cmp(other))
}

/// The cheapest of the backends whose loss `suits`. Among equals it is `hybrid`, which is the server's default.
fn cheapest(rows: &[Row], suits: impl Fn(f64) -> bool) -> Option<&Row> {
    let mut suitable = Vec::from_iter(rows.iter().filter(|row| loss_of(row).is_some_and(&suits)));
    suitable.sort_by_key(|row| !row.system.starts_with("hybrid"));
    let better = |best, row| {
        if best_lead(row, best).is_some() {
            row
        } else {
            best
        }
    };
    suitable.into_iter().reduce(better)
}

/// The lead for which `row` is worth its larger loss.
fn benefit(row: &Row, safer: &Row) -> Option<&'static Cost> {
    let (cost, factor) = best_lead(row, safer)?;
    // A client feels the latency, whatever else is saved.
    let latency = COSTS[0]
        .lead(row, safer)
        .filter(|factor| *factor >= WORTH_A_LOSS);
    latency
        .map(|_| &COSTS[0])
        .or((factor >= WORTH_A_LOSS).then_some(cost))
}

/// Recommends the usual loss of a second if that is worth it, and then says what a smaller or a larger loss would change.
fn advice(section: &Section, rows: &[Row]) -> Advice {
    let lossless = cheapest(rows, |loss| loss == 0.0);
    let usual = cheapest(rows, |loss| loss > 0.0 && loss <= USUAL_LOSS_SECONDS);
    let usual = usual.filter(|row| lossless.is_none_or(|safer| benefit(row, safer).is_some()));
    let Some(first) = usual.or(lossless).or_else(|| cheapest(rows, |_| true)) else {
        return Advice::without_verdict("No verdict: the loss of these backends is not known.");
    };

    let mut advice = Advice::default();
    let mut recommend =
        |row: &Row, text| advice.recommend(&row.system, text, directives(section, row));
    let first_loss = loss_of(first).unwrap_or(0.0);
    let promise = match first_loss {
        0.0 => "It loses no write in a power failure.".to_owned(),
        _ => format!(
            "A power failure loses up to {} of writes.",
            loss_text(first)
        ),
    };
    recommend(first, format!("Use {}. {promise}", first.system));

    if let Some(safer) = lossless
        && let Some(cost) = benefit(first, safer)
    {
        recommend(
            safer,
            format!(
                "To lose none, use {}: its {}.",
                safer.system,
                cost.contrast(safer, first)
            ),
        );
    }

    let is_riskier =
        |row: &&Row| loss_of(row).is_some_and(|loss| loss > first_loss.max(USUAL_LOSS_SECONDS));
    let worth_it = rows
        .iter()
        .filter(is_riskier)
        .filter(|row| benefit(row, first).is_some());
    if let Some(riskier) = cheapest(&Vec::from_iter(worth_it.cloned()), |_| true)
        && let Some(cost) = benefit(riskier, first)
    {
        let (loss, contrast) = (loss_text(riskier), cost.contrast(riskier, first));
        recommend(
            riskier,
            format!(
                "If you can lose {loss}, use {}: its {contrast}.",
                riskier.system
            ),
        );
    }
    if advice
        .conclusion
        .iter()
        .any(|text| text.contains("direct-"))
    {
        let caveat = "direct-always is experimental. The supported alternative is hybrid-always.";
        advice.conclusion.push(caveat.to_owned());
    }
    advice
}

/// The directives with which a server does what was measured.
fn directives(section: &Section, row: &Row) -> Vec<String> {
    let names = [
        "appendonly",
        "appendfsync",
        "aof-use-rdb-preamble",
        "persistence-backend",
        "disk",
    ];
    let mut lines = directives_of(section, row, &names);
    if lines.iter().any(|line| line == "appendonly yes") {
        lines.push("save \"\"".to_owned());
    } else {
        lines.push("appendonly no".to_owned());
        lines.push(format!(
            "save {} 1",
            row.scenario.number_of("period").ceil()
        ));
    }
    lines
}

fn loss_text(row: &Row) -> String {
    match Loss::of(row).map(Loss::seconds) {
        None => "unknown".to_owned(),
        Some(None) => "everything".to_owned(),
        Some(Some(0.0)) => "nothing".to_owned(),
        Some(Some(seconds)) => format!("{:.0} s", seconds.max(1.0)),
    }
}

fn caption(section: &Section, row: &Row) -> String {
    let [rate, bytes, keys] = ["rate", "bytes", "keys"].map(|param| row.scenario.in_words(param));
    match replay::caption(section) {
        Some(replayed) => replayed.to_owned(),
        None => format!(
            "Clients sent {rate} writes per second, of {bytes} bytes each, to a server with {keys} keys."
        ),
    }
}

fn table(rows: &[Row]) -> Table {
    let is_measured = |cost: &&Cost| rows.iter().any(|row| cost.of(row).is_some());
    let costs = Vec::from_iter(COSTS.iter().filter(is_measured));
    let mut header = vec!["", "can lose"];
    header.extend(costs.iter().map(|cost| cost.heading));

    let mut table = Table::new(&header);
    for row in rows {
        let mut cells = vec![name_cell(row), loss_text(row)];
        cells.extend(costs.iter().map(|cost| cost.text(row)));
        table.row(cells);
    }
    table
}

fn explanation(rows: &[Row]) -> Vec<String> {
    let first = &rows[0];
    let has = |prefix| rows.iter().any(|row| row.system.starts_with(prefix));
    let mut backends = Vec::new();
    if has("rdb") {
        backends.push(format!(
            "rdb writes a snapshot of all data every {} s.",
            first.scenario.text_of("period")
        ));
    }
    if has("aof") {
        backends.push("aof appends each write to a log.".to_owned());
    }
    if has("hybrid") {
        backends.push("hybrid appends each write to a log that begins with a snapshot.".to_owned());
    }
    if has("aof") || has("hybrid") {
        backends.push("The log is forced to the disk before each reply (always), once a second (everysec) or when Linux chooses, after about 30 s (no). A rewrite replaces the log by a shorter one.".to_owned());
    }
    if has("direct") {
        backends.push("direct is hybrid with a disk that bypasses the page cache.".to_owned());
    }

    let mut columns =
        "\"Can lose\" is the worst case, checked with an emulated power failure. The latency is a median.".to_owned();
    if rows.iter().any(|row| row.metric(RESTART).is_some()) {
        columns += " The restart loads a log that is halfway to its next rewrite.";
    }
    columns += &scaling(rows);

    let mut paragraphs = vec![backends.join(" "), columns];
    for note in [TRUSTED_SYNCS, UNSEEN_WRITES, UNSYNCED_SAVE] {
        let noted = rows.iter().filter(|row| row.has_note(note));
        paragraphs.extend(noted.map(|row| format!("{} {note}.", row.system)));
    }
    paragraphs
}

/// The sentences that say how the costs of a minute were found.
fn scaling(rows: &[Row]) -> String {
    let sample = rows[0].scenario.number_of(SAMPLE.name);
    let cycles = if sample.fract() == 0.0 {
        "with whole cycles of syncs"
    } else {
        "which can miss a sync"
    };
    let mut text = format!(
        " CPU time and disk writes are scaled from {sample} s of traffic, {cycles}, and include the snapshots"
    );

    text += &match rows.iter().find_map(|row| row.value_of(REWRITE_INTERVAL)) {
        Some(minutes @ ..120.0) => format!(
            " and a rewrite of the log every {} minutes.",
            rounded(minutes)
        ),
        Some(minutes) => format!(
            " and a rewrite of the log every {} hours.",
            rounded(minutes / 60.0)
        ),
        None => ".".to_owned(),
    };
    if rows[0].has_note(SCALED_SAVE) {
        text +=
            " Their cost is scaled up to the keys that the server had at the end of the recording.";
    }
    if rows[0].has_note(NO_DATASET) {
        text +=
            " The file lacks the keys that they would write, so there is no verdict on snapshots.";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::testing::{drifting, text_of};
    use super::*;
    use crate::benchmarks::persistence::power_failure::{KEPT, LOST, LOST_MS};
    use crate::record::row::row;

    /// A backend on a drifting machine, whose latency has this relative `noise`.
    fn backend(name: &str, loss: Loss, p50: f64, noise: f64, written: f64) -> Row {
        let latencies = drifting(8, p50, noise);
        let mut row = row("period=60 sample=1", name, P50, &latencies);
        for _ in latencies {
            row.lower_is_better(WRITTEN, written);
        }

        let lost_ms = 1e3 * loss.seconds().unwrap();
        row.detail(LOST, lost_ms);
        row.detail(LOST_MS, lost_ms);
        row.detail(KEPT, f64::from(matches!(loss, Loss::SinceSync(_))));
        row
    }

    #[test]
    fn a_larger_loss_is_recommended_only_for_a_certain_benefit_without_a_drawback() {
        let (second, minute) = (Loss::SinceSync(0.9), Loss::SinceSave(60.0));
        let safe = "Use hybrid. It loses no write in a power failure.";
        #[rustfmt::skip]
        let cases = [
            (second, 10.0, 0.0, 50.0, "Use other. A power failure loses up to 1 s of writes. \
                To lose none, use hybrid: its write latency is 450 us instead of 45 us."),
            (minute, 100.0, 0.0, 5.0, &format!("{safe} If you can lose 60 s, use other: its disk writes are 5.0 MB/min instead of 50 MB/min.")),
            (minute, 10.0, 0.0, 500.0, safe),
            (second, 90.0, 0.0, 50.0, safe),
            (second, 60.0, 0.9, 50.0, safe),
            (Loss::Nothing, 90.0, 0.3, 50.0, safe),
            (Loss::Nothing, 80.0, 0.0, 50.0, "Use other. It loses no write in a power failure."),
        ];
        for (loss, p50, noise, written, expected) in cases {
            let rows = [
                backend("other", loss, p50, noise, written),
                backend("hybrid", Loss::Nothing, 100.0, 0.0, 50.0),
            ];
            assert_eq!(
                advice(&Section::default(), &rows).conclusion.join(" "),
                expected
            );
        }
    }

    #[test]
    fn recommended_directives_include_the_swept_parameters() {
        let mut section = Section::default();
        for (window, p50) in [(0, 100.0), (200, 50.0)] {
            let name = format!("mine window={window}");
            let directive = (
                "backend-parameters".to_owned(),
                format!("mine.window={window}"),
            );
            section.settings.add(name.clone(), [directive].into());
            section
                .rows
                .push(backend(&name, Loss::Nothing, p50, 0.0, 50.0));
        }
        let directives = advice(&section, &section.rows).directives;
        assert_eq!(directives[0], "backend-parameters mine.window=200");
    }

    #[test]
    fn snapshots_of_unknown_data_are_not_recommended() {
        let mut rows = [
            backend("rdb", Loss::SinceSave(60.0), 10.0, 0.0, 1.0),
            backend("hybrid", Loss::Nothing, 100.0, 0.0, 50.0),
        ];
        assert!(text_of(screen, &rows).contains("use rdb"));

        rows[0].note(NO_DATASET);
        let text = text_of(screen, &rows);
        assert!(
            !text.contains("use rdb") && text.contains("no verdict on snapshots"),
            "{text}"
        );
    }

    #[test]
    fn a_directory_in_memory_or_an_unfaithful_replay_gives_no_verdict() {
        let mut rows = ["a", "b"].map(|name| backend(name, Loss::Nothing, 1.0, 0.0, 1.0));
        for row in &mut rows {
            row.detail(SAVE_MB, 0.0);
        }
        assert_eq!(obstacle(&rows).unwrap(), NO_DISK);

        rows[0].invalidate("the replay is not faithful");
        assert_eq!(
            obstacle(&rows).unwrap(),
            "No verdict: the replay is not faithful."
        );
    }
}
