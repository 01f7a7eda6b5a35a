//! What `compare` says about all traces together: their facts, and the misses of each policy against those of FIFO.

use super::{Table, optional};
use crate::measure::comparison::{Comparison, Row};
use crate::scenario::compare::question::{LoadWords, number};
use crate::scenario::policy::AGAINST_FIFO;
use crate::trace::facts::Facts;

/// A row for each trace.
pub(super) fn facts_table(all: &[Facts]) -> Table {
    let mut table = Table::new(&[
        "trace",
        "requests",
        "keys",
        "first requests, %",
        "keys with one request, %",
        "requests for the top tenth, %",
        "bytes of all keys",
    ]);
    let percent = |part: usize, whole: usize| format!("{:.1}", 100.0 * part as f64 / whole as f64);
    for facts in all {
        table.row(vec![
            facts.trace.clone(),
            facts.requests.to_string(),
            facts.keys.to_string(),
            percent(facts.keys, facts.requests),
            percent(facts.keys_once, facts.keys),
            percent(facts.hot_requests, facts.requests),
            facts
                .bytes
                .map_or("-".to_owned(), |bytes| bytes.to_string()),
        ]);
    }
    table
}

/// The misses against FIFO with a row for each size of the cache. Its values are not those of rounds, but one median
/// for each trace. `None` unless several traces were measured. `common` has the words that are the same in all rows.
pub(super) fn over_traces(comparisons: &[Comparison], common: &LoadWords) -> Option<Comparison> {
    let misses = comparisons.iter().find(|one| one.what == AGAINST_FIFO)?;
    let mut all = Comparison::less(&format!("{AGAINST_FIFO}, over all traces"));
    for row in &misses.rows {
        let mut load = row.load.clone();
        load.retain(|word, _| word == "cache" || word == "rate");
        let shown = |word: &String| word == "cache" || !common.contains_key(word);
        let words = load.iter().filter(|(word, _)| shown(word));
        let words = words.map(|(word, value)| format!("{word} {value}"));
        let name = words.collect::<Vec<_>>().join(", ");
        for score in &row.scores {
            all.add(&name, &score.system, &score.kind, [score.stats().median]);
        }
        all.rows.iter_mut().find(|row| row.name == name)?.load = load;
    }
    // The first trace may lack the small sizes.
    let size = |row: &Row| {
        row.load
            .get("cache")
            .and_then(|size| number(size))
            .unwrap_or(0.0)
    };
    all.rows
        .sort_by(|one, other| size(one).total_cmp(&size(other)));
    let mut scores = all.rows.iter().flat_map(|row| &row.scores);
    scores.any(|score| score.values.len() > 1).then_some(all)
}

/// How the values of [`over_traces`] are distributed.
pub(super) fn distribution_table(all: &Comparison) -> Table {
    let mut table = Table::new(&[
        "load",
        "policy",
        "traces",
        "mean",
        "best",
        "p10",
        "median",
        "p90",
        "worst",
        "worse than FIFO",
    ]);
    for row in &all.rows {
        for score in &row.scores {
            let mut values = score.values.clone();
            values.sort_by(f64::total_cmp);
            let count = values.len();
            let rank = |percent: usize| values[(count * percent).div_ceil(100).max(1) - 1];
            let mean = values.iter().sum::<f64>() / count as f64;
            let figures = [
                mean,
                rank(0),
                rank(10),
                score.stats().median,
                rank(90),
                rank(100),
            ];
            let mut cells = vec![row.name.clone(), score.system.clone(), count.to_string()];
            cells.extend(figures.map(|value| optional(Some(value))));
            cells.push(
                values
                    .iter()
                    .filter(|&&value| value > 100.0)
                    .count()
                    .to_string(),
            );
            table.row(cells);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::systems::Kind;

    fn misses(medians: impl Iterator<Item = u32>) -> Comparison {
        let mut misses = Comparison::less(AGAINST_FIFO);
        for median in medians {
            let (trace, median) = (format!("t{median}"), f64::from(median));
            misses.add(&trace, "lru", &Kind::Peer, [0.0, median, 500.0]);
            misses.describe(
                &trace,
                [("trace", trace.clone()), ("cache", "10".to_owned())],
            );
        }
        misses
    }

    #[test]
    fn each_trace_counts_once_with_its_median() {
        assert_eq!(over_traces(&[misses(90..91)], &LoadWords::new()), None);
        let all = over_traces(&[misses((83..102).chain([152]).rev())], &LoadWords::new()).unwrap();
        let expected = "cache 10|lru|20|95.00|83.00|84.00|92.50|100.00|152.00|2";
        assert_eq!(distribution_table(&all).rows[1].join("|"), expected);
    }
}
