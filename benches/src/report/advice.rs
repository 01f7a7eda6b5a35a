//! The screen and the chart of `advise`.

use std::path::Path;

use dovetail_seam::eviction::{NO_EVICTION, Scope};

use super::chart::{Axis, Chart, Series};
use super::look::{self, Subject};
use super::{Table, number, thousands};
use crate::advise::forecast::{
    Cache, Certainty, Directive, Forecast, PRESENT, Verdict, best_at, matters,
};

const MEGABYTE: f64 = (1 << 20) as f64;
/// The width of the text, in characters.
const WIDTH: usize = 100;
/// The chart has at most this many policies.
const LINES_MAX: usize = 3;
/// There is a warning if this share of the limit is used, or if the rest will last for less than a day.
const NEARLY_FULL: f64 = 0.9;
const DAY_SECONDS: f64 = 86_400.0;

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

/// The values per second that the application recomputes at this miss ratio.
fn per_second(forecast: &Forecast, misses: f64) -> String {
    short_number(forecast.lookup_rate * misses / 100.0)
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
    if !forecast.curves.is_empty() {
        text += &format!("{}\n", recomputed_table(forecast).print());
        text += &format!("{}\n", hit_ratio_table(forecast).print());
    }

    let mut notes = Vec::from_iter(missing_sizes(forecast));
    notes.extend(forecast.cache.notes.iter().cloned());
    notes.extend(chart.map(|path| format!("The chart is in {}.", path.display())));
    if !notes.is_empty() {
        text += &format!("\n{}\n", wrapped(&notes.join(" ")));
    }

    for warning in [state_warning(forecast), growth_warning(&forecast.cache)]
        .iter()
        .flatten()
    {
        text += &format!("\n{}\n", wrapped(warning));
    }

    text += &format!("\n{}", wrapped(&conclusion(forecast)));
    // With a policy per database, this directive could be the one that protects the state.
    if let Verdict::Change(curve) = forecast.verdict
        && forecast.cache.directive == Directive::ForServer
    {
        text += &format!(
            "\n\n    CONFIG SET maxmemory-policy {}",
            forecast.curves[curve].policy
        );
    }
    text
}

pub(crate) fn wrapped(paragraph: &str) -> String {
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
        .filter(|_| !forecast.curves.is_empty())
        .map(|misses| {
            format!(
                " In the second half, the application recomputed {} values per second.",
                per_second(forecast, misses)
            )
        });
    format!(
        "{} {memory}, with {}. The observation covers {sample}, in {} reads over {:.0} s.{}",
        cache.name,
        cache.policy,
        thousands(&forecast.reads.to_string()),
        forecast.seconds,
        real.unwrap_or_default()
    )
}

/// A table with a column for each size, and a row for each of the `curves`. `show` formats a miss ratio.
fn table_of(
    forecast: &Forecast,
    title: &str,
    curves: &[usize],
    show: impl Fn(f64) -> String,
) -> Table {
    let mut header = vec![title.to_owned()];
    header.extend(forecast.sizes.iter().map(|size| megabytes(size.maxmemory)));
    header[1 + PRESENT] += " (now)";
    let mut table = Table { rows: vec![header] };

    for curve in curves.iter().map(|&index| &forecast.curves[index]) {
        if curve.misses.iter().all(Option::is_none) {
            continue;
        }
        let is_present = curve.policy == forecast.cache.policy;
        let mut row = vec![curve.policy.clone() + if is_present { " (now)" } else { "" }];
        for (size, misses) in forecast.sizes.iter().zip(&curve.misses) {
            row.push(misses.map_or_else(|| placeholder(size.certainty), &show));
        }
        table.row(row);
    }
    table
}

fn placeholder(certainty: Certainty) -> String {
    String::from(if certainty == Certainty::TooSmall {
        "-"
    } else {
        "?"
    })
}

/// What the application pays with the recommended policy and with the present one.
fn recomputed_table(forecast: &Forecast) -> Table {
    let curves = match forecast.verdict {
        Verdict::Change(curve) => vec![curve, 0],
        _ => vec![0],
    };
    table_of(forecast, "values recomputed", &curves, |misses| {
        per_second(forecast, misses) + "/s"
    })
}

