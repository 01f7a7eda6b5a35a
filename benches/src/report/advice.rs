//! The screen and the chart of `advise`.

use std::path::Path;

use dovetail_seam::eviction::{NO_EVICTION, Scope};

use super::chart::{Axis, Chart, Series};
use super::{Table, number, thousands};
use crate::advise::forecast::{Certainty, Forecast, PRESENT, Verdict, best_at, matters};

const MEGABYTE: f64 = (1 << 20) as f64;
/// The width of the text, in characters.
const WIDTH: usize = 100;
/// The chart has at most this many policies.
const LINES_MAX: usize = 3;

fn megabytes(bytes: u64) -> String {
    format!("{} MB", short_number(bytes as f64 / MEGABYTE))
}

/// Three significant digits, without zeros at the end of the decimals.
fn short_number(value: f64) -> String {
    let text = number(value);
    if text.contains('.') {
        return text.trim_end_matches('0').trim_end_matches('.').to_owned();
    }
    thousands(&text)
}

fn hit_ratio(misses: f64) -> String {
    format!("{:.1}", 100.0 - misses)
}

/// The indexes of the curves, from the best at the present size to the worst.
fn ranking(forecast: &Forecast) -> Vec<usize> {
    // If the cache is not full, the policies differ only with less memory.
    let misses = |curve: usize| {
        let sizes = forecast.curves[curve].misses[..=PRESENT].iter().rev();
        Vec::from_iter(sizes.map(|misses| misses.unwrap_or(100.0)))
    };
    let mut order: Vec<usize> = (0..forecast.curves.len()).collect();
    order.sort_by(|&one, &other| {
        misses(one)
            .partial_cmp(&misses(other))
            .unwrap_or(std::cmp::Ordering::Equal)
    });
    order
}

/// The whole advice. `chart` is the file that has its chart.
pub(crate) fn text(forecast: &Forecast, chart: Option<&Path>) -> String {
    let mut text = format!("\n{}\n", wrapped(&summary(forecast)));
    if !matches!(forecast.verdict, Verdict::Misfit(_)) {
        text += &format!("{}\n", table(forecast).print());
    }

    let mut notes = Vec::from_iter(missing_sizes(forecast));
    notes.extend(forecast.cache.notes.iter().cloned());
    notes.extend(chart.map(|path| format!("The chart is in {}.", path.display())));
    if !notes.is_empty() {
        text += &format!("\n{}\n", wrapped(&notes.join(" ")));
    }

    let (conclusion, command) = conclusion(forecast);
    text += &format!("\n{}", wrapped(&conclusion));
    text + &command.map_or(String::new(), |command| format!("\n\n    {command}"))
}

