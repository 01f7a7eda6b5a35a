//! The distributions of latencies: plots against the percentile, and the files that HdrHistogram's tools read.

use std::time::Duration;

use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::IntervalLogWriterBuilder;

use super::chart::{Axis, Chart, HALF, Series, decades, micros};
use super::export::file_name;
use super::look::Subject;
use super::style::{Legend, Style};
use super::title::without_paths;
use crate::record::{Row, distinct};

/// A line ends at the percentile that has this many requests beyond it. Later ones would show chance.
const REQUESTS_BEYOND: f64 = 10.0;

/// The points of a line for each further nine of the percentile.
const POINTS_PER_DECADE: f64 = 20.0;

/// The lines of a `.hgrm` file for each half of the remaining requests, as HdrHistogram's own tools write them.
const TICKS_PER_HALF: u32 = 5;

/// Both kinds of files give their figures in milliseconds, as HdrHistogram's tools expect.
const NANOS_PER_MILLI: f64 = 1e6;

/// A plot for each command in each scenario, with a line for each valid row.
pub(super) fn charts(rows: &[Row], style: &Style) -> Vec<Chart> {
    let systems = distinct(rows.iter().map(Row::system_columns));
    let legend = Legend::new(style, &systems);
    let scenarios = rows.iter().map(|row| &row.scenario);
    let mut charts = Vec::new();
    for scenario in distinct(scenarios.clone()) {
        let own = rows
            .iter()
            .filter(|row| row.scenario == *scenario && row.invalid.is_none());
        let name = without_paths(scenario, scenarios.clone()).short_name();
        for command in distinct(own.clone().flat_map(|row| row.histograms.keys())) {
            let line = |row: &Row| {
                let columns = row.system_columns();
                let words = [
                    legend.label(&columns),
                    row.mark().unwrap_or_default().to_owned(),
                ];
                let name =
                    Vec::from_iter(words.into_iter().filter(|text| !text.is_empty())).join(", ");
                let colour = systems.iter().position(|system| *system == columns)?;
                Some(Series {
                    subject: Subject::of(&columns),
                    is_dotted: row.is_saturated(),
                    ..Series::new(
                        &name,
                        colour,
                        points(&row.histograms.get(command)?.decoded()),
                    )
                })
            };
            let title = distinct([name.as_str(), command]).join(", ");
            let lines = own.clone().filter_map(line).collect();
            charts.extend(chart(title.trim_start_matches(", "), lines));
        }
    }
    charts
}

/// Latencies in microseconds, against 1 / (1 - quantile): 100 stands for the 99th percentile.
fn points(histogram: &Histogram<u64>) -> Vec<(f64, f64)> {
    let last = histogram.len() as f64 / REQUESTS_BEYOND;
    // The minimum would stretch the axis downwards.
    (1..)
        .map(|step| 10_f64.powf(f64::from(step) / POINTS_PER_DECADE))
        .take_while(|&one_in| one_in <= last)
        .map(|one_in| {
            (
                one_in,
                histogram.value_at_quantile(1.0 - one_in.recip()) as f64 / 1e3,
            )
        })
        .collect()
}

/// `None` if no line has enough requests.
fn chart(title: &str, series: Vec<Series>) -> Option<Chart> {
    let points = || series.iter().flat_map(|line| &line.points);
    let range = decades(points().map(|point| point.0))?;
    let powers = std::iter::successors(Some(10.0), |power| Some(power * 10.0));
    let x = Axis {
        marked: [2.0]
            .into_iter()
            .chain(powers.take_while(|&power| power <= range.1))
            .collect(),
        ..Axis::logarithmic("percentile", range, percentile)
    };
    let y = Axis::logarithmic("latency", decades(points().map(|point| point.1))?, micros);
    Some(Chart {
        title: title.to_owned(),
        name: title.to_owned(),
        ..Chart::new((HALF, 240.0), x, y, series)
    })
}

/// The percentile that one in so many requests exceeds.
fn percentile(one_in: f64) -> String {
    (((100.0 - 100.0 / one_in) * 1e9).round() / 1e9).to_string()
}

/// Each histogram of the valid rows, with a name that has only letters, digits and hyphens.
pub(super) fn named(rows: &[Row]) -> impl Iterator<Item = (String, Histogram<u64>)> {
    rows.iter()
        .filter(|row| row.invalid.is_none())
        .flat_map(|row| {
            let scenario =
                without_paths(&row.scenario, rows.iter().map(|row| &row.scenario)).short_name();
            let mark = row.mark().unwrap_or_default();
            row.histograms.iter().map(move |(command, stored)| {
                let name = format!("{scenario} {} {mark} {command}", row.system);
                (file_name(&name), stored.decoded())
            })
        })
}

