//! Collects the lines of a sweep as they arrive, and saves them, so that any sweep can be resumed and extended.
//!
//! The file of `--json` is the only state. It is replaced as a whole, so the process may die at any moment. A run begins
//! with the rows of that file as its [`Spare`] rows, takes over those that it asks for, and measures the rounds that they lack.
//!
//! Invariants: 1. a row is taken over only if the programs, files and options on which it depends are unchanged;
//! 2. no finished row is lost: it stays in the file, or the file is copied before it is replaced.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, TryLockError};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::row::{self, Key, Line};
use super::{Metric, Record, Row, Run, Section};
use crate::report::print_aside;
use crate::server::SystemVersion;
use crate::server::variants::SERVER;
use crate::trace::TraceStats;

/// After writing the file, a sweep waits this many times as long as that took. The file grows with each result, so writing
/// it each time would take quadratic time.
const SAVE_PAUSE_FACTOR: u32 = 20;

/// Results of earlier commands that the present one has not asked for. A later one can take them over.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Spare {
    #[serde(serialize_with = "as_list", deserialize_with = "by_key")]
    rows: BTreeMap<Key, SpareRow>,
    traces: Vec<TraceStats>,
    systems: Vec<SystemVersion>,
}

/// Rows of different commands can have the same name, so each keeps the directives of its server.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct SpareRow {
    #[serde(flatten)]
    row: Row,
    directives: Option<BTreeMap<String, String>>,
}

impl Spare {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

fn as_list<S: Serializer>(rows: &BTreeMap<Key, SpareRow>, json: S) -> Result<S::Ok, S::Error> {
    json.collect_seq(rows.values())
}

fn by_key<'de, D: Deserializer<'de>>(json: D) -> Result<BTreeMap<Key, SpareRow>, D::Error> {
    let rows = Vec::<SpareRow>::deserialize(json)?;
    Ok(rows
        .into_iter()
        .map(|spare| (spare.row.key(), spare))
        .collect())
}

#[derive(Debug, Default)]
pub(crate) struct Notebook {
    pub(crate) record: Record,
    /// The index of the section that is being measured.
    pub(crate) current: usize,
    /// The rows that each section has asked for.
    slots: HashMap<(usize, Key), Slot>,
    file: Option<ResultFile>,
    /// The number of lines that earlier runs have measured for this one.
    taken_over: usize,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    /// The rows are shown in the order in which they were first asked for.
    rank: usize,
    /// The index among the rows of the section, once there is a result.
    index: Option<usize>,
    has_failed: bool,
}

#[derive(Debug)]
struct ResultFile {
    path: PathBuf,
    /// True if the file has results that the next version of it will lack.
    needs_copy: bool,
    next_save: Instant,
    _lock: Option<Lock>,
}

impl Notebook {
    /// A notebook that saves nothing. The last of the record's runs is the present one.
    pub(crate) fn new(record: Record) -> Self {
        Self {
            record,
            ..Self::default()
        }
    }

    /// From now on saves to `path`, and offers the rows that it has already. The sections must have their `inputs`.
    pub(crate) fn resume(&mut self, path: &Path) -> Result<()> {
        let lock = Lock::take(path)?;
        // A file that has no results is replaced.
        let earlier = Record::read_from(path).unwrap_or_default();

        let (mut is_resumed, mut needs_copy, mut was_disturbed) = (false, false, false);
        let mut sections = self
            .record
            .sections
            .iter_mut()
            .map(Some)
            .collect::<Vec<_>>();
        for mut old in earlier.sections {
            let is_same = |own: &mut &mut Section| {
                let mut inputs = own.inputs.iter();
                own.name == old.name
                    && inputs.all(|(name, stamp)| old.inputs.get(name) == Some(stamp))
            };
            match sections.iter_mut().find_map(|own| own.take_if(is_same)) {
                Some(own) => {
                    was_disturbed |= old.drop_disturbed(&own.command);
                    own.take_over(old, &earlier.systems);
                    is_resumed = true;
                }
                None => needs_copy |= !old.rows.is_empty() || !old.spare.is_empty(),
            }
        }

        if is_resumed {
            self.record.runs.splice(..0, earlier.runs);
        }
        if needs_copy {
            print_aside(&format!(
                "{} has results of another build, machine, benchmark, seed or option, which cannot be used.",
                path.display()
            ));
        }
        if was_disturbed {
            print_aside("Other programs have disturbed some rows, so these are measured again.");
        }
        self.file = Some(ResultFile {
            path: path.to_owned(),
            needs_copy: needs_copy || was_disturbed,
            next_save: Instant::now(),
            _lock: lock,
        });
        Ok(())
    }

