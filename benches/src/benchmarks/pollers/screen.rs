//! The screen of `pollers`: which poller to use, and which counter says why.

use dovetail_backends::poller::{AUTO, STANDARD};

use super::loads::{LOAD, LOADS, Preset};
use super::{P50, PER_WAKEUP, SYSCALLS};
use crate::experiment::metrics::{CPU, P99};
use crate::experiment::parameters::{CORES, SAMPLE, SECONDS};
use crate::experiment::replay::{self, RECORDED_REQUESTS};
use crate::measure::{Ratio, Verdict};
use crate::null::THREADS;
use crate::parameters::Scenario;
use crate::plugins;
use crate::record::{Metric, Row, Section, distinct};
use crate::report::Table;
use crate::report::bars::Group;
use crate::report::blocks::common_parameters;
use crate::report::screen::baseline::{Baseline, in_fixed_order, saves_enough};
use crate::report::screen::ranking::{Intervals, Ranking, TOO_FEW_ROUNDS, bars, cost_ratio};
use crate::report::screen::{
    Advice, Screen, directives_of, figure, listed, name_cell, other_settings, rounded,
    with_short_names, with_unit,
};
use crate::server::Kind;

/// Two counters count as different from this factor on.
const NOTABLE: f64 = 1.2;

/// The large chart has this many loads.
const CHARTED_LOADS: usize = 2;

/// The poller that `auto` takes wherever the system allows it. Its own name would keep a server from starting elsewhere.
const PREFERRED: &str = "io_uring";

const POLLER: &str = "poller";

const THREAD_PER_CONNECTION: &str = "thread per connection";
const ABOUT_POLLERS: &str =
    "A poller is how the server's one thread finds out which connections have a request.";
const ABOUT_THREADS: &str = "A thread per connection needs no poller. It only answers here and runs no commands, so a real \
    server of that kind would cost more.";

/// The rows of one load.
struct Results {
    name: String,
    /// `None` for a recording.
    load: Option<&'static Preset>,
    /// The parameters that the user has added to it.
    overrides: Scenario,
    rows: Vec<Row>,
}

pub(super) fn screen(section: &Section) -> Option<Screen> {
    let mut rows = with_short_names(section, POLLER);
    for row in &mut rows {
        if row.kind == Kind::Null(THREADS.to_owned()) {
            THREAD_PER_CONNECTION.clone_into(&mut row.system);
        }
    }
    let loads = by_load(section, &rows);
    let all_systems = distinct(rows.iter().map(|row| row.system.as_str()));
    let pollers = rows.iter().filter(|row| !row.kind.is_null());
    let pollers = distinct(pollers.map(|row| row.system.as_str()));

    let flaw = rows.iter().find_map(Row::flaw);
    let baseline = baseline(section, &rows);
    let ordered = by_load(section, &in_fixed_order(section, &rows, POLLER));
    let mut advice = baseline.checked(advice(section, &ordered, &baseline), &rows);
    if let Some(flaw) = flaw
        && (advice.choices.is_empty() || replay::caption(section).is_some())
    {
        advice = Advice::without_verdict(format!("No verdict, because {flaw}."));
    }

    let (caption, table, mut explanation) = match &loads[..] {
        [] => return None,
        [only] => (only.caption(section), only.table(&baseline), only.legend()),
        _ => (
            format!("{ABOUT_POLLERS} Lower figures are better."),
            summary(&loads, &all_systems, &baseline),
            Vec::new(),
        ),
    };
    explanation.extend(reasons(&loads, &pollers));
    if all_systems.contains(&THREAD_PER_CONNECTION) {
        explanation.push(ABOUT_THREADS.to_owned());
    }
    explanation.push(baseline.rule("under some load, and is not that much worse under another"));

    let reference = &advice.reference(&rows)?.system;
    Some(Screen {
        intervals: Some(intervals(&loads, &all_systems, reference)),
        chart: loads
            .iter()
            .take(CHARTED_LOADS)
            .map(|results| results.bars(&advice))
            .collect(),
        advice,
        caption,
        course: "the first load",
        table,
        explanation,
        rows,
    })
}

