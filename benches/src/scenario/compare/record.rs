//! The record of a comparison, and the rules for what may be in one table.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use super::Run;
use super::question::{LoadWords, Word};
use super::subjects::{About, SUBJECTS, Subject};
use crate::measure::comparison::{Comparison, Row, Score};
use crate::measure::machine::Machine;
use crate::scenario::{Results, SystemVersion};
use crate::server::systems::Kind;
use crate::trace::facts::Facts;

/// The JSON record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The machine and the time.
    pub(crate) machine: Machine,
    /// The measured servers.
    pub(crate) systems: Vec<SystemVersion>,
    /// The benchmarks, also those that did not fit into the time.
    pub(crate) sections: Vec<Section>,
}

/// A benchmark with its results.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Section {
    /// A short name: that of the subject, or of the row in the plan.
    pub(crate) name: String,
    /// The title on the page.
    pub(crate) title: String,
    /// What was measured.
    pub(crate) text: String,
    /// The command that repeats the measurement.
    pub(crate) command: String,
    /// The time of the last run, in seconds; 0 if it did not run.
    pub(crate) seconds: f64,
    /// How often it ran.
    pub(crate) runs: u32,
    /// The results.
    pub(crate) comparisons: Vec<Comparison>,
    /// The traces that were replayed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) traces: Vec<Facts>,
    /// Errors that ended a run, and other reasons why values are missing.
    pub(crate) error: Option<String>,
    /// What the user has compared; `None` for a row of a plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) asked: Option<Asked>,
}

/// What the user has compared, so that the same can be measured again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Asked {
    /// The words whose values are compared.
    pub(crate) rivals: Vec<Word>,
    /// Other options.
    pub(crate) options: Vec<String>,
}

impl Record {
    /// Reads a recorded run.
    ///
    /// # Errors
    /// If the file cannot be read or is not the record of a comparison.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path);
        let text = text.with_context(|| format!("reading {}", path.display()))?;
        let record = serde_json::from_str(&text);
        record.with_context(|| format!("{} is not the record of a comparison", path.display()))
    }

    /// Adds the results of one run to those of the runs before.
    ///
    /// # Errors
    /// If a server was replaced since the runs before, or if nothing could be measured of what the user has asked.
    pub(super) fn add(&mut self, run: &Run, results: Result<Results>, seconds: f64) -> Result<()> {
        let section = &mut self.sections[run.section];
        section.seconds = seconds;
        let results = match results {
            Ok(results) => results,
            Err(error) if section.asked.is_some() && section.runs == 0 => return Err(error),
            Err(error) => {
                section.add_error(&format!("{error:#}"));
                return Ok(());
            }
        };
        section.runs += 1;
        for remark in &results.remarks {
            section.add_error(remark);
        }
        if results.remarks.is_empty() && results.comparisons.iter().all(|one| one.rows.is_empty()) {
            let command = shell_line(&run.command);
            section.add_error(&format!(
                "'{command}' has no values for a table: run it alone to see its output"
            ));
        }
        section.add_traces(results.traces);
        for mut comparison in results.comparisons {
            if section.asked.is_some() {
                comparison
                    .rows
                    .iter_mut()
                    .for_each(|row| name_by_load(row, &run.load));
            }
            section.add(&comparison);
        }
        for system in results.head.systems {
            self.add_system(system)?;
        }
        Ok(())
    }

    /// Notes that there was no time for a run. The page lists those of a plan anyway.
    pub(super) fn leave_out(&mut self, run: &Run) {
        let section = &mut self.sections[run.section];
        if section.asked.is_some() {
            let words = run
                .load
                .iter()
                .map(|(word, value)| format!("{word}={value}"));
            let words = words.collect::<Vec<_>>().join(" ");
            section.add_error(&format!("no time was left for {words}"));
        }
    }

    /// Adds a server, which must be the same program as before.
    fn add_system(&mut self, system: SystemVersion) -> Result<()> {
        let known = self.systems.iter().find(|known| known.name == system.name);
        let Some(known) = known else {
            self.systems.push(system);
            return Ok(());
        };
        ensure!(
            known.build == system.build,
            "the build differs: {} was {} (build {}) in one run and {} (build {}) in the other. Measure both \
             in one run, one of them with --peer NAME=COMMAND",
            system.name,
            known.version,
            known.build,
            system.version,
            system.build
        );
        Ok(())
    }

    /// Adds the results of another run to the tables.
    ///
    /// # Errors
    /// If the runs differ in machine, build, data or load. The error says in what.
    pub(super) fn join(&mut self, other: Self) -> Result<()> {
        self.machine.ensure_same(&other.machine)?;
        for system in other.systems {
            self.add_system(system)?;
        }
        if self.sections.is_empty() {
            self.sections = other.sections;
            return Ok(());
        }
        for section in other.sections {
            let mut known = self.sections.iter_mut();
            match known.find(|known| known.name == section.name) {
                Some(known) => known.join(section)?,
                None => bail!(
                    "it measures something else: {} instead of {}",
                    section.title,
                    self.sections[0].title
                ),
            }
        }
        Ok(())
    }
}