fn hit_ratio_table(forecast: &Forecast) -> Table {
    let mut table = table_of(forecast, "hit ratio, %", &ranking(forecast), hit_ratio);
    let mut errors = vec!["error, +/- points".to_owned()];
    errors.extend(forecast.sizes.iter().map(|size| match size.certainty {
        Certainty::Within(points) => format!("{points:.1}"),
        unknown => placeholder(unknown),
    }));
    table.row(errors);
    table
}

/// Such as "12 minutes".
fn duration(seconds: f64) -> String {
    match (seconds / 60.0).ceil() {
        ..=1.0 => "a minute".to_owned(),
        minutes @ ..=180.0 => format!("{minutes} minutes"),
        minutes => format!("{} hours", (minutes / 60.0).floor()),
    }
}

/// How long an observation must be for the size with this index.
fn time_needed(forecast: &Forecast, size: usize) -> String {
    // New keys become rarer as time goes on, so the estimate is a lower bound.
    match forecast.sizes[size].seconds_needed {
        Some(seconds) if seconds < DAY_SECONDS => format!("at least {}", duration(seconds)),
        _ => "more than a day".to_owned(),
    }
}

/// Explains the question marks of the tables.
fn missing_sizes(forecast: &Forecast) -> Option<String> {
    let sizes = forecast.sizes.iter().enumerate();
    let times: Vec<String> = sizes
        .filter(|(_, size)| size.certainty == Certainty::TooShort)
        .map(|(index, size)| {
            format!(
                "{} for {}",
                time_needed(forecast, index),
                megabytes(size.maxmemory)
            )
        })
        .collect();
    (!times.is_empty()).then(|| format!("An observation needs {}.", times.join(", and ")))
}

fn state_warning(forecast: &Forecast) -> Option<String> {
    let (cache, state) = (&forecast.cache, forecast.state?);
    let amount = match state.bytes {
        0 => "MONITOR does not show how much memory they take".to_owned(),
        bytes => format!(
            "They take {}, or {}% of the memory, not counting those that were not written during the observation",
            megabytes(bytes.min(cache.memory)),
            short_number(100.0 * bytes.min(cache.memory) as f64 / cache.memory as f64)
        ),
    };
    let remedy = if cache.policy == NO_EVICTION || !state.is_in_scope {
        "Keep them out of reach of any policy that evicts."
    } else if !cache.protected.is_empty() {
        "Check that all of them are in a protected database."
    } else if cache.is_dovetail {
        "The server can evict them: move them to a protected database, which has noeviction in maxmemory-policy-db."
    } else {
        "The server can evict them: move them to a server with noeviction, or to a protected database of Dovetail."
    };
    Some(format!(
        "The application writes keys that it has not missed, so they may hold state, such as sessions or jobs. {amount}. {remedy}"
    ))
}

fn growth_warning(cache: &Cache) -> Option<String> {
    if cache.maxmemory == 0 {
        return None;
    }
    let limit = cache.maxmemory as f64;
    let evicts = cache.policy != NO_EVICTION;
    let pinned = if evicts { cache.fixed } else { cache.used } as f64;
    if pinned >= NEARLY_FULL * limit {
        return Some(format!(
            "Warning: {:.0}% of maxmemory is in use and cannot be evicted. At the limit, writes will fail (OOM). Raise maxmemory.",
            100.0 * pinned / limit
        ));
    }

    let seconds = (limit - cache.used as f64) / cache.growth;
    let is_evicting = evicts && cache.memory == cache.maxmemory;
    if is_evicting || !(0.0..DAY_SECONDS).contains(&seconds) {
        return None;
    }
    let effect = match cache.scope() {
        _ if !evicts => "writes will fail (OOM)",
        Scope::Volatile => {
            "the server will evict keys with a TTL, and refuse writes if there are none"
        }
        Scope::AllKeys => "the server will evict keys",
    };
    Some(format!(
        "Warning: if the memory keeps growing as it did, it reaches maxmemory within {}. Then {effect}.",
        duration(seconds)
    ))
}