fn by_load(section: &Section, rows: &[Row]) -> Vec<Results> {
    let common = common_parameters(section);
    let is_recording = replay::caption(section).is_some();
    let of_scenario = |scenario: &Scenario| {
        let load = Preset::of(scenario);
        let of_run = [SECONDS.name, SAMPLE.name, CORES.name];
        let overrides = scenario.only(|param| param != LOAD.name && !of_run.contains(&param));
        let varied = scenario.only(|param| param != LOAD.name && common.given(param).is_none());

        // The title of a load names its defaults.
        let (title, details) = match load {
            _ if is_recording => ("the recording", varied),
            Some(load) if overrides.0.is_empty() => (load.title, varied),
            _ => (load.map_or("", |load| load.name), overrides.clone()),
        };
        let name = format!("{title}, {}", details.short_name());
        Results {
            name: name.trim_matches([',', ' ']).to_owned(),
            load: load.or((!is_recording).then_some(&LOADS[0])),
            overrides,
            rows: rows
                .iter()
                .filter(|row| row.scenario == *scenario)
                .cloned()
                .collect(),
        }
    };
    distinct(rows.iter().map(|row| &row.scenario))
        .into_iter()
        .map(of_scenario)
        .collect()
}

/// The poller of the recorded server if that names one, or else the one that `auto` takes.
fn baseline<'a>(section: &'a Section, rows: &[Row]) -> Baseline<'a> {
    let recorded = section
        .recorded_directives
        .get(POLLER)
        .filter(|name| *name != AUTO);
    Baseline::new(
        section,
        rows,
        POLLER,
        recorded.cloned(),
        &[default_poller(section)],
    )
}

/// The poller that `auto` has taken on the machine of the run.
fn default_poller(section: &Section) -> &str {
    match section.default_poller.as_str() {
        "" if section.rows.iter().any(|row| has_poller(row, PREFERRED)) => PREFERRED,
        "" => plugins::default_poller(),
        name => name,
    }
}

/// Keeps the baseline, unless another poller is notably better under some load and notably worse under none.
fn advice(section: &Section, loads: &[Results], baseline: &Baseline<'_>) -> Advice {
    // A poller that has failed under some load cannot be recommended.
    let is_complete = |row: &&Row| {
        let has_ratio = |results: &Results| results.ratio(&row.system, &row.system).is_some();
        !row.kind.is_null() && loads.iter().all(has_ratio)
    };
    let rows = loads.iter().take(1).flat_map(|results| &results.rows);
    let mut rows = Vec::from_iter(rows.filter(is_complete));
    if rows.len() < 2 {
        return Advice::without_verdict(TOO_FEW_ROUNDS);
    }
    rows.sort_by_key(|row| (scans(row), !baseline.is(row)));
    let Some(first) = rows.iter().copied().find(|row| baseline.is_reference(row)) else {
        return baseline.unmeasured();
    };

    // A poller that scans may win a small test, and then slows down as the application grows.
    let beats = |row: &Row, other: &Row| {
        lead(loads, row, other).is_some() && lead(loads, other, row).is_none()
    };
    let rivals = rows.iter().filter(|row| !scans(row) && beats(row, first));
    let best = rivals.fold(first, |best, row| if beats(row, best) { row } else { best });

    let mut text = if has_poller(best, default_poller(section)) {
        let fallback = if has_poller(best, PREFERRED) {
            format!(" here, and {STANDARD} where {PREFERRED} is denied, as in most containers")
        } else {
            " here".to_owned()
        };
        let is_default = baseline.is(best)
            && section
                .recorded_directives
                .get("poller")
                .is_none_or(|name| name == AUTO);
        let choice = if is_default {
            "Keep the default, `poller auto`"
        } else {
            "Use `poller auto`"
        };
        let others = other_settings(section, best, POLLER);
        let with = if others.is_empty() { "" } else { " with " };
        format!(
            "{choice}. It takes {}{with}{others}{fallback}.",
            default_poller(section)
        )
    } else {
        format!("{}.", crate::report::capital(&baseline.choose(best)))
    };
    if let Some((results, ratio)) = lead(loads, best, first) {
        let percent = rounded(100.0 * (1.0 - ratio));
        text += &format!(
            " It did {percent} % better than {} ({}).",
            first.system, results.name
        );
    }

    let mut advice = Advice::default();
    advice.recommend(&best.system, text, directives(section, best));
    advice
        .conclusion
        .extend(warning_about_scans(loads, &rows, best));
    advice
}