impl Section {
    /// Adds an error, unless it is known.
    fn add_error(&mut self, text: &str) {
        match &mut self.error {
            Some(known) if known.contains(text) => {}
            Some(known) => known.push_str(&format!("; {text}")),
            None => self.error = Some(text.to_owned()),
        }
    }

    /// Adds the traces that are not known yet.
    fn add_traces(&mut self, traces: Vec<Facts>) {
        for facts in traces {
            if self.traces.iter().all(|known| known.trace != facts.trace) {
                self.traces.push(facts);
            }
        }
    }

    fn add(&mut self, comparison: &Comparison) {
        let mut known = self.comparisons.iter_mut();
        match known.find(|known| known.what == comparison.what) {
            Some(known) => known.merge(comparison),
            None if comparison.rows.is_empty() => {}
            None => self.comparisons.push(comparison.clone()),
        }
    }

    fn join(&mut self, other: Self) -> Result<()> {
        let (Some(asked), Some(theirs)) = (&mut self.asked, &other.asked) else {
            bail!("only comparisons of the user's choice can be joined, not those of a plan");
        };
        ensure!(
            asked.options == theirs.options,
            "the machine was used differently: with the options '{}' there, and '{}' here",
            theirs.options.join(" "),
            asked.options.join(" ")
        );
        for (word, values) in &theirs.rivals {
            match asked.rivals.iter_mut().find(|(known, _)| known == word) {
                Some((_, known)) => {
                    let new = values.iter().filter(|value| !known.contains(value));
                    let new: Vec<String> = new.cloned().collect();
                    known.extend(new);
                }
                None => asked.rivals.push((word.clone(), values.clone())),
            }
        }
        let rows = |section: &Self| -> Vec<LoadWords> {
            let rows = section.comparisons.iter().flat_map(|one| &one.rows);
            rows.map(|row| row.load.clone()).collect()
        };
        ensure_common_row(self.subject(), &rows(self), &rows(&other))?;
        self.runs = self.runs.min(other.runs);
        for comparison in &other.comparisons {
            self.add(comparison);
        }
        self.add_traces(other.traces);
        if let Some(error) = &other.error {
            self.add_error(error);
        }
        Ok(())
    }

    /// What the user has compared.
    fn subject(&self) -> Option<&'static Subject> {
        SUBJECTS.iter().find(|subject| subject.name == self.name)
    }

    /// The comparisons with short names of the rows, which contain only the words that differ; and the words that
    /// are the same in all rows.
    pub(crate) fn shortened(&self) -> (Vec<Comparison>, LoadWords) {
        let rows = self.comparisons.iter().flat_map(|one| &one.rows);
        let mut values: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (word, value) in rows.flat_map(|row| &row.load) {
            values.entry(word).or_default().insert(value);
        }
        let common = values.iter().filter(|(_, values)| values.len() == 1);
        let common: LoadWords = common
            .map(|(word, values)| ((*word).to_owned(), values.iter().copied().collect()))
            .collect();
        let mut comparisons = self.comparisons.clone();
        if self.asked.is_some() {
            let rows = self.comparisons.iter().flat_map(|one| &one.rows);
            let scores: Vec<&Score> = rows.flat_map(|row| &row.scores).collect();
            let prefix = common_prefix(&scores).to_owned();
            for row in comparisons.iter_mut().flat_map(|one| &mut one.rows) {
                row.name = self.short_name(row, &common);
                for score in &mut row.scores {
                    if let Some(short) = score.system.strip_prefix(&prefix) {
                        score.system = short.to_owned();
                    }
                }
            }
        }
        (comparisons, common)
    }

    fn short_name(&self, row: &Row, common: &LoadWords) -> String {
        let order = self.subject().map_or(&[][..], |subject| subject.loads);
        let words = || {
            order.iter().filter_map(|load| {
                let value = row.load.get(load.word)?;
                let text = match load.word {
                    "workload" | "trace" => value.clone(),
                    word => format!("{word} {value}"),
                };
                Some((load.word, text))
            })
        };
        let differing = words().filter(|(word, _)| !common.contains_key(*word));
        let differing: Vec<String> = differing.map(|(_, text)| text).collect();
        if !differing.is_empty() {
            return differing.join(", ");
        }
        let first = words().next();
        first.map_or_else(|| row.name.clone(), |(_, text)| text)
    }

    /// The command that repeats a row; `None` for a row of a plan.
    pub(crate) fn row_command(&self, row: &Row) -> Option<String> {
        let asked = self.asked.as_ref()?;
        let mut words = vec!["dovetail-bench".to_owned(), "compare".to_owned()];
        let rivals = asked.rivals.iter();
        words.extend(rivals.map(|(word, values)| format!("{word}={}", values.join(","))));
        for (index, load) in self.subject()?.loads.iter().enumerate() {
            let value = row.load.get(load.word);
            // The first word says what the load is. The others are left out where they are as usual.
            if let Some(value) =
                value.filter(|value| index == 0 || load.usual != Some(value.as_str()))
            {
                words.push(format!("{}={value}", load.word));
            }
        }
        words.extend(["--rounds".to_owned(), self.runs_of(row).to_string()]);
        words.extend(asked.options.iter().cloned());
        Some(shell_line(&words))
    }

    fn runs_of(&self, row: &Row) -> usize {
        let runs = row.scores.iter().map(|score| score.values.len());
        runs.max().unwrap_or(1)
    }
}