    pub(crate) fn section(&mut self) -> &mut Section {
        &mut self.record.sections[self.current]
    }

    /// Notes the fingerprint of the program or file that `column=value` stands for. If it has changed, the earlier rows with
    /// that value are measured again.
    pub(crate) fn note_input(&mut self, column: &str, value: &str, stamp: &str) {
        let section = &mut self.record.sections[self.current];
        let Some(file) = &mut self.file else {
            return;
        };
        let earlier = section
            .inputs
            .insert(format!("{column}={value}"), stamp.to_owned());
        if earlier.is_none_or(|earlier| earlier == stamp) {
            return;
        }

        let spare = &mut section.spare;
        let depends = |_: &Key, SpareRow { row, .. }: &mut SpareRow| match column {
            SERVER => row.server == value,
            _ => row.scenario.given(column) == Some(value),
        };
        let outdated = Vec::from_iter(
            spare
                .rows
                .extract_if(.., depends)
                .map(|(_, spare)| spare.row),
        );
        if column == SERVER {
            spare
                .systems
                .retain(|system| outdated.iter().all(|row| row.system != system.name));
        }
        if !outdated.is_empty() {
            print_aside(&format!(
                "The file of {value} has changed, so it is measured again."
            ));
            file.needs_copy = true;
        }
    }

    /// The lines that exist for the row that `asked` describes. The row now belongs to this run.
    pub(crate) fn lines_of(&mut self, asked: &Row) -> &[Line] {
        let key = asked.key();
        let spare = self.section().spare.rows.remove(&key);
        let index = match spare {
            Some(spare) => Some(self.take_over(spare, &asked.system)),
            None => self.slot(key).index,
        };
        index.map_or(&[], |index| {
            &self.record.sections[self.current].rows[index].lines
        })
    }

    /// The statistics of a trace that earlier runs have read.
    pub(crate) fn known_trace(&self, name: &str) -> Option<&TraceStats> {
        let spare = &self.record.sections[self.current].spare;
        spare.traces.iter().find(|stats| stats.trace == name)
    }

    fn slot(&mut self, key: Key) -> &mut Slot {
        let new = Slot {
            rank: self.slots.len(),
            index: None,
            has_failed: false,
        };
        self.slots.entry((self.current, key)).or_insert(new)
    }

    /// Makes a spare row one of the results, under today's `name`. Returns its index.
    fn take_over(&mut self, spare: SpareRow, name: &str) -> usize {
        let Record {
            systems, sections, ..
        } = &mut self.record;
        let row = sections[self.current].adopt(spare, name, systems);
        self.taken_over += row.lines.len();
        self.add_lines(row)
    }

    /// Adds the lines of a row, unless it has their round already. Returns the index of the row.
    fn add_lines(&mut self, row: Row) -> usize {
        let end = self.section().rows.len();
        let index = *self.slot(row.key()).index.get_or_insert(end);
        let rows = &mut self.section().rows;
        match rows.get_mut(index) {
            Some(known) if row.lines.iter().any(|line| known.has_round(line.round)) => {}
            Some(known) => {
                known.add_rounds(row);
                known.sort_lines();
            }
            None => rows.push(row),
        }
        index
    }

    /// Adds what this run has measured. Each row and each failure has one line.
    pub(crate) fn add(&mut self, mut results: Section) {
        let run = self.record.runs.len().saturating_sub(1);
        let all = results.rows.iter_mut().chain(&mut results.failures);
        all.flat_map(|row| &mut row.lines)
            .for_each(|line| line.run = run);

        let mut keys = Vec::new();
        for row in std::mem::take(&mut results.rows) {
            keys.push(row.key());
            self.add_lines(row);
        }
        for failure in &results.failures {
            keys.push(failure.key());
            self.slot(failure.key()).has_failed = true;
        }
        // The rounds that went well would be a biased sample.
        for key in keys {
            if let Slot {
                has_failed: true,
                index: Some(index),
                ..
            } = *self.slot(key)
            {
                let row = &mut self.section().rows[index];
                row.invalidate("a round has failed");
                row.is_partial = true;
            }
        }
        self.section().add_conditions(results);
    }