/// The load under which `row` saves the most compared with `other`, with their ratio. `None` unless that is worth a change.
fn lead<'a>(loads: &'a [Results], row: &Row, other: &Row) -> Option<(&'a Results, f64)> {
    let leads = loads.iter().filter_map(|results| {
        let (row, other) = (results.row(&row.system)?, results.row(&other.system)?);
        let ratio = cost_ratio(row, other, results.judged_by())?;
        saves_enough(row, other, results.judged_by()).then_some((results, ratio.estimate))
    });
    leads.min_by(|(_, one), (_, other)| one.total_cmp(other))
}

/// The lesson of this benchmark, with the largest loss of a poller that scans, if the run has shown one.
fn warning_about_scans(loads: &[Results], rows: &[&Row], best: &Row) -> Option<String> {
    let scanning = Vec::from_iter(rows.iter().filter(|row| scans(row) && !scans(best)));
    scanning.first()?;
    let mut text = "Avoid poll and select with many connections: the kernel checks all of them each time that the server waits."
        .to_owned();

    let losses = scanning
        .iter()
        .filter_map(|row| Some((row, lead(loads, best, row)?)));
    if let Some((row, (results, ratio))) =
        losses.min_by(|(_, (_, one)), (_, (_, other))| one.total_cmp(other))
    {
        let (name, times) = (&row.system, rounded(ratio.recip()));
        let cost = heading(results.judged_by());
        text += &format!(
            " With {name}, the {cost} was {times} times as high ({}).",
            results.name
        );
    }
    Some(text)
}

fn has_poller(row: &Row, name: &str) -> bool {
    matches!(&row.kind, Kind::Dovetail(poller) if poller == name)
}

fn directives(section: &Section, row: &Row) -> Vec<String> {
    let mut lines = directives_of(section, row, &["poller"]);
    if has_poller(row, default_poller(section)) {
        lines.retain(|line| !line.starts_with("poller "));
        lines.insert(0, format!("poller {AUTO}"));
    }
    lines
}

/// A line for each load, and a column for each system. The loads of each deciding metric have a heading.
fn summary(loads: &[Results], systems: &[&str], baseline: &Baseline<'_>) -> Table {
    let mut table = Table { rows: Vec::new() };
    for metric in distinct(loads.iter().map(Results::judged_by)) {
        if !table.rows.is_empty() {
            table.row(Vec::new());
        }
        let names = systems.iter().map(|system| baseline.marked(system));
        table.row(
            [heading(metric).to_owned()]
                .into_iter()
                .chain(names)
                .collect(),
        );

        for results in loads.iter().filter(|results| results.judged_by() == metric) {
            let cell = |system: &&str| match results.row(system) {
                Some(row) if let Some(mark) = row.mark() => mark.to_owned(),
                row => with_unit(row.and_then(|row| row.get(metric)), "us"),
            };
            table.row(
                [results.name.clone()]
                    .into_iter()
                    .chain(systems.iter().map(cell))
                    .collect(),
            );
        }
    }
    table
}

fn heading(metric: Metric) -> &'static str {
    match metric {
        P99 => "wait of the slowest 1 % of reads",
        _ => "server CPU time per request",
    }
}

