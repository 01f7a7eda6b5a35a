//! The screen of `eviction`: the policy for a pure cache, and the settings that also keep the other keys.
//!
//! Invariant: a policy is safe for a key only if it cannot evict it. That it has not done so in a short run proves nothing.

use crate::sweep;
use dovetail_seam::eviction::{NO_EVICTION, Scope};

use super::ranking::{Intervals, Ranking, TOO_FEW_ROUNDS, bars};
use super::{Advice, Screen, listed, name_cell, rounded, with_short_names, with_unit};
use crate::benchmarks::eviction::{
    CPU, LOST, MAXMEMORY, MISSES, OWN_DATABASE, PERMANENT_KEYS, PERMANENT_WITH_TTL, REFUSED,
    UNSEEN_KEYS, UNUSED_DATABASE,
};
use crate::benchmarks::replay::WORKLOAD;
use crate::measure::Verdict;
use crate::record::{Row, Section};
use crate::report::{Table, number, thousands};
use crate::server::Kind;

/// A conclusion names at most this many policies that may be as good as the best.
const RIVALS_MAX: usize = 2;

const ABOUT_SCOPES: &str = "When memory is full, an allkeys policy may evict any key, a volatile one only keys with a TTL, \
    and noeviction none: it refuses writes instead. The rest of a name says which key goes first. With lru, it is the one that \
    was unused the longest. sieve, s3fifo and wtinylfu also favour keys that were read more than once.";

/// `None` for several scenarios or other servers, which need the full tables.
pub(super) fn screen(section: &Section) -> Option<Screen> {
    let first = section.rows.first()?;
    let fits = |row: &Row| row.scenario == first.scenario && row.kind != Kind::Peer;
    if !section.rows.iter().all(fits) {
        return None;
    }

    let rows = with_short_names(section, "policy");
    let kind = adjective(first);
    let is_cache = first.metric(MISSES).is_some();
    let (advice, table, columns) = if is_cache {
        let columns = format!(
            "A miss is a read of a cache entry that finds nothing, so that the application must compute it again. It cannot \
             do that for the {kind} keys. The fewest misses decide."
        );
        (advice_for_cache(&rows), table_of_cache(&rows), columns)
    } else {
        let columns = "The table shows what happens if the data do not fit.".to_owned();
        (advice_without_cache(), table_without_cache(&rows), columns)
    };

    let caption = format!(
        "{} To make the policies evict, maxmemory is {} MB.",
        first.notes.first()?,
        number(first.value_of(MAXMEMORY)? / 1e6)
    );
    let mut chart = vec![
        bars("Cache misses (%)", &rows, (MISSES, 1.0), &advice),
        bars(&format!("Lost {kind} keys"), &rows, (LOST, 1.0), &advice),
    ];
    chart.retain(|group| group.bars.iter().any(|bar| bar.value > 0.0));
    Some(Screen {
        intervals: Intervals::of(
            &rows,
            &advice,
            &[("cache misses", MISSES), ("CPU time", CPU)],
        ),
        advice,
        caption,
        course: "the replay, which sends pipelines as fast as the slowest policy allows",
        table,
        explanation: vec![ABOUT_SCOPES.to_owned(), columns],
        chart,
        rows,
    })
}

/// The word for the keys that cannot be recomputed. Those of a recording may have a TTL, so "permanent" would mislead.
fn adjective(row: &Row) -> &'static str {
    match row.scenario.given(WORKLOAD.name) {
        Some(_) => "irreplaceable",
        None => "permanent",
    }
}

/// Whether the metric `label` is above 0.
fn has(row: &Row, label: &str) -> bool {
    row.value_of(label).is_some_and(|value| value > 0.0)
}

fn count(row: &Row, label: &str) -> String {
    thousands(&format!("{:.0}", row.value_of(label).unwrap_or(0.0)))
}

fn table_of_cache(rows: &[Row]) -> Table {
    let lost = format!("{} keys lost", adjective(&rows[0]));
    let mut table = Table::new(&["", "cache misses", &lost, "refused writes"]);
    for row in rows {
        let unless_none = |label, text| {
            if has(row, label) {
                text
            } else {
                "none".to_owned()
            }
        };
        table.row(vec![
            name_cell(row),
            row.value_of(MISSES)
                .map_or("-".to_owned(), |percent| format!("{percent:.1} %")),
            unless_none(
                LOST,
                format!("{} of {}", count(row, LOST), count(row, PERMANENT_KEYS)),
            ),
            unless_none(REFUSED, with_unit(row.value_of(REFUSED), "%")),
        ]);
    }
    table
}

