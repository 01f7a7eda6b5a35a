//! The screen of `eviction`: the setup with the fewest misses among those that can evict only what may be lost.
//!
//! Invariants: 1. only the user says which keys of a recording may be lost; 2. a setup is safe for a key only if it cannot
//! evict it; 3. each advised setup is a row of the table; 4. a disturbed run gets no advice.
//! Not here: the names of the keys, because the page has this screen too. See `family_table.rs`.

use dovetail_seam::eviction::{NO_EVICTION, Scope};

use super::setup::DATABASE;
use crate::benchmarks::eviction::WORKLOAD;
use crate::benchmarks::eviction::{
    CPU, EVICTABLE, LIMIT, LOST, MAXMEMORY, MISSES, NO_OTHER_KEYS, OTHERS_WITH_TTL, OWN_DATABASE,
    PERMANENT_KEYS, POLICY_OF_DATABASES, PROTECTS, REFUSED, Setup, TOO_SHORT, UNCHECKED_DATABASE,
    UNSEEN_KEYS,
};
use crate::parameters::values_of;
use crate::record::row::POLICY;
use crate::record::{Metric, Row, Section};
use crate::report::screen::baseline::{changes_nothing_else, in_fixed_order, unless_disturbed};
use crate::report::screen::ranking::{Intervals, Ranking, TOO_FEW_ROUNDS, bars, is_ahead};
use crate::report::screen::{Advice, Screen, directives_of, name_cell, other_settings, with_unit};
use crate::report::{Table, number, thousands};
use crate::server::Kind;

/// What follows the name of the recorded server's setup, or else that of the default.
const PRESENT: &str = " (present)";
const DEFAULT: &str = " (default)";
/// The value of `maxmemory` for a server whose limit is unknown, or that has none.
const AUTO: &str = "auto";

const ABOUT_SCOPES: &str = "When memory is full, an allkeys policy may evict any key, a volatile one only keys with a TTL, \
    and noeviction none: it refuses writes instead. The rest of a name says which key goes first. With lru, it is the one that \
    was unused the longest. sieve, s3fifo and wtinylfu also favour keys that were read more than once.";
const ABOUT_MISSES: &str = "A miss is a read of a cache entry that finds nothing, so that the application must compute it \
    again. Among the setups that protect the same keys, a change is advised only if it saves more than 5 % of the misses.";
const ABOUT_AUTO: &str = "No policy applies without maxmemory. auto takes 60 to 80 % of the memory of the machine or the \
    container, so set a size instead if other programs need it.";

/// `None` for several scenarios or other servers, which need the full tables.
pub(super) fn screen(section: &Section) -> Option<Screen> {
    let first = section.rows.first()?;
    let fits = |row: &Row| row.scenario == first.scenario && row.kind != Kind::Peer;
    if !section.rows.iter().all(fits) {
        return None;
    }

    let rows = named_rows(section);
    let is_cache = first.series(MISSES).is_some();
    let advisor = Advisor {
        section,
        rows: &in_fixed_order(section, &rows, POLICY),
    };
    let advice = match first.scenario.get(WORKLOAD) {
        _ if !is_cache => advisor.without_cache(),
        Some(_) if first.scenario.get(EVICTABLE).is_none() => advisor.ranking_only(),
        _ => advisor.for_cache(),
    };
    let advice = unless_disturbed(section, advice);

    let (table, columns) = if is_cache {
        (table_of_cache(&rows), ABOUT_MISSES)
    } else {
        (
            table_without_cache(&rows),
            "The table shows what happens if the data do not fit.",
        )
    };
    let mut explanation = vec![ABOUT_SCOPES.to_owned(), columns.to_owned()];
    if !section.recorded_directives.is_empty() && advisor.present().is_none() {
        explanation.push("The setup of the recorded server was not measured.".to_owned());
    }
    if !advice.directives.is_empty() && advisor.maxmemory() == AUTO {
        explanation.push(ABOUT_AUTO.to_owned());
    }

    let caption = format!(
        "{} To make the policies evict, maxmemory is {} MB in this run.",
        first.notes.first()?,
        number(first.get(MAXMEMORY)? / 1e6)
    );
    let lost = crate::report::capital(lost_heading(first));
    let mut chart = vec![
        bars("Cache misses (%)", &rows, (MISSES, 1.0), &advice),
        bars(&lost, &rows, (LOST, 1.0), &advice),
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
        explanation,
        chart,
        rows,
    })
}