fn intervals(loads: &[Results], systems: &[&str], reference: &str) -> Intervals {
    let mut header = vec![""];
    header.extend(systems.iter().filter(|system| **system != reference));

    let mut intervals = Intervals::new(reference, &header);
    for results in loads {
        let cells = header[1..]
            .iter()
            .map(|system| Intervals::cell(results.ratio(system, reference)));
        intervals
            .table
            .row([results.name.clone()].into_iter().chain(cells).collect());
    }
    intervals
}

/// A sentence for each reason, with all systems to which it applies.
fn reasons(loads: &[Results], systems: &[&str]) -> Vec<String> {
    let reason_of = |system: &&str| reason_for_largest_loss(loads, system);
    let sentence = |reason: String| {
        let mut names = systems.to_vec();
        names.retain(|system| reason_of(system).as_ref() == Some(&reason));
        format!("With {}, {reason}.", listed(&names, "and"))
    };
    distinct(systems.iter().filter_map(reason_of))
        .into_iter()
        .map(sentence)
        .collect()
}

fn reason_for_largest_loss(loads: &[Results], system: &str) -> Option<String> {
    let losses = loads.iter().filter_map(|results| {
        let ratio = results.ranking()?.ratio_of(system)?;
        (ratio.verdict() == Verdict::Behind).then_some((results, ratio.low))
    });
    let (results, _) = losses.max_by(|(_, one), (_, other)| one.total_cmp(other))?;

    let reason = results.reason(system)?;
    Some(match loads {
        [_] => reason,
        _ => format!("{reason} ({})", results.name),
    })
}

impl Results {
    fn judged_by(&self) -> Metric {
        self.load.map_or(CPU, |load| load.judged_by)
    }

    fn row(&self, system: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.system == system)
    }

    fn ratio(&self, system: &str, reference: &str) -> Option<Ratio> {
        cost_ratio(self.row(system)?, self.row(reference)?, self.judged_by())
    }

    fn ranking(&self) -> Option<Ranking<'_>> {
        Ranking::by(&self.rows, self.judged_by())
    }

    fn caption(&self, section: &Section) -> String {
        let load = match self.load {
            Some(load) if self.overrides.0.is_empty() => format!("In this load, {}.", load.text),
            Some(load) => format!(
                "By default, {}. This run has {}.",
                load.text, self.overrides
            ),
            None => replay::caption(section).unwrap_or_default().to_owned(),
        };
        format!("{ABOUT_POLLERS} {load}")
    }

    /// A line for each system.
    fn table(&self, baseline: &Baseline<'_>) -> Table {
        let share_of_core = |row: &Row| Some(row.get(CPU)? * row.get(RECORDED_REQUESTS)? / 1e4);
        let second = if self.load.is_some() {
            "slowest 1 %"
        } else {
            "share of a core"
        };

        let mut table = Table::new(&[
            "",
            "CPU time per request",
            second,
            "median latency",
            "system calls",
        ]);
        for row in &self.rows {
            table.row(vec![
                baseline.marked(&name_cell(row)),
                with_unit(row.get(CPU), "us"),
                match self.load {
                    Some(_) => with_unit(row.get(P99), "us"),
                    None => with_unit(share_of_core(row), "%"),
                },
                with_unit(row.get(P50), "us"),
                figure(row, SYSCALLS),
            ]);
        }
        table
    }

    fn legend(&self) -> Vec<String> {
        let decides = match self.judged_by() {
            P99 => "The latency of the slowest 1 % of the requests decides.",
            _ => "The server's CPU time decides.",
        };
        vec![format!(
            "{decides} Latency is the time from sending a request to its reply. System calls are the server's, per request."
        )]
    }

    fn bars(&self, advice: &Advice) -> Group {
        let title = format!(
            "{}: {} (us)",
            crate::report::capital(&self.name),
            heading(self.judged_by())
        );
        bars(&title, &self.rows, (self.judged_by(), 1.0), advice)
    }

    /// The counter that is most likely to explain why `system` is behind. It must set it apart from each system that is not behind.
    fn reason(&self, system: &str) -> Option<String> {
        // The conclusion says why a poller that scans is behind.
        let (row, ranking) = (self.row(system).filter(|row| !scans(row))?, self.ranking()?);
        let others = ranking
            .others
            .iter()
            .filter(|(_, ratio)| ratio.verdict() != Verdict::Behind);
        let leaders = Vec::from_iter(others.map(|(row, _)| *row).chain([ranking.best]));

        // Nor does a counter explain the gap if another system has the same count and a smaller gap.
        let is_better = |other: &&Row| {
            let ratio = self.ratio(system, &other.system);
            ratio.is_some_and(|ratio| ratio.verdict() == Verdict::Behind)
        };
        let better = ranking.others.iter().map(|(row, _)| *row).filter(is_better);
        let rivals = Vec::from_iter(better.chain(leaders.iter().copied()));

        let differs = |metric, is_notable: fn(f64, f64) -> bool| {
            let own = row.get(metric)?;
            let mut values = rivals.iter().map(|rival| rival.get(metric));
            let stands_out = values.all(|value| value.is_some_and(|value| is_notable(own, value)));
            let best = ranking.best;
            let against = format!("against {} with {}", figure(best, metric), best.system);
            stands_out.then(|| (rounded(own), against))
        };
        let is_higher = |own, other| own > NOTABLE * other;
        let is_lower = |own, other| other > NOTABLE * own;

        if self.judged_by() == P99 {
            let (own, best) = differs(PER_WAKEUP, is_higher)?;
            return Some(format!(
                "a client waits behind {own} other requests, {best}"
            ));
        }

        if let Some((own, best)) = differs(SYSCALLS, is_higher) {
            return Some(format!(
                "the server makes {own} system calls per request, {best}"
            ));
        }
        let (own, best) = differs(PER_WAKEUP, is_lower)?;
        Some(format!(
            "the server handles {own} requests per wakeup, {best}"
        ))
    }
}

