//! The tables of `policy`.

use super::chart::plain;
use super::{Table, number, optional};
use crate::measure::stats::Stats;
use crate::scenario::policy::check::HitCheck;
use crate::scenario::policy::{Cell, PolicyRounds, Record, TraceRecord};

/// The policies at 0 % and 100 % of the column `gap %`.
const LOW: &str = "fifo";
const HIGH: &str = "belady";
/// The policy without metadata. The column `+ns` shows the additional CPU time compared with it.
const NO_METADATA: &str = "random";

/// The tables of one trace, one for each size.
pub(crate) fn table(trace: &TraceRecord) -> String {
    let tables = trace.cells.iter().map(|cell| {
        let (headline, rows) = (size_of(cell, trace), rows(cell, trace));
        format!("\n{}, {headline}{}", trace.trace, rows.print())
    });
    format!(
        "\n{}{}",
        about(trace),
        tables.collect::<Vec<_>>().join("\n")
    )
}

fn about(trace: &TraceRecord) -> String {
    let mut text = format!(
        "{}: {} requests for {} keys",
        trace.trace, trace.requests, trace.keys
    );
    if trace.has_sizes {
        text.push_str(&format!(
            " of {} bytes together; {HIGH} is a good bound, not the optimum",
            trace.footprint
        ));
    }
    text
}

fn size_of(cell: &Cell, trace: &TraceRecord) -> String {
    let unit = if trace.has_sizes { "bytes" } else { "objects" };
    format!("{}% = {} {unit}", percent_of(cell), cell.capacity)
}

fn percent_of(cell: &Cell) -> String {
    plain(f64::from(cell.millionths) / 1e4)
}

fn rows(cell: &Cell, trace: &TraceRecord) -> Table {
    let mut table = Table::new(&[
        "", "hit %", "+-", "bytes %", "gap %", "B/key", "peak", "CPU ns", "+ns", "p99.9", "steps",
        "",
    ]);
    let cpu = |entry: &PolicyRounds| {
        let per_request = entry.cost(|_, cost| cost.run_ns as f64 / trace.requests.max(1) as f64);
        per_request.map(|value| value.median)
    };
    let bare = cell.entry(NO_METADATA).and_then(cpu);
    for entry in &cell.entries {
        let hits = entry.hit_ratio(trace.requests);
        let steps = |of: fn(&crate::scenario::policy::replay::Cost) -> u64| {
            entry
                .cost(|_, cost| of(cost) as f64)
                .map(|value| value.high)
        };
        let own = cpu(entry);
        table.row(vec![
            entry.policy.to_owned(),
            percent(hits.median),
            percent(hits.high - hits.low),
            percent(entry.byte_hit_ratio(trace.bytes_asked).median),
            or_dash(gap(cell, trace, hits.median), |share| {
                format!("{:.1}", share * 100.0)
            }),
            or_dash(entry.bytes_per_key(|cost| cost.bytes), number),
            or_dash(entry.bytes_per_key(|cost| cost.bytes_peak), number),
            or_dash(own, |nanos| format!("{nanos:.0}")),
            or_dash(own.zip(bare), |(own, bare)| format!("{:.0}", own - bare)),
            or_dash(steps(|cost| cost.steps_p999), plain),
            or_dash(steps(|cost| cost.steps_max), plain),
            String::new(),
        ]);
    }
    table
}

/// Formats a ratio as a percentage.
fn percent(ratio: f64) -> String {
    format!("{:.2}", ratio * 100.0)
}

fn or_dash<T>(value: Option<T>, text: impl Fn(T) -> String) -> String {
    value.map_or("-".to_owned(), text)
}

/// How far the hit ratio is from FIFO's (0) to Belady's (1); `None` if those are equal.
fn gap(cell: &Cell, trace: &TraceRecord, hits: f64) -> Option<f64> {
    let end = |name| Some(cell.entry(name)?.hit_ratio(trace.requests).median);
    let (low, high) = (end(LOW)?, end(HIGH)?);
    (high > low).then(|| (hits - low) / (high - low))
}

/// The mean and the smallest value over all cells, and the cell with the smallest.
struct MeanAndWorst {
    mean: f64,
    worst: f64,
    worst_at: String,
}

/// Negates a number, but never returns a negative zero.
fn negated(value: f64) -> f64 {
    0.0 - value
}