/// The rows with their names on the screen, such as "allkeys-lru in database 1 (present)".
fn named_rows(section: &Section) -> Vec<Row> {
    let baseline = baseline_of(section).map(Row::key);
    let mark = if section.recorded_directives.is_empty() {
        DEFAULT
    } else {
        PRESENT
    };
    let named = |row: &Row| {
        let mark = if Some(row.key()) == baseline {
            mark
        } else {
            ""
        };
        Row {
            system: name_of(section, row) + mark,
            ..row.clone()
        }
    };
    section.rows.iter().map(named).collect()
}

/// The row with the setup of the recorded server, or else with the default one.
fn baseline_of(section: &Section) -> Option<&Row> {
    let present = Setup::present(&section.recorded_directives)?;
    let rows = section.rows.iter().filter(|row| setup_of(row) == present);
    rows.min_by_key(|row| (!changes_nothing_else(section, row, POLICY), row.key()))
}

fn setup_of(row: &Row) -> Setup {
    Setup::of_settings(&row.settings)
}

/// The name of a row in a sentence.
fn name_of(section: &Section, row: &Row) -> String {
    let mut name = setup_of(row).policy;
    for (param, value) in other_settings(section, row, POLICY).pairs() {
        name += &match param {
            DATABASE => format!(" in database {value}"),
            _ => format!(" {param}={value}"),
        };
    }
    name
}

/// Whether `metric` is above 0.
fn has(row: &Row, metric: Metric) -> bool {
    row.get(metric).is_some_and(|value| value > 0.0)
}

fn takes_all_writes(row: &Row) -> bool {
    row.invalid.is_none() && !has(row, REFUSED)
}

fn count(row: &Row, metric: Metric) -> String {
    thousands(&format!("{:.0}", row.get(metric).unwrap_or(0.0)))
}

fn misses(row: &Row) -> String {
    row.get(MISSES)
        .map_or("-".to_owned(), |percent| format!("{percent:.1} %"))
}

/// The keys of a recording that cannot be recomputed may have a TTL, so "permanent" would mislead.
fn lost_heading(row: &Row) -> &'static str {
    match row.scenario.get(WORKLOAD) {
        Some(_) => "other keys lost",
        None => "permanent keys lost",
    }
}

fn table_of_cache(rows: &[Row]) -> Table {
    let has_others = rows[0].series(LOST).is_some() && !rows[0].has_note(NO_OTHER_KEYS);
    let mut header = vec!["", "cache misses"];
    header.extend(has_others.then(|| lost_heading(&rows[0])));
    header.push("refused writes");

    let mut table = Table::new(&header);
    for row in rows {
        let lost = if has(row, LOST) {
            format!("{} of {}", count(row, LOST), count(row, PERMANENT_KEYS))
        } else if row.has_note(UNCHECKED_DATABASE) {
            "none in the sample".to_owned()
        } else if row.has_note(PROTECTS) {
            "none".to_owned()
        } else {
            "possible".to_owned()
        };
        let refused = if has(row, REFUSED) {
            with_unit(row.get(REFUSED), "%")
        } else {
            "none".to_owned()
        };
        let cells = [name_cell(row), misses(row)].into_iter();
        table.row(
            cells
                .chain(has_others.then_some(lost))
                .chain([refused])
                .collect(),
        );
    }
    table
}

/// How much is lost or refused depends on how far the data exceed the memory, so the table has no figures.
fn table_without_cache(rows: &[Row]) -> Table {
    let mut table = Table::new(&["", "loses keys silently", "refuses writes"]);
    for row in rows {
        let cells =
            [LOST, REFUSED].map(|metric| if has(row, metric) { "yes" } else { "no" }.to_owned());
        table.row([&[name_cell(row)][..], &cells].concat());
    }
    table
}