pub(super) fn wrapped(paragraph: &str) -> String {
    let mut lines = vec![String::new()];
    for word in paragraph.split(' ') {
        match lines.last_mut() {
            Some(line) if line.is_empty() => line.push_str(word),
            Some(line) if line.len() + word.len() < WIDTH => *line += &format!(" {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

fn summary(forecast: &Forecast) -> String {
    let cache = &forecast.cache;
    let memory = match cache.maxmemory {
        0 => format!("uses {} without a limit", megabytes(cache.memory)),
        limit if limit == cache.memory => format!("has {}", megabytes(limit)),
        limit => format!("uses {} of {}", megabytes(cache.memory), megabytes(limit)),
    };
    let sample = match forecast.one_in {
        1 => "all keys".to_owned(),
        one_in => format!("1 in {one_in} keys"),
    };
    let real = forecast
        .real_misses
        .map(|misses| format!(", in which it hit {}%", hit_ratio(misses)));
    format!(
        "{} {memory}, with {}. The figures come from {sample}, in {} reads over {:.0} s. They are for the second half{}.",
        cache.name,
        cache.policy,
        thousands(&forecast.reads.to_string()),
        forecast.seconds,
        real.unwrap_or_default()
    )
}

fn table(forecast: &Forecast) -> Table {
    let mut header = vec!["hit ratio, %".to_owned()];
    header.extend(forecast.sizes.iter().map(|size| megabytes(size.maxmemory)));
    header[1 + PRESENT] += " (now)";
    let mut table = Table { rows: vec![header] };

    let cell = |size: usize, known: Option<String>| match forecast.sizes[size].certainty {
        Certainty::TooSmall => "-".to_owned(),
        _ => known.unwrap_or_else(|| "?".to_owned()),
    };
    for index in ranking(forecast) {
        let curve = &forecast.curves[index];
        let is_present = curve.policy == forecast.cache.policy;
        let mut row = vec![curve.policy.clone() + if is_present { " (now)" } else { "" }];
        row.extend(
            curve
                .misses
                .iter()
                .enumerate()
                .map(|(size, misses)| cell(size, misses.map(hit_ratio))),
        );
        table.row(row);
    }

    let mut errors = vec!["error, +/- points".to_owned()];
    errors.extend(
        forecast
            .sizes
            .iter()
            .enumerate()
            .map(|(index, size)| match size.certainty {
                Certainty::Within(points) => format!("{points:.1}"),
                _ => cell(index, None),
            }),
    );
    table.row(errors);
    table
}

/// Such as "at least 12 minutes".
fn time_needed(seconds: Option<f64>) -> String {
    // New keys become rarer as time goes on, so the estimate is a lower bound.
    match (seconds.unwrap_or(0.0) / 60.0).ceil() {
        ..=1.0 => "longer".to_owned(),
        minutes @ ..=180.0 => format!("at least {minutes} minutes"),
        minutes => format!("at least {} hours", (minutes / 60.0).floor()),
    }
}

/// Explains the question marks of the table, unless the conclusion does.
fn missing_sizes(forecast: &Forecast) -> Option<String> {
    let size = forecast
        .sizes
        .iter()
        .find(|size| size.certainty == Certainty::TooShort)?;
    matches!(forecast.verdict, Verdict::Change { .. } | Verdict::Keep).then(|| {
        format!(
            "The observation was too short for {}: observe for {}.",
            megabytes(size.maxmemory),
            time_needed(size.seconds_needed)
        )
    })
}

/// The last paragraph, and the command to run.
fn conclusion(forecast: &Forecast) -> (String, Option<String>) {
    let (cache, curves) = (&forecast.cache, &forecast.curves);
    let (curve, size) = match forecast.verdict {
        Verdict::Change { curve, size } => (curve, size),
        Verdict::Keep if cache.has_evicted => {
            let kept = "Keep the policy: no other one is clearly better.";
            return (format!("{kept}{}", with_more_memory(forecast, 0)), None);
        }
        Verdict::Keep => {
            let kept = "Keep the settings. The server has never evicted a key, so neither more memory nor another policy would add hits.";
            return (kept.to_owned(), None);
        }
        Verdict::TooShort if forecast.sizes[PRESENT].certainty == Certainty::TooSmall => {
            return (
                "No advice: the cache holds too few keys that may be evicted.".to_owned(),
                None,
            );
        }
        Verdict::TooShort => {
            let time = time_needed(forecast.sizes[PRESENT].seconds_needed);
            let reason =
                "the observation was too short to fill a simulated cache of the present size";
            return (
                format!(
                    "No advice: {reason}, so the policies cannot be compared. Observe for {time}."
                ),
                None,
            );
        }
        Verdict::Misfit(misses) => {
            let text = format!(
                "No advice: the simulation of the present settings hits {}%, which is too far from the real figure. It assumes that the \
                 application stores a key after each miss, and that nobody flushes the cache or changes its settings meanwhile.",
                hit_ratio(misses)
            );
            return (text, None);
        }
    };

    let policy = &curves[curve].policy;
    let (before, after) = (
        curves[0].misses[PRESENT].unwrap_or(0.0),
        curves[curve].misses[size].unwrap_or(0.0),
    );
    let memory = forecast.sizes[size].maxmemory;
    let mut text = if size == PRESENT {
        let saved = 100.0 * (1.0 - after / before);
        format!(
            "With the same memory, {policy} would hit {}%, which is {saved:.0}% fewer misses.",
            hit_ratio(after)
        )
    } else {
        format!(
            "{} would be enough for this traffic: {policy} would hit {}%.",
            megabytes(memory),
            hit_ratio(after)
        )
    };
    text += &with_more_memory(forecast, curve);
    if cache.policy == NO_EVICTION {
        text += " Run this only if the server is a pure cache, because it may then evict any key.";
    } else if size != PRESENT {
        text += " The server would evict keys at once, including those that are needed only at other times.";
        if cache.scope() == Scope::Volatile {
            text += " Leave room for the keys without a TTL to grow, or it will refuse writes.";
        }
    }

    let mut command = "CONFIG SET".to_owned();
    if size != PRESENT {
        command += &format!(" maxmemory {}mb", (memory as f64 / MEGABYTE).ceil());
    }
    if *policy != cache.policy {
        command += &format!(" maxmemory-policy {policy}");
    }
    (text, Some(command))
}

/// A sentence on what twice the memory would bring, if that is known.
fn with_more_memory(forecast: &Forecast, curve: usize) -> String {
    let misses = &forecast.curves[curve].misses;
    let memory = megabytes(forecast.sizes[PRESENT + 1].maxmemory);
    match misses[PRESENT].zip(misses[PRESENT + 1]) {
        Some((now, then)) if matters(now, then) => {
            format!(" With {memory}, it would hit {}%.", hit_ratio(then))
        }
        Some(_) => " More memory would add hardly any hits.".to_owned(),
        None => String::new(),
    }
}

/// An SVG file with the curves of the present policy and of the best ones. `None` if there is no curve to draw.
pub(crate) fn chart(forecast: &Forecast) -> Option<String> {
    let known_sizes =
        (0..forecast.sizes.len()).filter(|&size| best_at(&forecast.curves, size).is_some());
    let memory_of = |size: usize| forecast.sizes[size].maxmemory as f64 / MEGABYTE;
    let marked: Vec<f64> = known_sizes.map(memory_of).collect();
    if marked.len() < 2 || matches!(forecast.verdict, Verdict::Misfit(_)) {
        return None;
    }

    let others = ranking(forecast).into_iter().filter(|&curve| curve != 0);
    let shown = others.take(LINES_MAX - 1).chain([0]);
    let series: Vec<Series> = shown
        .enumerate()
        .map(|(colour, curve)| {
            let curve = &forecast.curves[curve];
            let known = curve
                .misses
                .iter()
                .enumerate()
                .filter_map(|(size, misses)| Some((size, 100.0 - (*misses)?)));
            let error = |size: usize| match forecast.sizes[size].certainty {
                Certainty::Within(points) => points,
                Certainty::TooShort | Certainty::TooSmall => 0.0,
            };
            Series {
                name: curve.policy.clone(),
                colour,
                points: known
                    .clone()
                    .map(|(size, hits)| (memory_of(size), hits))
                    .collect(),
                ranges: known
                    .map(|(size, hits)| {
                        (
                            (hits - error(size)).max(0.0),
                            (hits + error(size)).min(100.0),
                        )
                    })
                    .collect(),
            }
        })
        .collect();

    let bounds = series
        .iter()
        .flat_map(|series| &series.ranges)
        .flat_map(|&(low, high)| [low, high]);
    let chart = Chart {
        title: "Predicted hit ratio by memory and policy".to_owned(),
        width: 560.0,
        height: 240.0,
        x: Axis {
            title: "maxmemory, MB".to_owned(),
            is_log: true,
            range: (marked[0] / 1.1, marked[marked.len() - 1] * 1.1),
            marked,
            label: short_number,
        },
        y: Axis::fitted("hit ratio, %", bounds),
        series,
        marks: vec![(memory_of(PRESENT), "now".to_owned())],
    };
    Some(chart.file())
}