/// The same as [`gap`] over all cells: the sum of the gains over FIFO, divided by the sum of
/// Belady's gains.
fn pooled_gap(record: &Record, policy: &str) -> Option<f64> {
    let (mut gone, mut way) = (0.0, 0.0);
    for trace in &record.traces {
        for cell in &trace.cells {
            let hits = |name| Some(cell.entry(name)?.hit_ratio(trace.requests).median);
            let low = hits(LOW)?;
            gone += hits(policy)? - low;
            way += hits(HIGH)? - low;
        }
    }
    (way > 0.0).then(|| gone / way)
}

impl MeanAndWorst {
    fn of(record: &Record, value: impl Fn(&Cell, &TraceRecord) -> Option<f64>) -> Option<Self> {
        let cells = record.traces.iter().flat_map(|trace| {
            let cells = trace.cells.iter();
            cells.map(move |cell| (cell, trace))
        });
        let values: Vec<(f64, String)> = cells
            .filter_map(|(cell, trace)| {
                let at = format!("{} {}%", trace.trace, percent_of(cell));
                Some((value(cell, trace)?, at))
            })
            .collect();
        let (worst, worst_at) = values.iter().min_by(|a, b| a.0.total_cmp(&b.0))?.clone();
        let sum: f64 = values.iter().map(|(value, _)| value).sum();
        Some(Self {
            mean: sum / values.len() as f64,
            worst,
            worst_at,
        })
    }
}

/// The table that summarises all traces and sizes.
pub(crate) fn summary_table(record: &Record) -> String {
    if record.traces.iter().all(|trace| trace.cells.is_empty()) {
        return String::new();
    }
    let note = "all traces and sizes: percentage points below Belady's hit rate, mean and worst; gap \
                from FIFO (0) to Belady (100), pooled and worst";
    format!("\n{note}{}", summary(record).print())
}

fn summary(record: &Record) -> Table {
    let mut table = Table::new(&[
        "", "under", "worst", "gap %", "worst", "+-", "B/key", "CPU ns", "steps", "worst at",
    ]);
    let first = record.traces.iter().flat_map(|trace| &trace.cells).next();
    for policy in first
        .iter()
        .flat_map(|cell| &cell.entries)
        .map(|entry| entry.policy)
    {
        let hits = |cell: &Cell, trace: &TraceRecord| -> Option<Stats> {
            Some(cell.entry(policy)?.hit_ratio(trace.requests))
        };
        let under = MeanAndWorst::of(record, |cell, trace| {
            let best = cell.entry(HIGH)?.hit_ratio(trace.requests).median;
            Some((hits(cell, trace)?.median - best) * 100.0)
        });
        let share = MeanAndWorst::of(record, |cell, trace| {
            gap(cell, trace, hits(cell, trace)?.median)
        });
        // Negate the values, because [`MeanAndWorst`] finds the smallest and the largest is needed.
        let most = |value: &dyn Fn(&PolicyRounds, &TraceRecord) -> Option<f64>| {
            let of = |cell: &Cell, trace: &TraceRecord| Some(-value(cell.entry(policy)?, trace)?);
            MeanAndWorst::of(record, of)
        };
        let spread = MeanAndWorst::of(record, |cell, trace| {
            let hits = hits(cell, trace)?;
            Some((hits.low - hits.high) * 100.0)
        });
        let bytes = most(&|entry, _| entry.bytes_per_key(|cost| cost.bytes));
        let steps = most(&|entry, _| Some(entry.cost(|_, cost| cost.steps_max as f64)?.high));
        let nanos = most(&|entry, trace| {
            let nanos = entry.cost(|_, cost| cost.run_ns as f64 / trace.requests.max(1) as f64);
            Some(nanos?.median)
        });
        table.row(vec![
            policy.to_owned(),
            optional(under.as_ref().map(|under| negated(under.mean))),
            optional(under.as_ref().map(|under| negated(under.worst))),
            or_dash(pooled_gap(record, policy), |share| {
                format!("{:.1}", share * 100.0)
            }),
            or_dash(share.as_ref(), |share| {
                format!("{:.1}", share.worst * 100.0)
            }),
            optional(spread.map(|spread| negated(spread.worst))),
            or_dash(bytes, |bytes| number(negated(bytes.mean))),
            or_dash(nanos, |nanos| format!("{:.0}", negated(nanos.mean))),
            or_dash(steps, |steps| plain(negated(steps.worst))),
            format!(
                " {}",
                or_dash(under.filter(|under| under.worst < 0.0), |under| under
                    .worst_at)
            ),
        ]);
    }
    table
}