/// The row with the fewest misses. `None` if there is none, or there are several and too few rounds.
fn best_of<'a>(rows: &[&'a Row]) -> Option<&'a Row> {
    match rows {
        [only] => Some(only),
        _ => Some(Ranking::by(rows.iter().copied(), MISSES)?.best),
    }
}

struct Advisor<'a> {
    section: &'a Section,
    rows: &'a [Row],
}

impl<'a> Advisor<'a> {
    /// The row with the setup of the recorded server.
    fn present(&self) -> Option<&'a Row> {
        let baseline =
            baseline_of(self.section).filter(|_| !self.section.recorded_directives.is_empty())?;
        self.rows.iter().find(|row| row.key() == baseline.key())
    }

    fn is_present(&self, row: &Row) -> bool {
        self.present()
            .is_some_and(|present| present.key() == row.key())
    }

    /// The sentences that say so, if the misses are no basis for a ranking.
    fn too_short(&self) -> Option<String> {
        self.rows[0]
            .notes
            .iter()
            .find(|note| note.starts_with(TOO_SHORT))
            .cloned()
    }

    /// The limit for the user's server. That of the run fits only the replay, unless the user has chosen it.
    fn maxmemory(&self) -> String {
        let scenario = &self.rows[0].scenario;
        let given = scenario.get(LIMIT).map(|bytes| bytes.to_string());
        let recorded = self
            .section
            .recorded_directives
            .get("maxmemory")
            .filter(|bytes| *bytes != "0");
        given
            .or(recorded.cloned())
            .unwrap_or_else(|| AUTO.to_owned())
    }

    /// All lines that turn the present setup into `setup`.
    fn directives(&self, setup: &Setup) -> Vec<String> {
        let mut lines = vec![format!("maxmemory {}", self.maxmemory())];
        // The lines of this directive add up, so an earlier one would let another database evict.
        let of_databases = self.section.recorded_directives.get(POLICY_OF_DATABASES);
        if of_databases.is_some_and(|pairs| !pairs.is_empty()) {
            lines.push(format!("{POLICY_OF_DATABASES} \"\""));
        }
        lines.extend(
            setup
                .directives()
                .iter()
                .map(|(name, value)| format!("{name} {value}")),
        );
        lines
    }

    fn recommend(&self, advice: &mut Advice, row: &Row, text: String) {
        let mut lines = self.directives(&setup_of(row));
        lines.extend(directives_of(self.section, row, &[]));
        advice.recommend(&row.system, text, lines);
    }

    /// For a recording that shows no cache. A cache that had no misses looks the same, so a server that evicts may be right.
    fn without_cache(&self) -> Advice {
        if self.never_evicts() {
            return self
                .no_eviction("nothing shows that the application can recompute a lost key.");
        }
        self.recommend_no_eviction(format!(
            "If no key may be lost, as in a job queue, use {NO_EVICTION}, with enough memory for all data: a full server then \
             refuses writes. Nothing shows that the application can recompute a lost key, but a cache without misses looks the \
             same. For a cache, keep your policy, and name its keys with evictable=PATTERN to compare others."
        ))
    }

    /// Whether the recorded server is known to have `noeviction`.
    fn never_evicts(&self) -> bool {
        self.present()
            .is_some_and(|row| setup_of(row).policy == NO_EVICTION)
    }

    fn no_eviction(&self, reason: &str) -> Advice {
        let verb = if self.never_evicts() { "Keep" } else { "Use" };
        self.recommend_no_eviction(format!(
            "{verb} {NO_EVICTION}, with enough memory for all data: {reason}"
        ))
    }

    fn recommend_no_eviction(&self, text: String) -> Advice {
        let mut rows = self.rows.iter();
        let Some(row) = rows.find(|row| setup_of(row).policy == NO_EVICTION) else {
            return Advice::without_verdict(text);
        };
        let mut advice = Advice::default();
        self.recommend(&mut advice, row, text);
        advice
    }

    /// For a recording of which nobody has said what may be lost.
    fn ranking_only(&self) -> Advice {
        let mut advice = Advice::without_verdict(
            "No advice yet: only you know which keys may be lost. Name them with evictable=PATTERN. In a recording, sessions \
             and revoked tokens can look like a cache, and only noeviction keeps every key.",
        );
        let ranking = || {
            let best = best_of(&Vec::from_iter(
                self.rows.iter().filter(|row| takes_all_writes(row)),
            ))?;
            Some(format!(
                "For the keys that look like a cache, {} has the fewest misses: {}.",
                name_of(self.section, best),
                misses(best)
            ))
        };
        advice.conclusion.extend(self.too_short().or_else(ranking));
        advice
    }

    fn for_cache(&self) -> Advice {
        if self.too_short().is_none() && Ranking::by(self.rows, MISSES).is_none() {
            return Advice::without_verdict(TOO_FEW_ROUNDS);
        }

        let is_measured = |policy: &str| self.rows.iter().any(|row| setup_of(row).policy == policy);
        if let Some(present) = Setup::present(&self.section.recorded_directives)
            && present.policy != NO_EVICTION
            && !is_measured(&present.policy)
            && !values_of(&self.section.compared, POLICY).is_empty()
        {
            return Advice::without_verdict(format!(
                "No verdict, because your present policy was not measured. Leave out policy=, or add {} to it.",
                present.policy
            ));
        }

        let first = &self.rows[0];
        let is_recording = first.scenario.get(WORKLOAD).is_some();
        let Some(safe) = self.choose(|row| row.has_note(PROTECTS) && !has(row, LOST)) else {
            if !is_measured(NO_EVICTION) {
                return Advice::without_verdict(format!(
                    "No verdict, because none of these policies protects the other keys, and {NO_EVICTION} was not measured. \
                     Leave out policy=, or add {NO_EVICTION} to it."
                ));
            }
            return self.no_eviction(
                "none of these policies both takes every write and protects the other keys. To let the cache evict, give it a \
                 server of its own.",
            );
        };

        let mut advice = Advice::default();
        let text = format!("{} {}", self.verdict(safe), guarantee(safe, is_recording));
        self.recommend(&mut advice, safe, text);
        // The built-in load stands for applications with and without permanent keys.
        if !is_recording
            && !first.has_note(NO_OTHER_KEYS)
            && let Some(any) = self.choose(|row| !row.has_note(PROTECTS))
        {
            let text = format!(
                "If any key may be lost, use {}: it misses {} of the reads.",
                name_of(self.section, any),
                misses(any)
            );
            self.recommend(&mut advice, any, text);
        }
        advice.conclusion.extend(self.too_short());
        advice
    }

    /// The row to advise among those that are `suitable`. It is the present one, unless another is clearly better.
    fn choose(&self, suitable: impl Fn(&Row) -> bool) -> Option<&'a Row> {
        let mut rows = Vec::from_iter(
            self.rows
                .iter()
                .filter(|row| takes_all_writes(row) && suitable(row)),
        );
        let present = rows.iter().copied().find(|row| self.is_present(row));

        // Moving a cache is work. A volatile policy refuses writes once the application stores entries without a TTL.
        let drawback = |row: &Row| {
            let setup = setup_of(row);
            (
                setup.database.is_some() && !row.has_note(OWN_DATABASE),
                !setup.has_scope(Scope::AllKeys),
            )
        };
        let least = rows.iter().map(|row| drawback(row)).min()?;
        rows.retain(|row| drawback(row) == least);

        if self.too_short().is_some() {
            let lru = rows
                .iter()
                .find(|row| setup_of(row).policy.ends_with("-lru"));
            return present.or(lru.or(rows.first()).copied());
        }
        let best = best_of(&rows)?;
        Some(
            present
                .filter(|present| !is_ahead(best, present, MISSES))
                .unwrap_or(best),
        )
    }

    /// Says whether to change the setup to that of `row`, and what that brings.
    fn verdict(&self, row: &Row) -> String {
        let name = name_of(self.section, row);
        let action = match setup_of(row).database {
            _ if self.is_present(row) => format!("Keep {name}"),
            Some(db) if !row.has_note(OWN_DATABASE) => {
                format!("Move the cache to database {db}, and use {name}")
            }
            _ => format!("Use {name}"),
        };
        if self.too_short().is_some() {
            return format!("{action}.");
        }

        let comparison = match self.present() {
            _ if self.is_present(row) => {
                ", and no safe setup saves more than 5 % of that".to_owned()
            }
            Some(present) => format!(
                ", against {} with the present {}",
                misses(present),
                name_of(self.section, present)
            ),
            None => String::new(),
        };
        format!(
            "{action}: it misses {} of the reads{comparison}.",
            misses(row)
        )
    }
}

