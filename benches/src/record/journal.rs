//! Saves the results of a sweep as they arrive, so that it can resume after it was killed.
//!
//! The journal is a file beside that of `--json`. Its first line names the command and the build, and each further line
//! is one entry. It only grows, and a line counts only if it is complete, so the process may die at any byte.

use std::fs::{File, TryLockError};
use std::io::{BufRead as _, BufReader, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Record, Section};
use crate::version;

/// The last line of the journal of a sweep that has run to its end.
const END: &[u8] = b"\"end\"\n";

/// Where a sweep saves its results while it runs.
#[derive(Debug)]
pub(crate) struct Output {
    /// The file of `--json`.
    pub(crate) json: PathBuf,
    /// The run so far, without the results of the sweep.
    pub(crate) record: Record,
    /// The index of the sweep among the sections of `record`.
    pub(crate) section: usize,
}

impl Output {
    pub(crate) fn journal_path(&self) -> PathBuf {
        let mut path = self.json.clone().into_os_string();
        if self.section > 0 {
            path.push(format!(".{}", self.section));
        }
        path.push(".journal");
        path.into()
    }

    /// Writes the file of `--json`, with the `results` that the sweep has so far.
    pub(crate) fn save(&self, results: Section) -> Result<()> {
        let mut record = self.record.clone();
        record.sections[self.section].add_measured(results);
        record.write_to(&self.json)
    }
}

/// The first line of a journal.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    /// The parameters and options that the results depend on.
    pub(crate) command: String,
    pub(crate) build: String,
    /// As [`Record::runs`]. A resumed sweep keeps them, so that it cannot be joined with its own earlier results.
    pub(crate) runs: Vec<u64>,
}

/// A journal that is open for appending.
#[derive(Debug)]
pub(crate) struct Journal {
    file: File,
    path: PathBuf,
    pub(crate) header: Header,
}

impl Journal {
    /// Opens or creates a journal, and passes its entries to `apply`. Replaces the journal of another command or build,
    /// but fails if that sweep could still be resumed.
    pub(crate) fn open<E: DeserializeOwned>(
        path: &Path,
        header: Header,
        apply: impl FnMut(E),
    ) -> Result<Self> {
        let shown = path.display();
        let mut options = File::options();
        let opened = options.read(true).append(true).create(true).open(path);
        let file = opened.with_context(|| format!("writing {shown}"))?;
        // Some file systems of clusters have no locks, so other errors are ignored.
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            bail!("another process is writing {shown}: give each job its own --json file");
        }

        let mut journal = Self {
            file,
            path: path.to_owned(),
            header,
        };
        let valid_bytes = journal.read(apply).with_context(|| shown.to_string())?;
        journal.file.set_len(valid_bytes)?;
        if valid_bytes == 0 {
            journal.append(&journal.header)?;
        }
        Ok(journal)
    }

    /// Reads the entries up to the first damaged line. Returns the length of the part that is to be kept.
    fn read<E: DeserializeOwned>(&mut self, mut apply: impl FnMut(E)) -> Result<u64> {
        let mut reader = BufReader::new(&self.file);
        let mut line = Vec::new();
        reader.read_until(b'\n', &mut line)?;
        version::ensure_known(&line)?;
        let Some(found) = parsed::<Header>(&line) else {
            return Ok(0);
        };

        if found.command != self.header.command || found.build != self.header.build {
            let is_empty = reader.fill_buf()?.is_empty();
            ensure!(
                is_empty || has_ended(&mut reader)?,
                "it has the results of an unfinished sweep with another {}. Resume that sweep, delete the journal, or \
                 choose another --json file",
                if found.build == self.header.build {
                    format!("command ({})", found.command)
                } else {
                    "build".to_owned()
                }
            );
            return Ok(0);
        }

        self.header = found;
        let mut valid_bytes = line.len() as u64;
        loop {
            line.clear();
            reader.read_until(b'\n', &mut line)?;
            // The line that marks the end is dropped too, because the sweep goes on.
            let Some(entry) = parsed(&line) else {
                return Ok(valid_bytes);
            };
            apply(entry);
            valid_bytes += line.len() as u64;
        }
    }

    pub(crate) fn append(&self, entry: &impl Serialize) -> Result<()> {
        let mut line = serde_json::to_vec(entry)?;
        line.push(b'\n');
        self.write(&line)
    }

    /// Marks the sweep as finished, which lets another command replace the journal.
    pub(crate) fn end(self) -> Result<()> {
        self.write(END)
    }

    fn write(&self, line: &[u8]) -> Result<()> {
        let written = (&self.file).write_all(line);
        written.with_context(|| format!("writing {}", self.path.display()))
    }
}

/// The value in a line, if the line is complete and intact.
fn parsed<T: DeserializeOwned>(line: &[u8]) -> Option<T> {
    serde_json::from_slice(line.strip_suffix(b"\n")?).ok()
}

fn has_ended(reader: &mut BufReader<&File>) -> Result<bool> {
    reader.seek(std::io::SeekFrom::End(-i64::try_from(END.len())?))?;
    Ok(reader.fill_buf()? == END)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use dovetail_testkit::process::TempDir;

    use super::*;

    fn open(path: &Path, command: &str, build: &str) -> Result<(Journal, Vec<u32>)> {
        let header = Header {
            command: command.to_owned(),
            build: build.to_owned(),
            runs: Vec::new(),
        };
        let mut entries = Vec::new();
        let journal = Journal::open(path, header, |entry| entries.push(entry))?;
        Ok((journal, entries))
    }

    /// Closes a journal. A child that another test is starting can briefly share the file, and would keep it locked.
    fn close(journal: Journal) {
        journal.file.unlock().expect("the journal is locked");
    }

    #[test]
    fn journal_that_is_cut_at_any_byte_keeps_its_complete_entries() {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("whole");
        let (journal, _) = open(&path, "a", "1").unwrap();
        journal.append(&123).unwrap();
        journal.append(&456).unwrap();
        journal.end().unwrap();
        let whole = fs::read(&path).unwrap();

        for length in 0..=whole.len() {
            let path = folder.path().join(length.to_string());
            fs::write(&path, &whole[..length]).unwrap();
            let (journal, _) = open(&path, "a", "1").unwrap();
            journal.append(&789).unwrap();
            close(journal);

            let lines = whole[..length].iter().filter(|&&byte| byte == b'\n');
            let mut expected = vec![123, 456];
            expected.truncate(lines.count().saturating_sub(1));
            expected.push(789);
            assert_eq!(open(&path, "a", "1").unwrap().1, expected, "{length}");
        }
    }

    #[test]
    fn journal_of_another_sweep_is_replaced_only_after_its_end() {
        let folder = TempDir::new().unwrap();
        let [running, killed, ended] =
            ["running", "killed", "ended"].map(|name| folder.path().join(name));
        let (journal, _) = open(&running, "a", "1").unwrap();
        journal.append(&123).unwrap();
        let error = |path, command, build| format!("{:#}", open(path, command, build).unwrap_err());
        assert!(error(&running, "a", "1").contains("another process"));

        for (command, build, part) in [
            ("b", "1", "another command (a)"),
            ("a", "2", "another build"),
        ] {
            fs::remove_file(&killed).ok();
            fs::copy(&running, &killed).unwrap();
            assert!(error(&killed, command, build).contains(part), "{part}");
        }

        journal.end().unwrap();
        fs::copy(&running, &ended).unwrap();
        assert!(open(&ended, "b", "1").unwrap().1.is_empty());
    }
}