    /// Notes how much of its cores other programs have used while this run measured these rounds.
    pub(crate) fn note_load(&mut self, rounds: &Range<u32>, percent: Option<f64>) {
        let run = self.record.runs.len().saturating_sub(1);
        let section = self.section();
        for line in section.rows.iter_mut().flat_map(|row| &mut row.lines) {
            if line.run == run && rounds.contains(&line.round) {
                line.other_load = percent;
            }
        }
        section.collect_loads();
    }

    /// Puts the rows of the section into the order in which they were asked for.
    pub(crate) fn sort(&mut self) {
        let mut rows = std::mem::take(&mut self.section().rows);
        rows.sort_by_cached_key(|row| self.slot(row.key()).rank);
        for (index, row) in rows.iter().enumerate() {
            self.slot(row.key()).index = Some(index);
        }
        self.section().rows = rows;
    }

    /// Computes `metrics` for all lines of the section. `relate` puts them into the rows of one scenario in one round.
    pub(crate) fn derive(&mut self, metrics: &[Metric], relate: impl Fn(&mut [Row])) {
        self.sort();
        for rows in self
            .section()
            .rows
            .chunk_by_mut(|one, other| one.scenario == other.scenario)
        {
            row::derive(rows, metrics, &relate);
        }
    }

    pub(crate) fn is_save_due(&self) -> bool {
        self.file
            .as_ref()
            .is_some_and(|file| Instant::now() >= file.next_save)
    }

    /// Writes the file, unless that was done a moment ago.
    pub(crate) fn save_if_due(&mut self) -> Result<()> {
        let is_due = self.is_save_due();
        // A typing error must not replace the results of an earlier run.
        let Some(file) = self
            .file
            .as_mut()
            .filter(|_| is_due && !self.record.is_empty())
        else {
            return Ok(());
        };
        let begin = Instant::now();
        file.copy_if_needed()?;
        self.record.write_to(&file.path)?;
        file.next_save = Instant::now() + SAVE_PAUSE_FACTOR * begin.elapsed();
        Ok(())
    }

    /// Ends the run, and tells the user what it has taken over. The caller writes the file for the last time.
    pub(crate) fn finish(mut self) -> Result<Record> {
        if let Some(file) = self.file.as_mut().filter(|_| !self.record.is_empty()) {
            file.copy_if_needed()?;
            let path = file.path.display();
            if self.taken_over > 0 {
                let count = self.taken_over;
                print_aside(&format!(
                    "Resumed: {path} had {count} of these measurements. To make them again, delete it."
                ));
            }
            let spare: usize = self
                .record
                .sections
                .iter()
                .map(|one| one.spare.rows.len())
                .sum();
            if spare > 0 {
                print_aside(&format!(
                    "{path} keeps {spare} rows that this command does not ask for. `compare` shows all."
                ));
            }
        }

        for section in &mut self.record.sections {
            section.coverage.is_unfinished = false;
        }
        self.record.drop_mixed_times();
        Ok(self.record)
    }
}

impl Record {
    /// Makes results of all rows that the last command has not asked for.
    pub(crate) fn with_spare_rows(mut self) -> Self {
        for section in self.sections.iter_mut().filter(|one| !one.spare.is_empty()) {
            let named = section
                .rows
                .iter()
                .map(|row| (row.system.clone(), row.system_columns()));
            let mut systems = HashMap::<_, _>::from_iter(named);
            for spare in std::mem::take(&mut section.spare.rows).into_values() {
                let (row, columns) = (&spare.row, spare.row.system_columns());
                let name =
                    if *systems.entry(row.system.clone()).or_insert(columns.clone()) == columns {
                        row.system.clone()
                    } else {
                        format!("{} {}", row.server, row.settings)
                    };
                let row = section.adopt(spare, &name, &mut self.systems);
                section.rows.push(row);
            }

            let mut traces = std::mem::take(&mut section.spare.traces);
            traces.retain(|stats| {
                section
                    .traces
                    .iter()
                    .all(|known| known.trace != stats.trace)
            });
            section.traces.extend(traces);
            section.collect_loads();
        }
        self
    }