/// What the names of all systems begin with, up to the end of a word; empty if a server of another kind takes part.
fn common_prefix<'a>(scores: &[&'a Score]) -> &'a str {
    let Some(first) = scores.first().map(|score| score.system.as_str()) else {
        return "";
    };
    let shares = |length: usize| {
        let mut scores = scores.iter();
        scores.all(|score| {
            score.kind != Kind::Peer && score.system.get(..length) == first.get(..length)
        })
    };
    let ends = first.match_indices(['-', ' ']).map(|(at, _)| at + 1);
    let end = ends.filter(|end| shares(*end)).max();
    let has_several = scores.iter().any(|score| score.system != first);
    first
        .get(..end.filter(|_| has_several).unwrap_or(0))
        .unwrap_or("")
}

/// Gives a row the words of its whole load, and a name made of them.
fn name_by_load(row: &mut Row, common: &LoadWords) {
    for (word, value) in common {
        row.load
            .entry(word.clone())
            .or_insert_with(|| value.clone());
    }
    let words = row
        .load
        .iter()
        .map(|(word, value)| format!("{word}={value}"));
    row.name = words.collect::<Vec<_>>().join(" ");
}

/// Fails if two runs have no row with the same load, and names the words in which the most similar rows differ.
fn ensure_common_row(
    subject: Option<&Subject>,
    here: &[LoadWords],
    there: &[LoadWords],
) -> Result<()> {
    let differences = |one: &LoadWords, other: &LoadWords| -> Vec<String> {
        let words: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
        let words = words
            .into_iter()
            .filter(|word| one.get(*word) != other.get(*word));
        words.cloned().collect()
    };
    let pairs = here
        .iter()
        .flat_map(|one| there.iter().map(move |other| (one, other)));
    let nearest = pairs.min_by_key(|(one, other)| differences(one, other).len());
    let Some((one, other)) = nearest else {
        return Ok(());
    };
    let words = differences(one, other);
    if words.is_empty() {
        return Ok(());
    }
    let text = |load: &LoadWords| {
        let value = |word: &String| load.get(word).map_or("none", String::as_str).to_owned();
        let values = words.iter().map(|word| format!("{word}={}", value(word)));
        values.collect::<Vec<_>>().join(" ")
    };
    let is_about_data = |word: &String| {
        let loads = subject.map_or(&[][..], |subject| subject.loads);
        let mut loads = loads.iter();
        loads.any(|load| load.word == word && load.about == About::Data)
    };
    let what = if words.iter().all(is_about_data) {
        "the data differ"
    } else {
        "the load differs"
    };
    bail!("{what}: {} there, and {} here", text(other), text(one))
}

