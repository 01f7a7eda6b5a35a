//! The screen of `persistence`: the cheapest backend for each loss that an application can bear.

use crate::benchmarks::common::{BYTES, KEYS};
use crate::benchmarks::persistence::period::{
    CPU, NO_DATASET, P50, RESTART, REWRITE_INTERVAL, SAVE_MB, SCALED_SAVE, WRITTEN,
};
use crate::benchmarks::persistence::power_failure::{
    Loss, TRUSTED_SYNCS, UNSEEN_WRITES, UNSYNCED_SAVE,
};
use crate::benchmarks::persistence::{
    NAME, PERIOD, WORKLOAD, WRITE_RATE, backend_of, has_only_sets,
};
use crate::experiment::parameters::SAMPLE;
use crate::experiment::replay;
use crate::parameters::owned;
use crate::record::{Metric, Row, Section};
use crate::report::screen::baseline::{Baseline, in_fixed_order, saves_enough};
use crate::report::screen::ranking::{Intervals, Ranking, TOO_FEW_ROUNDS, bars, cost_ratio};
use crate::report::screen::{
    Advice, Screen, directives_of, listed, name_cell, rounded, with_short_names, with_unit,
};
use crate::report::{Table, thousands};

/// A column of the table, by which backends are also chosen.
struct Cost {
    heading: &'static str,
    metric: Metric,
    unit: &'static str,
    /// Converts the metric to that unit, given the seconds of a period.
    factor: fn(f64) -> f64,
    /// A difference below this many units is no reason for anything.
    negligible: f64,
}

#[rustfmt::skip]
static COSTS: [Cost; 4] = [
    Cost { heading: "write latency", metric: P50, unit: "us", factor: |_| 1.0, negligible: 15.0 },
    Cost { heading: "CPU time", metric: CPU, unit: "% of a core", factor: |period| 100.0 / period, negligible: 1.0 },
    Cost { heading: "disk writes", metric: WRITTEN, unit: "MB/min", factor: |period| 60.0 / period, negligible: 60.0 },
    Cost { heading: "restart", metric: RESTART, unit: "s", factor: |_| 1e-3, negligible: 0.5 },
];

/// Accepting a larger loss must divide some cost by at least this factor.
const WORTH_A_LOSS: f64 = 1.5;
/// The loss that most applications accept: that of `appendfsync everysec`, with time for the fsync.
const USUAL_LOSS_SECONDS: f64 = 2.0;

/// The directives that select a backend which `docs/support.md` calls experimental.
const EXPERIMENTAL: [&str; 2] = ["disk direct", "persistence-backend checkpoint"];

/// The directives whose other values would change what a block does, with their defaults.
const RESETS: [(&str, &str); 3] = [
    ("persistence-backend", "auto"),
    ("disk", "system"),
    (NO_SYNC_ON_REWRITE, "no"),
];
const NO_SYNC_ON_REWRITE: &str = "no-appendfsync-on-rewrite";

const RDB: &str = "rdb";
/// What a server does without a configuration, and then with another `appendonly` or `appendfsync` alone.
const DEFAULTS: [&str; 5] = [
    "hybrid-everysec",
    RDB,
    "hybrid",
    "hybrid-no",
    "hybrid-always",
];
const DEFAULT_SAVE_RULES: &str = "3600 1 300 100 60 10000";
/// The row without persistence.
const NONE: &str = "none";

const NO_SNAPSHOTS: &str = "There is no verdict on snapshots, because the recording lacks keys that they would write. Run BGSAVE \
    on your server, and compare the size of the file with the disk writes below.";
const NO_DISK: &str = "No verdict: the kernel counts no written bytes in this directory, so an fsync may cost nothing there. \
    Choose a disk with --dir.";

impl Cost {
    fn factor(&self, row: &Row) -> f64 {
        (self.factor)(row.scenario.get(PERIOD))
    }

    fn of(&self, row: &Row) -> Option<f64> {
        Some(row.get(self.metric)? * self.factor(row))
    }

    fn text(&self, row: &Row) -> String {
        with_unit(self.of(row).filter(|_| !row.is_saturated()), self.unit)
    }

    /// The factor by which `row` is cheaper than `other`, if the difference is certain and not negligible.
    fn lead(&self, row: &Row, other: &Row) -> Option<f64> {
        let matters = self.of(other)? - self.of(row)? >= self.negligible;
        let ratio = cost_ratio(other, row, self.metric)?;
        (matters && saves_enough(row, other, self.metric)).then_some(ratio.estimate)
    }