/// Whether the poller passes all its connections to the kernel at each wait.
fn scans(row: &Row) -> bool {
    has_poller(row, "poll") || has_poller(row, "select")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;
    use crate::report::screen::testing::{
        advice_in_any_order, disturbed, drifting, recorded, text_in,
    };

    /// A load, a poller, its relative CPU time, the noise of that, and its system calls.
    type Measured = (&'static str, &'static str, f64, f64, f64);

    const RING: Measured = ("busy", "io_uring", 1.0, 0.0, 1.0);
    const KEEP: &str = "Keep the default, `poller auto`. It takes io_uring here, and epoll where io_uring is denied";

    /// The screen on one line.
    fn text(section: Section, rounds: u32, measured: &[Measured]) -> String {
        text_in(section, screen, &rows(rounds, measured))
    }

    /// The rows from a machine whose speed drifts.
    fn rows(rounds: u32, measured: &[Measured]) -> Vec<Row> {
        let rows = measured.iter().map(|&(load, poller, cost, noise, calls)| {
            let values = drifting(rounds, cost, noise);
            let mut row = row(
                &format!("load={load}"),
                &format!("poller={poller}"),
                CPU,
                &values,
            );
            row.kind = Kind::Dovetail(row.settings.given(POLLER).unwrap().to_owned());
            row.put(SYSCALLS, calls);
            row.put(PER_WAKEUP, 1.0);
            row
        });
        rows.collect()
    }

    #[test]
    fn conclusion_and_reason_follow_the_figures() {
        let idle = ("idle", "io_uring", 1.0, 0.0, 1.0);
        #[rustfmt::skip]
        let cases: [(&[Measured], _, _); 8] = [
            (&[("busy", "epoll", 1.2, 0.02, 3.0)], KEEP, "3.0 system calls per request, against 1.0"),
            (&[("busy", "epoll", 0.93, 0.0, 3.0)], KEEP, "# io_uring poller auto"),
            (&[("busy", "epoll", 0.85, 0.4, 3.0)], KEEP, "io_uring (default)"),
            (&[("busy", "select", 0.5, 0.0, 3.0)], KEEP, "Avoid poll and select"),
            (&[("busy", "mine", 0.8, 0.0, 1.0)], "Use mine. It did 20 % better than io_uring (50 busy clients).", "# mine"),
            (&[("busy", "mine", 0.8, 0.0, 1.0), idle, ("idle", "mine", 1.25, 0.0, 1.0)], KEEP, "saves 10 %"),
            (&[("busy", "mine", 0.8, 0.0, 1.0), idle], "No verdict", "mine"),
            (&[("busy", "poll", 0.9, 0.0, 3.0), idle, ("idle", "poll", 9.0, 0.0, 3.0)], KEEP,
                "With poll, the server CPU time per request was 9.0 times as high (1 client among 900 idle ones)."),
        ];
        for (others, start, part) in cases {
            let text = text(Section::default(), 10, &[&[RING], others].concat());
            assert!(text.starts_with(start) && text.contains(part), "{text}");
        }
    }

    #[test]
    fn a_disturbed_run_has_no_verdict_and_a_small_gain_keeps_the_present_poller() {
        let busy = text(disturbed(), 10, &[RING, ("busy", "mine", 0.5, 0.0, 1.0)]);
        assert!(
            busy.starts_with("No verdict, because other programs"),
            "{busy}"
        );

        let with_mine = |cost| {
            text(
                recorded(&[("poller", "mine")]),
                10,
                &[RING, ("busy", "mine", cost, 0.0, 1.0)],
            )
        };
        assert!(with_mine(1.03).starts_with("Keep mine, your present setup."));
        assert!(with_mine(1.5).contains("# io_uring poller auto"));
    }

    #[test]
    fn few_rounds_or_one_poller_give_no_verdict() {
        for text in [
            text(
                Section::default(),
                4,
                &[RING, ("busy", "poll", 9.0, 0.0, 3.0)],
            ),
            text(Section::default(), 5, &[RING]),
        ] {
            assert!(text.starts_with(TOO_FEW_ROUNDS), "{text}");
        }
    }

    #[test]
    fn there_is_no_verdict_without_the_default() {
        for names in [["epoll", "poll"], ["io_uring hz=20", "io_uring hz=50"]] {
            let section = Section {
                default_poller: PREFERRED.to_owned(),
                ..Section::default()
            };
            let text = text(
                section,
                10,
                &names.map(|name| ("busy", name, 1.0, 0.0, 1.0)),
            );
            assert!(
                text.starts_with("No verdict, because the default"),
                "{text}"
            );
        }
    }

    #[test]
    fn no_order_of_the_values_changes_the_advice() {
        use rand::SeedableRng as _;
        use rand::seq::IndexedRandom as _;

        let names = [
            "io_uring hz=10",
            "io_uring hz=1",
            "epoll hz=10",
            "epoll hz=1",
            "poll hz=10",
        ];
        for seed in 0..12 {
            let mut rng = rand::rngs::SmallRng::seed_from_u64(seed);
            let costs: &[f64] = if seed == 0 {
                &[1.0]
            } else {
                &[0.8, 0.92, 1.0, 1.0]
            };
            let pairs = ["busy", "idle"]
                .into_iter()
                .flat_map(|load| names.map(|name| (load, name)));
            let measured = Vec::from_iter(
                pairs.map(|(load, name)| (load, name, *costs.choose(&mut rng).unwrap(), 0.0, 1.0)),
            );

            let advice = advice_in_any_order(screen, &rows(8, &measured));
            let keeps_default =
                advice.contains("Keep the default") && advice.contains("# io_uring hz=10");
            assert_ne!(
                keeps_default,
                advice.contains("better than io_uring hz=10"),
                "{advice}"
            );
        }
    }
}