/// The last paragraph.
fn conclusion(forecast: &Forecast) -> String {
    let cache = &forecast.cache;
    match forecast.verdict {
        Verdict::Change(curve) => recommendation(forecast, curve),
        Verdict::Keep if cache.memory == cache.maxmemory => {
            "Keep the policy: no other one is clearly better.".to_owned() + &with_more_memory(forecast, 0)
        }
        Verdict::Keep => "The cache is not full, so its policy makes no difference yet.".to_owned(),
        Verdict::Risky if cache.policy == NO_EVICTION => {
            "Keep noeviction: any other policy can delete data. The figures hold only if every key can be recomputed. \
             To let a cache evict, give it its own server, or on Dovetail its own database.".to_owned()
        }
        Verdict::Risky => {
            "Keep the policy, unless the application can lose that state: one with more hits might evict more of it.".to_owned()
                + &with_more_memory(forecast, 0)
        }
        Verdict::StateUnknown => {
            "Keep the policy, unless you know that the cache holds no sessions or other state. In this traffic, \
             MONITOR cannot tell an updated session from a recomputed value.".to_owned()
        }
        Verdict::Spared(share) => format!(
            "Keep the policy, unless you know that the cache holds no sessions or other state. {}% of the keys have prefixes \
             that it has hardly evicted, so nothing shows that the application can recompute them.",
            short_number(100.0 * share)
        ),
        Verdict::TooShort if forecast.sizes[PRESENT].certainty == Certainty::TooSmall => {
            "No advice: the cache holds too few keys that may be evicted.".to_owned()
        }
        Verdict::TooShort => format!("To compare the policies, observe for {}.", time_needed(forecast, PRESENT)),
        Verdict::FewReads => {
            "No advice: the sample has too few reads of keys that may be evicted. Observe for longer, while the \
             application is running.".to_owned()
        }
        Verdict::NothingRecomputed => {
            "No advice: no miss was followed by a write, so nothing shows that this server is a cache.".to_owned()
        }
        Verdict::Updates => {
            "No advice: the application often writes to a key that it has found, for example to add a field to a hash. \
             The server counts that as a hit, so it does not show what the application recomputes.".to_owned()
        }
        Verdict::Misfit(misses) => format!(
            "No advice: the simulation of the present settings hits {}%, which is too far from the real {}%. It assumes that the \
             application stores a key after each miss, and that nobody flushes the cache or changes its settings meanwhile.",
            hit_ratio(misses),
            hit_ratio(forecast.real_misses.unwrap_or(0.0))
        ),
    }
}

fn recommendation(forecast: &Forecast, curve: usize) -> String {
    let misses = |curve: usize| forecast.curves[curve].misses[PRESENT].unwrap_or(0.0);
    let how = match forecast.cache.directive {
        Directive::ForServer => "",
        Directive::PerDatabase => {
            " Give it only to the databases of the cache, in maxmemory-policy-db."
        }
    };
    let keys = match forecast.cache.scope() {
        Scope::AllKeys => "any key of the cache",
        Scope::Volatile => "any key with a TTL",
    };
    format!(
        "With {}, the application would recompute {:.0}% fewer values.{how}{} Like the present policy, it can evict {keys}, \
         and only you know whether all of these may be lost.",
        forecast.curves[curve].policy,
        100.0 * (1.0 - misses(curve) / misses(0)),
        with_more_memory(forecast, curve)
    )
}

/// A sentence on what twice the memory would bring, if that is known.
fn with_more_memory(forecast: &Forecast, curve: usize) -> String {
    let misses = &forecast.curves[curve].misses;
    let memory = megabytes(forecast.sizes[PRESENT + 1].maxmemory);
    match misses[PRESENT].zip(misses[PRESENT + 1]) {
        Some((now, then)) if matters(now, then) => {
            format!(
                " With {memory}, {} per second would be recomputed.",
                per_second(forecast, then)
            )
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
    if marked.len() < 2 {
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
                name: look::policy_label(&curve.policy, false),
                subject: Subject::policy(&curve.policy),
                is_dotted: false,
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
        name: String::new(),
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
        notes: Vec::new(),
    };
    Some(chart.file())
}