/// The table of expected and measured hits.
pub(crate) fn check_table(checks: &[HitCheck]) -> String {
    let mut table = Table::new(&["", "size", "policy", "expected", "found", "difference", ""]);
    for check in checks {
        let verdict = match (check.is_right(), check.within) {
            (false, _) => "WRONG".to_owned(),
            (true, None) => "not compared".to_owned(),
            (true, Some(within)) if within > 0.0 => format!("within {within:.0}"),
            (true, Some(_)) => "exact".to_owned(),
        };
        table.row(vec![
            check.trace.to_owned(),
            check.capacity.to_string(),
            check.policy.to_owned(),
            format!("{:.0}", check.expected),
            check.found.to_string(),
            format!("{:+.0}", check.found as f64 - check.expected),
            verdict,
        ]);
    }
    format!("\nhits{}", table.print())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Head;
    use crate::scenario::policy::replay::{Cost, Outcome, Settings};

    fn entry(policy: &'static str, hits: &[u64]) -> PolicyRounds {
        let is_reference = policy == LOW || policy == HIGH;
        let cost = Cost {
            run_ns: 20_000,
            bytes: 800,
            bytes_peak: 1_600,
            steps_p999: 3,
            steps_max: 40,
        };
        let outcome = |&hits: &u64| Outcome {
            hits,
            hit_bytes: hits * 2,
            evictions: 5,
            residents: 100,
            cost: (!is_reference).then_some(cost),
        };
        PolicyRounds {
            policy,
            is_reference,
            mark_bytes: 2 * u32::from(!is_reference),
            rounds: hits.iter().map(outcome).collect(),
        }
    }

    fn record() -> Record {
        let cell = |millionths, own: &[u64]| Cell {
            millionths,
            capacity: 10,
            entries: vec![entry("lru", own), entry(LOW, &[200]), entry(HIGH, &[600])],
        };
        Record {
            head: Head::default(),
            attribution: "theirs",
            settings: Settings {
                rate: 10_000,
                samples: 5,
                log_factor: 10,
                decay_minutes: 1,
            },
            traces: vec![TraceRecord {
                trace: "t".to_owned(),
                requests: 1_000,
                keys: 500,
                footprint: 1_000,
                bytes_asked: 4_000,
                has_sizes: true,
                cells: vec![cell(1_000, &[300, 310, 290]), cell(100_000, &[500])],
            }],
        }
    }

    fn cells(text: &str, policy: &str) -> Vec<String> {
        let row = text.lines().find(|line| line.starts_with(policy)).unwrap();
        row.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn rows_have_hit_ratios_and_the_gap() {
        let text = table(&record().traces[0]);
        let own = cells(&text, "lru");
        let expected = [
            "30.00", "2.00", "15.00", "25.0", "10.0", "18.0", "20", "-", "3", "40",
        ];
        assert_eq!(own[1..], expected, "{text}");
        assert_eq!(
            cells(&text, HIGH)[4..],
            ["100.0", "-", "-", "-", "-", "-", "-"]
        );
    }

    #[test]
    fn summary_has_mean_and_worst_values() {
        let text = summary_table(&record());
        let own = cells(&text, "lru");
        let expected = [
            "20.00", "30.00", "50.0", "25.0", "2.00", "10.0", "20", "40", "t", "0.1%",
        ];
        assert_eq!(own[1..], expected, "{text}");
    }

    #[test]
    fn gap_is_empty_if_fifo_and_belady_are_equal() {
        let mut record = record();
        for cell in &mut record.traces[0].cells {
            cell.entries[1].rounds[0].hits = 600;
        }
        assert_eq!(cells(&table(&record.traces[0]), "lru")[4], "-");
    }

    #[test]
    fn wrong_counts_are_marked() {
        let check = |found, within| HitCheck {
            trace: "t",
            capacity: 7,
            policy: "p",
            expected: 100.0,
            found,
            within,
        };
        let text = check_table(&[check(99, Some(0.0)), check(99, Some(3.0)), check(9, None)]);
        assert_eq!(cells(&text, "t ")[5..], ["-1", "WRONG"], "{text}");
        assert!(text.contains("within 3") && text.contains("not compared"));
    }
}