/// The text of a `.hgrm` file: a table of percentiles.
pub(super) fn distribution(histogram: &Histogram<u64>) -> String {
    let mut text = "       Value     Percentile TotalCount 1/(1-Percentile)\n\n".to_owned();
    let mut total = 0;
    for step in histogram.iter_quantiles(TICKS_PER_HALF) {
        let millis = step.value_iterated_to() as f64 / NANOS_PER_MILLI;
        let quantile = step.quantile_iterated_to();
        total += step.count_since_last_iteration();
        text += &format!("{millis:12.6} {quantile:1.12} {total:10}");
        if quantile < 1.0 {
            text += &format!(" {:14.2}", (1.0 - quantile).recip());
        }
        text.push('\n');
    }

    let [mean, deviation, max] = [histogram.mean(), histogram.stdev(), histogram.max() as f64]
        .map(|nanos| nanos / NANOS_PER_MILLI);
    text + &format!(
        "#[Mean    = {mean:12.6}, StdDeviation   = {deviation:12.6}]\n\
         #[Max     = {max:12.6}, Total count    = {total:12}]\n"
    )
}

/// The text of a `.hlog` file: an interval log with the exact histogram as its only interval.
pub(super) fn log(histogram: &Histogram<u64>) -> String {
    let mut bytes = Vec::new();
    let mut serializer = V2DeflateSerializer::new();
    IntervalLogWriterBuilder::new()
        .add_comment("Latencies in nanoseconds, of all rounds together")
        .with_max_value_divisor(NANOS_PER_MILLI)
        .begin_log_with(&mut bytes, &mut serializer)
        .expect("memory can be written")
        .write_histogram(histogram, Duration::ZERO, Duration::ZERO, None)
        .expect("the histogram was encoded before");
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

    use super::*;
    use crate::measure::Recorder;
    use crate::record::StoredHistogram;
    use crate::record::row::{SATURATED_ROUNDS, row};

    /// A row of two rounds. In each, a GET takes 10 us, and the SETs take from 1 to 5,000 us.
    fn measured(system: &str) -> Row {
        let mut recorder = Recorder::of(["get", "set"]);
        for micros in 1..=5000 {
            recorder.record(0, Duration::from_micros(10), 1);
            recorder.record(1, Duration::from_micros(micros), 1);
        }
        let mut row = row("bytes=100", system, "", &[]);
        row.keep_histograms(&recorder);
        row.add_rounds(row.clone());
        row
    }

    #[test]
    fn each_command_has_a_plot_that_ends_where_few_requests_remain() {
        let mut rows = ["a", "b", "c"].map(measured);
        rows[1].put(SATURATED_ROUNDS, 1.0);
        rows[2].invalidate("errors");
        let [get, set] = &charts(&rows, &Style::default())[..] else {
            panic!("there are not two charts");
        };
        assert_eq!(
            [&get.title, &set.title],
            ["bytes 100, get", "bytes 100, set"]
        );
        let names: Vec<_> = set.series.iter().map(|line| &line.name).collect();
        assert_eq!(names, ["a", "b, saturated"]);

        let points = &set.series[0].points;
        for ((one_in, micros), expected) in
            [(points[19], (10.0, 4500.0)), (points[59], (1000.0, 4995.0))]
        {
            assert!(
                (one_in - expected.0).abs() < 1e-6 && (micros - expected.1).abs() < 5.0,
                "{micros}"
            );
        }
        assert_eq!(points.len(), 60);
        assert!(set.svg().contains(">99.9<"));
    }

    #[test]
    fn files_have_the_requests_of_all_rounds() {
        let (name, histogram) = named(&[measured("a b")]).last().unwrap();
        assert_eq!(name, "bytes-100-a-b-set");

        let table = distribution(&histogram);
        let median = table
            .lines()
            .find(|line| line.contains(" 0.500000000000 "))
            .unwrap();
        let cells: Vec<f64> = median
            .split_whitespace()
            .map(|cell| cell.parse().unwrap())
            .collect();
        assert!(
            (cells[0] - 2.5).abs() < 0.003 && cells[3] == 2.0,
            "{median}"
        );
        assert!(
            table.ends_with("Total count    =        10000]\n"),
            "{table}"
        );

        let log = log(&histogram);
        let Some(Ok(LogEntry::Interval(interval))) =
            IntervalLogIterator::new(log.as_bytes()).last()
        else {
            panic!("{log}");
        };
        let read = StoredHistogram::try_from(interval.encoded_histogram().to_owned());
        assert_eq!(read.unwrap().decoded(), histogram);
    }
}