/// Says which keys the setup of `row` can evict, and why no simpler one will do.
fn guarantee(row: &Row, is_recording: bool) -> String {
    let setup = setup_of(row);
    let Some(db) = setup.database else {
        let text = match (setup.has_scope(Scope::Volatile), is_recording) {
            _ if setup.policy == NO_EVICTION => "All data have fitted into the memory.",
            (false, _) => {
                "It can evict any key, so store nothing on this server that must be kept."
            }
            (true, true) => {
                "It can evict any key with a TTL. In the recording, only evictable keys have one, so run this again before \
                 you give a TTL to others."
            }
            (true, false) => {
                "It keeps the permanent keys, but can evict any key with a TTL, also a session or a token."
            }
        };
        return text.to_owned();
    };

    let step = if row.has_note(UNCHECKED_DATABASE) {
        " The recording has only a sample of that database, so first make sure that it holds nothing else.".to_owned()
    } else if row.has_note(OWN_DATABASE) {
        String::new()
    } else {
        format!(
            " First point the cache's clients to it, as in redis://HOST/{db}, and delete the old entries: they could \
             not be evicted."
        )
    };
    let reason = if row.has_note(OTHERS_WITH_TTL) {
        " A volatile policy is not safe, because some of the other keys have a TTL too."
    } else if row.has_note(UNSEEN_KEYS) {
        " A volatile policy is not known to be safe, because the recording does not show all other keys. If every \
         key on this server may be lost, say so with evictable='*'."
    } else {
        ""
    };
    format!("It can evict any key of database {db}, and no other.{step}{reason}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;
    use crate::report::screen::testing::{disturbed, text_in};

    const DECLARED: &str = "workload=a evictable=b";

    /// The settings of a setup, its misses, its refused writes, and its notes.
    type Measured = (&'static str, f64, f64, &'static [&'static str]);

    fn rows_of(scenario: &str, measured: &[Measured]) -> Vec<Row> {
        let rows = measured.iter().map(|&(settings, misses, refused, notes)| {
            let mut row = row(
                scenario,
                settings,
                MISSES,
                &[1.001 * misses, misses].repeat(4),
            );
            row.kind = Kind::Dovetail(String::new());
            row.settings = crate::parameters::scenario(&format!("policy={settings}"));
            row.put(REFUSED, refused);
            row.put(LOST, (scenario != "workload=a").then_some(0.0));
            row.put(MAXMEMORY, 1e6);
            ["A trace."]
                .iter()
                .chain(notes)
                .for_each(|note| row.note(*note));
            row
        });
        rows.collect()
    }

    /// The screen on one line. `present` is the policy of the recorded server.
    fn text_of(scenario: &str, present: Option<&str>, measured: &[Measured]) -> String {
        let directives = present
            .into_iter()
            .flat_map(|policy| [("maxmemory-policy", policy), ("maxmemory", "4000")]);
        let section = Section {
            recorded_directives: directives
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            ..Section::default()
        };
        text_in(section, screen, &rows_of(scenario, measured))
    }

    #[test]
    fn a_disturbed_run_has_its_table_and_no_advice() {
        let measured: [Measured; 2] = [
            ("volatile-lru", 25.0, 0.0, &[PROTECTS]),
            ("allkeys-lru", 20.0, 0.0, &[]),
        ];
        let rows = rows_of("share=10", &measured);
        let text = text_in(disturbed(), screen, &rows);
        assert!(
            text.starts_with("No verdict, because other programs"),
            "{text}"
        );
        assert!(
            text.contains("volatile-lru 25.0 %") && !text.contains("maxmemory-policy"),
            "{text}"
        );
    }

    #[test]
    fn only_a_setup_that_protects_the_other_keys_and_takes_all_writes_is_advised() {
        let in_database =
            "maxmemory auto maxmemory-policy noeviction maxmemory-policy-db 1 allkeys-lru";
        #[rustfmt::skip]
        let cases: [(Measured, &str); 4] = [
            (("volatile-lru", 25.0, 0.0, &[PROTECTS]), "Use volatile-lru: it misses 25.0 %"),
            (("volatile-lru", 25.0, 0.0, &[PROTECTS]), "If any key may be lost, use allkeys-lru"),
            (("volatile-lru", 10.0, 0.0, &[]), in_database),
            (("volatile-lru", 10.0, 5.0, &[PROTECTS]), in_database),
        ];
        for (volatile, part) in cases {
            let rows = [
                ("allkeys-lru", 20.0, 0.0, &[][..]),
                ("allkeys-lru database=1", 21.0, 0.0, &[PROTECTS]),
                volatile,
            ];
            let text = text_of("share=10", None, &rows);
            assert!(text.contains(part), "{text}");
        }

        let rows: [Measured; 2] = [
            ("noeviction", 30.0, 5.0, &[PROTECTS]),
            ("volatile-lru", 9.0, 0.0, &[]),
        ];
        let text = text_of(DECLARED, None, &rows);
        assert!(
            text.starts_with("Use noeviction") && text.contains("noeviction (default)"),
            "{text}"
        );
        assert!(text.contains("volatile-lru 9.0 % possible"), "{text}");

        let text = text_of(DECLARED, None, &[rows[1], ("allkeys-lru", 8.0, 0.0, &[])]);
        assert!(
            text.contains("noeviction was not measured") && !text.contains("Use noeviction"),
            "{text}"
        );
    }

    #[test]
    fn present_setup_is_changed_only_for_a_clear_gain() {
        #[rustfmt::skip]
        let cases: [(f64, &[&str], &str); 3] = [
            (19.5, &[PROTECTS], "Keep allkeys-lru: "),
            (18.0, &[PROTECTS], "Use allkeys-sieve: it misses 18.0 % of the reads, against 20.0 % with the present allkeys-lru"),
            (18.0, &[PROTECTS, TOO_SHORT], "Keep allkeys-lru. "),
        ];
        for (misses, notes, start) in cases {
            let rows = [
                ("allkeys-lru", 20.0, 0.0, notes),
                ("allkeys-sieve", misses, 0.0, notes),
            ];
            let text = text_of(DECLARED, Some("allkeys-lru"), &rows);
            assert!(text.starts_with(start), "{text}");
            assert!(
                text.contains("maxmemory 4000 ") && text.contains("allkeys-lru (present)"),
                "{text}"
            );
        }
    }

    #[test]
    fn database_of_which_only_a_sample_is_known_gets_no_promise() {
        let notes = &[PROTECTS, OWN_DATABASE, UNCHECKED_DATABASE];
        let rows: [Measured; 2] = [
            ("allkeys-lru", 8.0, 0.0, &[]),
            ("allkeys-lru database=1", 9.0, 0.0, notes),
        ];
        let text = text_of(DECLARED, None, &rows);
        for part in ["make sure that it holds nothing else", "none in the sample"] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn recording_gets_a_ranking_and_no_promise_until_the_user_names_the_evictable_keys() {
        let rows: [Measured; 2] = [
            ("allkeys-lru", 20.0, 0.0, &[]),
            ("volatile-lru", 18.0, 0.0, &[]),
        ];
        let text = text_of("workload=a", None, &rows);
        assert!(
            text.contains("volatile-lru has the fewest misses"),
            "{text}"
        );
        assert!(
            !text.contains("maxmemory-policy") && !text.contains("keys lost"),
            "{text}"
        );
    }
}