    /// Writes the finished results. If that would lose some of those that the file has, it is copied first.
    pub(crate) fn replace(&self, path: &Path, is_resumed: bool) -> Result<()> {
        let lacks_times = self
            .sections
            .iter()
            .any(|one| one.coverage.has_several_machines);
        let may_lose = (lacks_times || !is_resumed) && path.is_file();
        if may_lose && let Ok(earlier) = Self::read_from(path) {
            let is_included = |old: &Run| self.runs.iter().any(|run| run.id == old.id);
            let rows = earlier.sections.iter().flat_map(|section| &section.rows);
            let has_times = rows
                .flat_map(|row| &row.metrics)
                .any(|metric| metric.unit().is_time());
            if (lacks_times && has_times) || !earlier.runs.iter().all(is_included) {
                copy_aside(path)?;
            }
        }
        self.write_to(path)
    }
}

impl Section {
    /// Gives a spare row its `name`, and notes the version and the directives of its server under that.
    fn adopt(&mut self, spare: SpareRow, name: &str, systems: &mut Vec<SystemVersion>) -> Row {
        let SpareRow {
            mut row,
            directives,
        } = spare;
        let version = self.spare.systems.iter().find(|one| one.name == row.system);
        if let Some(version) = version.filter(|_| systems.iter().all(|one| one.name != name)) {
            systems.push(SystemVersion {
                name: name.to_owned(),
                ..version.clone()
            });
        }
        if let Some(directives) = directives {
            self.settings.add(name.to_owned(), directives);
        }
        name.clone_into(&mut row.system);
        row
    }

    fn collect_loads(&mut self) {
        let lines = self.rows.iter().flat_map(|row| &row.lines);
        let loads = lines.filter_map(|line| Some(((line.round, line.run), line.other_load?)));
        self.other_load = BTreeMap::from_iter(loads).into_values().collect();
    }

    /// Removes the rows with a disturbed round if their finished `command` is repeated, as the report advises. Returns whether
    /// there were any. A sweep that was killed or is extended keeps them, or it might never end on a busy machine.
    fn drop_disturbed(&mut self, command: &str) -> bool {
        let count = self.rows.len();
        if self.command == command && !self.coverage.is_unfinished && !self.is_sweep() {
            self.rows
                .retain(|row| !row.lines.iter().any(Line::is_disturbed));
        }
        self.rows.len() < count
    }

    /// Makes the results of the `old` section spare ones. `systems` has the versions for its rows.
    fn take_over(&mut self, old: Self, systems: &[SystemVersion]) {
        let mut spare = old.spare;
        for row in old.rows.into_iter().filter(|row| !row.is_partial) {
            let directives = old.settings.of(&row.system).cloned();
            spare.rows.insert(row.key(), SpareRow { row, directives });
        }
        spare
            .traces
            .retain(|stats| old.traces.iter().all(|newer| newer.trace != stats.trace));
        spare.traces.extend(old.traces);
        spare
            .systems
            .retain(|one| systems.iter().all(|newer| newer.name != one.name));
        spare.systems.extend_from_slice(systems);

        self.spare = spare;
        self.inputs = old.inputs;
        self.chosen = old.chosen;
        self.seconds = old.seconds;
    }
}

impl ResultFile {
    fn copy_if_needed(&mut self) -> Result<()> {
        if std::mem::take(&mut self.needs_copy) {
            copy_aside(&self.path)?;
        }
        Ok(())
    }
}

/// Copies a file to the first free one of the names `FILE.old`, `FILE.old2`, and so on.
fn copy_aside(path: &Path) -> Result<()> {
    let mut copy = path.with_added_extension("old");
    let mut number = 1;
    while copy.exists() {
        number += 1;
        copy.set_extension(format!("old{number}"));
    }
    fs::copy(path, &copy).with_context(|| format!("writing {}", copy.display()))?;
    print_aside(&format!(
        "The earlier results are now in {}.",
        copy.display()
    ));
    Ok(())
}

/// Keeps two processes from replacing each other's results. The file itself cannot be locked, because each save replaces it.
#[derive(Debug)]
struct Lock {
    path: PathBuf,
    _file: File,
}

impl Lock {
    /// `None` where no lock can be had, as on some file systems of clusters.
    fn take(results: &Path) -> Result<Option<Self>> {
        let path = results.with_added_extension("lock");
        // A link may be /dev/stdout.
        let Some(file) = (!results.is_symlink())
            .then(|| File::create(&path).ok())
            .flatten()
        else {
            return Ok(None);
        };
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            bail!(
                "another process is writing {}: give each job its own --json file",
                results.display()
            );
        }
        Ok(Some(Self { path, _file: file }))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // A file that stays is used again.
        fs::remove_file(&self.path).ok();
    }
}