    /// Such as "the write latency from 500 us to 80 us".
    fn change(&self, from: &Row, to: &Row) -> String {
        format!(
            "the {} from {} to {}",
            self.heading,
            self.text(from),
            self.text(to)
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

    let baseline = Baseline::new(section, &rows, NAME, recorded_backend(section), &DEFAULTS);
    let advice = match obstacle(&rows) {
        Some(obstacle) => Advice::without_verdict(obstacle),
        None => Adviser {
            section,
            rows: &in_fixed_order(section, &rows, NAME),
            baseline: &baseline,
        }
        .advice(),
    };
    let mut advice = baseline.checked(advice, &rows);
    if first.has_note(NO_DATASET) {
        advice.conclusion.push(NO_SNAPSHOTS.to_owned());
    }

    let mut explanation = explanation(&rows);
    explanation.push(rule(&rows, &baseline));
    let chart = [&COSTS[0], &COSTS[2]].map(|cost| {
        let title = format!("{} ({})", crate::report::capital(cost.heading), cost.unit);
        bars(&title, &rows, (cost.metric, cost.factor(first)), &advice)
    });
    Some(Screen {
        caption: caption(section, first),
        course: "the load while the benchmark starts a save",
        table: table(&rows, &baseline),
        explanation,
        intervals: Intervals::of(
            &rows,
            &advice,
            &COSTS.each_ref().map(|cost| (cost.heading, cost.metric)),
        ),
        chart: chart.into(),
        advice,
        rows,
    })
}

/// The name of the row for the recorded server's directives, if they are known.
fn recorded_backend(section: &Section) -> Option<String> {
    let value = |name| section.recorded_directives.get(name).map(String::as_str);
    if value("appendonly")? == "no" {
        let name = if value("save")?.is_empty() { NONE } else { RDB };
        return Some(name.to_owned());
    }

    let format = match value("persistence-backend") {
        _ if value("disk") == Some("direct") => "direct",
        Some(name) if name != "auto" => name,
        _ if value("aof-use-rdb-preamble") == Some("no") => "aof",
        _ => "hybrid",
    };
    let mut name = format!("{format}-{}", value("appendfsync")?);
    if value(NO_SYNC_ON_REWRITE) == Some("yes") {
        name += &format!(" with {NO_SYNC_ON_REWRITE}");
    }
    Some(name)
}

/// The seconds that a write can stay unsaved under these `rules` of the directive `save`. `None` if there is no limit.
fn longest_unsaved(rules: &str) -> Option<u32> {
    let numbers = Vec::from_iter(rules.split(' ').map_while(|word| word.parse().ok()));
    let rules = numbers.as_chunks().0.iter();
    let for_any_write = rules.filter(|[_, changes]: &&[u32; 2]| *changes <= 1);
    for_any_write.map(|[seconds, _]| *seconds).min()
}

/// Why the rows allow no verdict, if they do not.
fn obstacle(rows: &[Row]) -> Option<String> {
    if Ranking::by(rows, P50).is_none() {
        let invalid = rows.iter().find_map(Row::flaw);
        return Some(invalid.map_or(TOO_FEW_ROUNDS.to_owned(), |why| {
            format!("No verdict: {why}.")
        }));
    }
    let is_in_memory = rows.iter().all(|row| row.get(SAVE_MB) == Some(0.0));
    is_in_memory.then(|| NO_DISK.to_owned())
}

/// The seconds of writes that a backend can lose. `None` if it cannot be recommended.
fn loss_of(row: &Row) -> Option<f64> {
    match Loss::of(row).filter(|_| row.flaw().is_none())? {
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

/// Chooses a backend for each loss that an application may be able to bear.
struct Adviser<'a> {
    section: &'a Section,
    rows: &'a [Row],
    baseline: &'a Baseline<'a>,
}

impl<'a> Adviser<'a> {
    /// Begins with the usual loss of a second, and then says what a smaller or a larger loss would change.
    fn advice(&self) -> Advice {
        let usual = self.cheapest(self.losing(|loss| loss > 0.0 && loss <= USUAL_LOSS_SECONDS));
        let lossless = self.cheapest(self.losing(|loss| loss == 0.0));

        let mut advice = Advice::default();
        if let Some(row) = usual {
            self.recommend(&mut advice, row, "");
        }
        if let Some(row) = lossless {
            let price = usual.and_then(|usual| Some(benefit(usual, row)?.change(usual, row)));
            let price = price.map(|change| format!(" That raises {change}."));
            self.recommend(&mut advice, row, &price.unwrap_or_default());
        }
        self.add_larger_loss(&mut advice, usual.or(lossless));

        if advice.choices.is_empty() {
            return Advice::without_verdict("No verdict: the loss of these backends is not known.");
        }

        advice.conclusion.extend(self.loss_of_save_rules());

        // A cache may do without persistence on purpose.
        let is_kept = |row: &&Row| self.baseline.is(row) && backend_of(&row.settings) == NONE;
        if let Some(row) = self.rows.iter().find(is_kept) {
            let text = format!(
                "If a restart may lose all data, {}.",
                self.baseline.choose(row)
            );
            advice.recommend(&row.system, text, owned(&["appendonly no", "save \"\""]));
        }
        advice
    }

    /// A warning if the baseline takes snapshots, and can lose more than its row says.
    fn loss_of_save_rules(&self) -> Option<String> {
        let mut rows = self.rows.iter();
        let row = rows.find(|row| self.baseline.is(row) && backend_of(&row.settings) == RDB)?;
        let (whose, rules) = match self.section.recorded_directives.get("save") {
            Some(rules) => ("Your", rules.as_str()),
            None => ("The default", DEFAULT_SAVE_RULES),
        };

        let period = row.scenario.get(PERIOD).ceil();
        let loss = match longest_unsaved(rules) {
            Some(seconds) if f64::from(seconds) <= period => return None,
            Some(seconds) => format!("up to {} s of writes", thousands(&seconds.to_string())),
            None => "writes of any age".to_owned(),
        };
        Some(format!(
            "{whose} save rules can lose {loss}. The row {RDB} saves every {period} s."
        ))
    }

    /// Recommends a backend that loses more than a second, unless it saves too little compared with the `safer` one.
    fn add_larger_loss(&self, advice: &mut Advice, safer: Option<&Row>) {
        let riskier = self.losing(|loss| loss > USUAL_LOSS_SECONDS);
        let mut worth_it = riskier.clone();
        worth_it.retain(|row| safer.is_none_or(|safer| benefit(row, safer).is_some()));

        if let Some(row) = self.cheapest(worth_it) {
            let saving = safer.and_then(|safer| Some(benefit(row, safer)?.change(safer, row)));
            let saving = saving.map(|change| format!(" That lowers {change}."));
            self.recommend(advice, row, &saving.unwrap_or_default());
        } else if !riskier.is_empty() {
            let names = Vec::from_iter(riskier.iter().map(|row| row.system.as_str()));
            advice.conclusion.push(format!(
                "Do not accept the larger loss of {}: this run shows no saving that is worth it.",
                listed(&names, "or")
            ));
        }
    }

    /// Adds the line and the directives of `row`, and then mentions an experimental backend that would be cheaper.
    fn recommend(&self, advice: &mut Advice, row: &Row, reason: &str) {
        let need = match loss_of(row) {
            Some(0.0) => "To lose nothing".to_owned(),
            _ => format!("If you can lose about {} of writes", loss_text(row)),
        };
        let occasion = if advice.choices.is_empty() {
            " in a power failure"
        } else {
            ""
        };
        // A server that takes snapshots already may have other save rules.
        let is_kept = self.baseline.is(row) && self.loss_of_save_rules().is_none();
        let choice = if matches!(Loss::of(row), Some(Loss::SinceSave(_))) && !is_kept {
            let period = row.scenario.get(PERIOD).ceil();
            format!("use {}, with a save every {period} s", row.system)
        } else {
            self.baseline.choose(row)
        };
        let mut text = format!("{need}{occasion}, {choice}.{reason}");

        let rivals = self.losing(|loss| Some(loss) == loss_of(row)).into_iter();
        let mut experimental = rivals.filter(|rival| self.is_experimental(rival));
        if self.is_experimental(row) {
            text += " It is experimental.";
        } else if let Some((rival, cost)) =
            experimental.find_map(|rival| Some((rival, benefit(rival, row)?)))
        {
            let (name, heading, value) = (&rival.system, cost.heading, cost.text(rival));
            text += &format!(" {name} lowers the {heading} to {value}, but is experimental.");
        }
        advice.recommend(&row.system, text, directives(self.section, row));
    }

    /// The backends whose loss in seconds `suits`.
    fn losing(&self, suits: impl Fn(f64) -> bool) -> Vec<&'a Row> {
        Vec::from_iter(
            self.rows
                .iter()
                .filter(|row| loss_of(row).is_some_and(&suits)),
        )
    }

    /// The baseline or else `hybrid`, which is the default format, unless another supported backend is notably cheaper.
    fn cheapest(&self, mut rows: Vec<&'a Row>) -> Option<&'a Row> {
        rows.sort_by_key(|row| {
            let is_hybrid = backend_of(&row.settings).starts_with("hybrid");
            (
                !self.baseline.is(row),
                self.is_experimental(row),
                !is_hybrid,
            )
        });
        rows.into_iter().reduce(|best, row| {
            if !self.is_experimental(row) && best_lead(row, best).is_some() {
                row
            } else {
                best
            }
        })
    }

    fn is_experimental(&self, row: &Row) -> bool {
        let lines = directives(self.section, row);
        lines
            .iter()
            .any(|line| EXPERIMENTAL.contains(&line.as_str()))
    }
}

/// Says which savings count.
fn rule(rows: &[Row], baseline: &Baseline<'_>) -> String {
    let least = measured_costs(rows)
        .into_iter()
        .map(|cost| format!("{} {}", cost.negligible, cost.unit));
    let least = Vec::from_iter(least);
    let least = listed(&Vec::from_iter(least.iter().map(String::as_str)), "or");
    baseline.rule(&format!(
        "of a cost, and at least {least}. A larger loss must save a third"
    ))
}

fn measured_costs(rows: &[Row]) -> Vec<&'static Cost> {
    let is_measured = |cost: &&Cost| rows.iter().any(|row| cost.of(row).is_some());
    COSTS.iter().filter(is_measured).collect()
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
        lines.push(format!("save {} 1", row.scenario.get(PERIOD).ceil()));
    }

    for (name, default) in RESETS {
        let recorded = section.recorded_directives.get(name);
        let is_set = lines.iter().any(|line| line.starts_with(name));
        if recorded.is_some_and(|value| value != default) && !is_set {
            lines.push(format!("{name} {default}"));
        }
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
    if let Some(replayed) = replay::caption(section) {
        return replayed.to_owned();
    }
    let scenario = &row.scenario;
    let requests = match scenario.get(WORKLOAD) {
        _ if has_only_sets(scenario) => "writes per second, of".to_owned(),
        workload => format!("requests per second of {workload}, with values of"),
    };
    let [rate, bytes, keys] = [WRITE_RATE.untyped(), BYTES.untyped(), KEYS.untyped()]
        .map(|param| scenario.in_words(param));
    let mut text =
        format!("Clients sent {rate} {requests} {bytes} bytes each, to a server with {keys} keys.");
    if section.rows.iter().any(Row::is_saturated) {
        text += " A saturated backend did not keep up with that rate, so its costs are unknown.";
    }
    text
}

fn table(rows: &[Row], baseline: &Baseline<'_>) -> Table {
    let costs = measured_costs(rows);
    let mut header = vec!["", "can lose"];
    header.extend(costs.iter().map(|cost| cost.heading));

    let mut table = Table::new(&header);
    for row in rows {
        let mut cells = vec![baseline.marked(&name_cell(row)), loss_text(row)];
        cells.extend(costs.iter().map(|cost| cost.text(row)));
        table.row(cells);
    }
    table
}

fn explanation(rows: &[Row]) -> Vec<String> {
    let first = &rows[0];
    let has = |prefix| {
        rows.iter()
            .any(|row| backend_of(&row.settings).starts_with(prefix))
    };
    let mut backends = Vec::new();
    if has("rdb") {
        backends.push(format!(
            "rdb writes a snapshot of all data every {} s.",
            first.scenario.text(PERIOD)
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
        "\"Can lose\" is the worst case on this disk, checked with an emulated power failure. The latency is a median.".to_owned();
    if rows.iter().any(|row| row.series(RESTART).is_some()) {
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
    let sample = rows[0].scenario.get(SAMPLE).as_secs_f64();
    let cycles = if sample.fract() == 0.0 {
        "with whole cycles of syncs"
    } else {
        "which can miss a sync"
    };
    let mut text = format!(
        " CPU time and disk writes are scaled from {sample} s of traffic, {cycles}, and include the snapshots"
    );

    text += &match rows.iter().find_map(|row| row.get(REWRITE_INTERVAL)) {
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
        text += " Those lack the keys that were not recorded.";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::persistence::power_failure::{KEPT, LOST, LOST_MS};
    use crate::record::row::{SATURATED_ROUNDS, row};
    use crate::report::screen::testing::{
        advice_in_any_order, disturbed, drifting, recorded, text_in, text_of,
    };

    /// A backend on a drifting machine, whose latency has this relative `noise`.
    fn backend(name: &str, loss: Loss, p50: f64, noise: f64, written: f64) -> Row {
        let latencies = drifting(8, p50, noise);
        let mut row = row("period=60 sample=1", name, P50, &latencies);
        row.settings = crate::parameters::scenario(&format!("{NAME}={name}"));
        for _ in latencies {
            row.put(WRITTEN, written);
        }

        let lost_ms = 1e3 * loss.seconds().unwrap();
        row.put(LOST, lost_ms);
        row.put(LOST_MS, lost_ms);
        row.put(KEPT, f64::from(matches!(loss, Loss::SinceSync(_))));
        row
    }

    #[test]
    fn a_change_or_a_larger_loss_needs_a_certain_benefit_without_a_drawback() {
        let (second, minute) = (Loss::SinceSync(0.9), Loss::SinceSave(60.0));
        let safe = "To lose nothing in a power failure, use hybrid.";
        let usual = "If you can lose about 1 s of writes in a power failure, use other. To lose nothing, use hybrid.";
        let refusal = format!(
            "{safe} Do not accept the larger loss of other: this run shows no saving that is worth it."
        );
        #[rustfmt::skip]
        let cases = [
            (second, 10.0, 0.0, 50.0, &*format!("{usual} That raises the write latency from 45 us to 450 us.")),
            (second, 60.0, 0.9, 50.0, usual),
            (minute, 100.0, 0.0, 5.0, &format!("{safe} If you can lose about 60 s of writes, use other, with a save every 60 s. \
                That lowers the disk writes from 90 MB/min to 5.0 MB/min.")),
            (minute, 10.0, 0.0, 500.0, &refusal),
            (minute, 90.0, 0.0, 50.0, &refusal),
            (Loss::Nothing, 85.0, 0.3, 50.0, safe),
            (Loss::Nothing, 93.0, 0.0, 50.0, safe),
            (Loss::Nothing, 80.0, 0.0, 50.0, "To lose nothing in a power failure, use other."),
        ];
        for (loss, p50, noise, written, expected) in cases {
            let rows = [
                backend("other", loss, p50, noise, written),
                backend("hybrid", Loss::Nothing, 100.0, 0.0, 90.0),
            ];
            let text = text_of(screen, &rows);
            assert_eq!(text.split(" #").next(), Some(expected));
        }
    }

    #[test]
    fn a_backend_that_mostly_misses_the_rate_has_no_costs_and_is_not_recommended() {
        let text = |saturated_rounds| {
            let mut rows = [
                backend("hybrid-always", Loss::Nothing, 500.0, 0.0, 50.0),
                backend("hybrid-everysec", Loss::SinceSync(0.9), 50.0, 0.0, 50.0),
                backend("hybrid-no", Loss::SinceSync(30.0), 50.0, 0.0, 50.0),
            ];
            rows[0].put(SATURATED_ROUNDS, saturated_rounds);
            text_of(screen, &rows)
        };
        assert!(text(3.0).contains("use hybrid-always"));
        let text = text(4.0);
        assert!(
            !text.contains("use hybrid-always") && text.contains("always (saturated) nothing - -"),
            "{text}"
        );
    }

    #[test]
    fn a_few_megabytes_are_not_worth_a_minute_of_writes() {
        let rows = [
            backend("rdb", Loss::SinceSave(60.0), 50.0, 0.0, 0.1),
            backend("hybrid-everysec", Loss::SinceSync(0.9), 50.0, 0.0, 30.0),
        ];
        let text = text_of(screen, &rows);
        assert!(
            text.contains("Do not accept") && text.contains("hybrid-everysec (default)"),
            "{text}"
        );
    }

    #[test]
    fn the_present_setup_stays_among_equals_and_a_disturbed_run_has_no_verdict() {
        let rows = |p50| {
            [("aof-everysec", p50), ("hybrid-everysec", 100.0)]
                .map(|(name, p50)| backend(name, Loss::SinceSync(0.9), p50, 0.0, 50.0))
        };
        let section = recorded(&[
            ("appendonly", "yes"),
            ("appendfsync", "everysec"),
            ("aof-use-rdb-preamble", "no"),
        ]);
        let text = text_in(section, screen, &rows(105.0));
        for part in [
            "keep aof-everysec, your present setup",
            "aof-everysec (present)",
        ] {
            assert!(text.contains(part), "{text}");
        }

        assert!(text_of(screen, &rows(50.0)).contains("use aof-everysec"));
        assert!(
            text_in(disturbed(), screen, &rows(50.0))
                .starts_with("No verdict, because other programs")
        );
    }

    #[test]
    fn a_present_setup_does_not_get_the_guarantee_of_a_similar_row() {
        let rows = [
            backend("rdb", Loss::SinceSave(60.0), 10.0, 0.0, 1.0),
            backend("hybrid-always", Loss::Nothing, 100.0, 0.0, 50.0),
        ];
        let text = |directives| text_in(recorded(directives), screen, &rows);

        let rarely = text(&[("appendonly", "no"), ("save", "900 1 60 10000")]);
        assert!(rarely.contains("rules can lose up to 900 s"), "{rarely}");
        let often = text(&[("appendonly", "no"), ("save", "60 1")]);
        assert!(
            often.contains("keep rdb") && !often.contains("rules can lose"),
            "{often}"
        );

        let unsynced = text(&[
            ("appendonly", "yes"),
            ("appendfsync", "always"),
            (NO_SYNC_ON_REWRITE, "yes"),
        ]);
        for part in ["use hybrid-always", "no-appendfsync-on-rewrite no"] {
            assert!(unsynced.contains(part), "{unsynced}");
        }
    }

    #[test]
    fn a_server_without_persistence_may_stay_so() {
        let rows = [("none", 50.0), ("hybrid", 100.0)]
            .map(|(name, p50)| backend(name, Loss::Nothing, p50, 0.0, 50.0));
        let text = text_in(
            recorded(&[("appendonly", "no"), ("save", "")]),
            screen,
            &rows,
        );
        assert!(
            text.contains("may lose all data, keep none, your present setup"),
            "{text}"
        );
    }

    #[test]
    fn an_experimental_backend_comes_second() {
        let mut section = Section::default();
        let disk = ("disk".to_owned(), "direct".to_owned());
        section.settings.add("direct".to_owned(), [disk].into());
        let rows = [("direct", 40.0), ("hybrid", 100.0)]
            .map(|(name, p50)| backend(name, Loss::Nothing, p50, 0.0, 50.0));

        let text = text_in(section, screen, &rows);
        let expected =
            "use hybrid. direct lowers the write latency to 180 us, but is experimental. # hybrid";
        assert!(text.contains(expected), "{text}");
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
        section
            .rows
            .push(backend("hybrid", Loss::Nothing, 100.0, 0.0, 50.0));
        let directives = screen(&section).unwrap().advice.directives;
        assert_eq!(directives[1], "backend-parameters mine.window=200");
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
            !text.contains("# rdb") && text.contains("no verdict on snapshots"),
            "{text}"
        );
    }

    #[test]
    fn a_directory_in_memory_or_an_unfaithful_replay_gives_no_verdict() {
        let mut rows = ["a", "b"].map(|name| backend(name, Loss::Nothing, 1.0, 0.0, 1.0));
        for row in &mut rows {
            row.put(SAVE_MB, 0.0);
        }
        assert_eq!(obstacle(&rows).unwrap(), NO_DISK);

        rows[0].invalidate("the replay is not faithful");
        assert_eq!(
            obstacle(&rows).unwrap(),
            "No verdict: the replay is not faithful."
        );
    }

    #[test]
    fn no_order_of_equal_backends_changes_the_advice() {
        let names = ["aof hz=10", "hybrid hz=1", "hybrid hz=10", "other hz=10"];
        let rows = names.map(|name| backend(name, Loss::Nothing, 100.0, 0.0, 50.0));
        assert!(advice_in_any_order(screen, &rows).contains("use hybrid hz=10."));
        assert!(
            advice_in_any_order(screen, &rows[..2]).contains("the default has no valid result")
        );
    }
}