/// A command line for a shell.
pub(crate) fn shell_line(words: &[String]) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_=,.:/+%@".contains(letter);
    let quoted = words.iter().map(|word| {
        if !word.is_empty() && word.chars().all(is_plain) {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', "'\\''"))
        }
    });
    quoted.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(poller: &str, load: &[(&str, &str)], values: &[f64]) -> Record {
        let words = |(word, value): &(&str, &str)| ((*word).to_owned(), (*value).to_owned());
        let kind = Kind::Dovetail(poller.to_owned());
        let mut comparison = Comparison::less("us");
        comparison.add("row", poller, &kind, values.iter().copied());
        let common = load.iter().map(words).collect();
        name_by_load(&mut comparison.rows[0], &common);
        let section = Section {
            name: "requests".to_owned(),
            title: "Requests".to_owned(),
            comparisons: vec![comparison],
            asked: Some(Asked {
                rivals: vec![("poller".to_owned(), vec![poller.to_owned()])],
                options: Vec::new(),
            }),
            ..Section::default()
        };
        Record {
            systems: vec![SystemVersion {
                name: "dovetail".to_owned(),
                version: "dovetail 1".to_owned(),
                build: "a".to_owned(),
            }],
            sections: vec![section],
            ..Record::default()
        }
    }

    const LOAD: [(&str, &str); 3] = [("workload", "get"), ("clients", "16"), ("keys", "1000")];

    #[test]
    fn equal_loads_are_one_row_whose_command_has_all_rivals() {
        let mut both = record("epoll", &LOAD, &[1.0, 2.0]);
        both.join(record("io_uring", &LOAD, &[3.0])).unwrap();
        let section = &both.sections[0];
        assert_eq!(section.comparisons[0].rows.len(), 1);
        let row = &section.comparisons[0].rows[0];
        assert_eq!(row.scores.len(), 2);
        let command = "dovetail-bench compare poller=epoll,io_uring workload=get clients=16 keys=1000 --rounds 2";
        assert_eq!(section.row_command(row).unwrap(), command);
        assert_eq!(section.shortened().0[0].rows[0].name, "get");
    }

    type Change<'a> = &'a dyn Fn(&mut Record);

    #[test]
    fn unlike_runs_are_refused_with_what_differs() {
        let refused = |change: Change<'_>| {
            let mut other = record("io_uring", &LOAD, &[3.0]);
            change(&mut other);
            let joined = record("epoll", &LOAD, &[1.0]).join(other);
            joined.unwrap_err().to_string()
        };
        let keys = [("workload", "get"), ("clients", "16"), ("keys", "99")];
        let clients = [("workload", "get"), ("clients", "1"), ("keys", "1000")];
        let cases: [(Change<'_>, &str); 5] = [
            (
                &|other| *other = record("io_uring", &keys, &[3.0]),
                "the data differ: keys=99 there, and keys=1000 here",
            ),
            (
                &|other| *other = record("io_uring", &clients, &[3.0]),
                "the load differs: clients=1 there, and clients=16 here",
            ),
            (
                &|other| other.machine.cores = 64,
                "the machine differs: 64 cores there, and 0 cores here",
            ),
            (
                &|other| other.systems[0].build = "b".to_owned(),
                "the build differs: dovetail was",
            ),
            (
                &|other| other.sections[0].name = "snapshots".to_owned(),
                "it measures something else",
            ),
        ];
        for (change, expected) in cases {
            let error = refused(change);
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn common_beginning_of_names_is_left_out_unless_peers_take_part() {
        let prefix = |names: &[&str], kind: &Kind| {
            let score = |name: &&str| Score {
                system: (*name).to_owned(),
                kind: kind.clone(),
                values: Vec::new(),
            };
            let scores: Vec<Score> = names.iter().map(score).collect();
            common_prefix(&scores.iter().collect::<Vec<_>>()).to_owned()
        };
        let own = Kind::Dovetail("epoll".to_owned());
        assert_eq!(
            prefix(&["dovetail-epoll all", "dovetail-epoll async"], &own),
            "dovetail-epoll "
        );
        assert_eq!(
            prefix(&["dovetail-epoll", "dovetail-poll"], &own),
            "dovetail-"
        );
        assert_eq!(prefix(&["dovetail-epoll", "dovetail-epoll"], &own), "");
        assert_eq!(prefix(&["redis-8.0.6", "redis-8.2.3"], &Kind::Peer), "");
        assert_eq!(prefix(&["lru", "lfu"], &own), "");
    }

    #[test]
    fn run_without_values_and_remarks_gets_a_reason() {
        let run = Run {
            section: 0,
            command: vec!["quiet".to_owned()],
            load: LoadWords::new(),
            seconds: 1.0,
        };
        let results = crate::scenario::Head::default().results(vec![Comparison::less("us")]);
        let mut record = record("epoll", &LOAD, &[1.0]);
        record.add(&run, Ok(results), 1.0).unwrap();
        let reason = record.sections[0].error.as_deref().unwrap();
        assert!(reason.starts_with("'quiet' has no values"), "{reason}");
    }

    #[test]
    fn words_with_spaces_are_quoted() {
        let words = ["a=b,c", "it's", "x y"].map(str::to_owned);
        assert_eq!(shell_line(&words), "a=b,c 'it'\\''s' 'x y'");
    }
}