/// How much is lost or refused depends on how far the data exceed the memory, so the table has no figures.
fn table_without_cache(rows: &[Row]) -> Table {
    let mut table = Table::new(&["", "loses keys silently", "refuses writes"]);
    for row in rows {
        let cells =
            [LOST, REFUSED].map(|label| if has(row, label) { "yes" } else { "no" }.to_owned());
        table.row([&[name_cell(row)][..], &cells].concat());
    }
    table
}

fn advice_without_cache() -> Advice {
    let text = format!(
        "Use {NO_EVICTION}, with enough memory for all data: nothing shows that the application can recompute a lost key."
    );
    let mut advice = Advice::default();
    advice.recommend(
        NO_EVICTION,
        text,
        vec![format!("maxmemory-policy {NO_EVICTION}")],
    );
    advice
}

fn advice_for_cache(rows: &[Row]) -> Advice {
    if Ranking::by(rows, MISSES).is_none() {
        return Advice::without_verdict(TOO_FEW_ROUNDS);
    }
    let writable = Vec::from_iter(
        rows.iter()
            .filter(|row| row.invalid.is_none() && !has(row, REFUSED)),
    );
    // A volatile policy begins to refuse writes once the application stores entries without a TTL.
    let evicts_any_key = |row: &&Row| policy_of(row).starts_with(Scope::AllKeys.prefix());
    let unrestricted = Vec::from_iter(writable.iter().copied().filter(evicts_any_key));
    let Some(best) = Choice::among(&unrestricted).or_else(|| Choice::among(&writable)) else {
        return Advice::without_verdict("No verdict: each of these policies refuses writes.");
    };

    let mut advice = Advice::default();
    let (first, kind) = (&rows[0], adjective(&rows[0]));
    let may_have_others = has(first, PERMANENT_KEYS) || first.has_note(UNSEEN_KEYS);
    if !may_have_others {
        advice.recommend(
            &best.row.system,
            format!("If any key may be lost, use {}", best.text()),
            best.directives(),
        );
        return advice;
    }

    let is_volatile =
        |row: &&Row| policy_of(row).starts_with(Scope::Volatile.prefix()) && !has(row, LOST);
    let volatile = Vec::from_iter(writable.iter().copied().filter(is_volatile));
    let may_have_ttls = has(first, PERMANENT_WITH_TTL) || first.has_note(UNSEEN_KEYS);
    match Choice::among(&volatile).filter(|_| !may_have_ttls) {
        Some(safe) => {
            let text = format!(
                "To keep the {kind} keys, use {} Those keys have no TTL, so it cannot evict them.",
                safe.text()
            );
            advice.recommend(&safe.row.system, text, safe.directives());
        }
        None => recommend_own_database(&mut advice, &best),
    }

    if advice.choices[0] != best.row.system || may_have_ttls {
        let text = format!("If any key may be lost, use {}", best.text());
        advice.recommend(&best.row.system, text, best.directives());
    }
    advice
}

/// Lets the `cache` policy apply to one database only. That is safe even before the entries have moved there.
fn recommend_own_database(advice: &mut Advice, cache: &Choice<'_>) {
    let row = cache.row;
    let (own, unused) = (row.value_of(OWN_DATABASE), row.value_of(UNUSED_DATABASE));
    let (db, policy) = (own.or(unused).unwrap_or(1.0), policy_of(row));
    let how = match own {
        Some(_) => format!("let {policy} evict only from database {db}, which has the cache"),
        None => {
            format!("move the cache entries to database {db}, and let {policy} evict only there")
        }
    };
    let why = if has(row, PERMANENT_WITH_TTL) {
        let with_ttl = count(row, PERMANENT_WITH_TTL);
        format!("A volatile policy would not protect them, because {with_ttl} of them have a TTL.")
    } else if row.has_note(UNSEEN_KEYS) {
        "Those that the file lacks may have a TTL, so a volatile policy is not known to be safe."
            .to_owned()
    } else {
        "No volatile policy here has taken every write.".to_owned()
    };

    let mut directives = vec![
        format!("maxmemory-policy {NO_EVICTION}"),
        format!("maxmemory-policy-db {db} {policy}"),
    ];
    directives.extend(cache.directives().into_iter().skip(1));
    let text = format!("To keep the {} keys, {how}. {why}", adjective(row));
    advice.recommend(&format!("{policy} in database {db}"), text, directives);
}

/// The value of `maxmemory-policy`.
fn policy_of(row: &Row) -> &str {
    row.system.split(' ').next().unwrap_or_default()
}

/// The policy with the fewest misses among some.
struct Choice<'a> {
    row: &'a Row,
    /// The policies that may miss as rarely.
    rivals: Vec<&'a str>,
}

impl<'a> Choice<'a> {
    fn among(rows: &[&'a Row]) -> Option<Self> {
        let Some(ranking) = Ranking::by(rows.iter().copied(), MISSES) else {
            return rows.first().map(|&row| Self {
                row,
                rivals: Vec::new(),
            });
        };
        let mut rivals = [Verdict::Within, Verdict::Undecided]
            .map(|verdict| ranking.with_verdict(verdict))
            .concat();
        if rivals.len() > RIVALS_MAX {
            rivals.splice(RIVALS_MAX.., ["others"]);
        }
        Some(Self {
            row: ranking.best,
            rivals,
        })
    }

    /// The end of a sentence, such as "allkeys-lru: it misses 12 % of the reads."
    fn text(&self) -> String {
        let misses = rounded(self.row.value_of(MISSES).unwrap_or(0.0));
        let comparison = match self.rivals[..] {
            [] => String::new(),
            _ => format!(", about as many as {}", listed(&self.rivals, "and")),
        };
        format!(
            "{}: it misses {misses} % of the reads{comparison}.",
            self.row.system
        )
    }

    fn directives(&self) -> Vec<String> {
        let mut lines = vec![format!("maxmemory-policy {}", policy_of(self.row))];
        let is_parameter = |word: &&str| {
            let name = word.split('=').next().unwrap_or_default();
            sweep::is_of_policy(policy_of(self.row), name)
        };
        let parameters = Vec::from_iter(self.row.system.split(' ').skip(1).filter(is_parameter));
        lines.extend(
            (!parameters.is_empty())
                .then(|| format!("{} {}", sweep::DIRECTIVE, parameters.join(" "))),
        );
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::text_of;
    use super::*;
    use crate::record::row::row;

    /// A policy, its misses, the noise of those, its refused writes, and its lost keys.
    type Measured = (&'static str, f64, f64, f64, f64);

    /// The rows of `allkeys-lru` and another policy, for an application with nine permanent keys.
    fn rows(other: Measured) -> [Row; 2] {
        [("allkeys-lru", 20.0, 0.0, 0.0, 9.0), other].map(
            |(policy, misses, noise, refused, lost)| {
                let mut row = row(
                    "share=10",
                    policy,
                    MISSES,
                    &[misses + noise, misses - noise].repeat(4),
                );
                row.detail(REFUSED, refused);
                row.highest(LOST, lost);
                row.detail(PERMANENT_KEYS, 9.0);
                row.detail(MAXMEMORY, 1e6);
                row.note("A trace.");
                row
            },
        )
    }

    #[test]
    fn policy_is_recommended_only_for_a_need_that_it_meets() {
        #[rustfmt::skip]
        let cases = [
            (("volatile-lru", 25.0, 0.0, 0.0, 0.0), "To keep the permanent keys, use volatile-lru: it misses 25 %"),
            (("volatile-lru", 25.0, 0.0, 0.0, 0.0), "maxmemory-policy volatile-lru # For allkeys-lru instead: maxmemory-policy allkeys-lru"),
            (("volatile-lru", 25.0, 0.0, 0.0, 1.0), "move the cache entries to database 1"),
            (("volatile-lru", 10.0, 0.0, 5.0, 0.0), "maxmemory-policy noeviction maxmemory-policy-db 1 allkeys-lru"),
            (("allkeys-lfu", 10.0, 0.0, 0.0, 0.0), "let allkeys-lfu evict only there"),
            (("allkeys-lfu", 19.0, 4.0, 0.0, 9.0), "use allkeys-lfu: it misses 19 % of the reads, about as many as allkeys-lru"),
        ];
        for (other, part) in cases {
            let text = text_of(screen, &rows(other));
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn volatile_policy_is_not_safe_for_keys_that_have_or_may_have_a_ttl() {
        let changes: [fn(&mut Row); 2] = [
            |row| row.detail(PERMANENT_WITH_TTL, 1.0),
            |row| row.note(UNSEEN_KEYS),
        ];
        for change in changes {
            let mut rows = rows(("volatile-lru", 25.0, 0.0, 0.0, 0.0));
            rows.iter_mut().for_each(change);
            let text = text_of(screen, &rows);
            assert!(
                text.starts_with("To keep the permanent keys, move the cache"),
                "{text}"
            );
        }
    }
}
