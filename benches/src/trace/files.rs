//! Finds trace files, tells their formats, and reads them.

use std::collections::HashMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use super::input::Input;
use super::rows::Text;
use super::text::{self, Dialect};
use super::{Trace, TraceSelection, TraceStats, binary, blocks, format, monitor};
use crate::escape::for_terminal;
use crate::parameters::{Value, Values};

/// In a trace with more requests than this, some key must repeat.
const FEW_REQUESTS: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Text(Dialect),
    OracleGeneral,
    Lcs,
    Vscsi,
    /// The traces of the ARC paper.
    Lis,
    /// The traces of the LIRS paper.
    Lirs,
    /// Dovetail's own format.
    Dvt,
    /// The output of `redis-cli MONITOR`.
    Monitor,
}

/// The values of the parameter `format`.
const FORMATS: [(&str, Format); 10] = [
    ("csv", Format::Text(Dialect::Any)),
    ("txt", Format::Text(Dialect::WholeLines)),
    ("twitter", Format::Text(Dialect::Twitter)),
    ("oracleGeneral", Format::OracleGeneral),
    ("lcs", Format::Lcs),
    ("vscsi", Format::Vscsi),
    ("lis", Format::Lis),
    ("lirs", Format::Lirs),
    ("dvt", Format::Dvt),
    ("monitor", Format::Monitor),
];

impl Value for Format {
    type Read<'a> = Self;
    const VALUES: Values = Values::OneOf(|| FORMATS.map(|(name, _)| name).into());

    fn parse(name: &str) -> Option<Self> {
        let found = FORMATS.iter().find(|(known, _)| *known == name);
        found.map(|&(_, format)| format)
    }
}

impl Format {
    /// Derives the name of a trace and its format from the name of its file.
    fn of_file_name(file: &str) -> Option<(String, Self)> {
        const ORACLE_GENERAL: &str = ".oraclegeneral";
        // Windows ignores the case of names. The name of the trace keeps it.
        let lower = file.to_ascii_lowercase();
        let lower = lower.strip_suffix(".zst").unwrap_or(&lower);
        let lower = lower.strip_suffix(".gz").unwrap_or(lower);
        let lower = lower.strip_suffix(".bin").unwrap_or(lower);
        let file = &file[..lower.len()];

        let (stem, extension) = lower.rsplit_once('.').unwrap_or((lower, ""));
        let format = match extension {
            "dvt" => Self::Dvt,
            "lcs" => Self::Lcs,
            "vscsi" | "vscsitrace" => Self::Vscsi,
            "csv" | "tsv" | "txt" => Self::Text(Dialect::Any),
            "lis" => Self::Lis,
            "trace" | "trc" if !lower.contains(ORACLE_GENERAL) => Self::Lirs,
            "sort" => Self::Text(Dialect::Twitter),
            _ if is_name_of_twitter(lower) => {
                return Some((file.to_owned(), Self::Text(Dialect::Twitter)));
            }
            // Published names can go on, as in `cluster52.oracleGeneral.sample10.zst`.
            _ => {
                let (name, rest) = file.split_at(lower.find(ORACLE_GENERAL)?);
                let rest = &rest[ORACLE_GENERAL.len()..];
                return Some((format!("{name}{rest}"), Self::OracleGeneral));
            }
        };
        Some((file[..stem.len()].to_owned(), format))
    }

    /// The format that the name of the file at `path` tells.
    pub(super) fn of_path(path: &Path) -> Option<Self> {
        let file = path.file_name()?.to_string_lossy();
        Self::of_file_name(&file).map(|(_, format)| format)
    }

    /// The format of a file that begins with a magic number, or with a line of MONITOR.
    fn of_contents(head: &[u8]) -> Option<Self> {
        if head.starts_with(format::MAGIC) {
            return Some(Self::Dvt);
        }
        if monitor::is_recording(head) {
            return Some(Self::Monitor);
        }
        head.starts_with(&binary::LCS_MAGIC).then_some(Self::Lcs)
    }
}

/// Whether this is a name such as `cluster001`, `cluster52.0` or `cluster52.sort.sample10`.
fn is_name_of_twitter(file: &str) -> bool {
    let Some(rest) = file.strip_prefix("cluster") else {
        return false;
    };
    let is_number = |part: &str| part.parse::<u32>().is_ok();
    rest.split('.')
        .all(|part| part == "sort" || is_number(part.trim_start_matches("sample")))
}

fn format_remedy() -> String {
    format!(
        "pass format= with one of {}",
        FORMATS.map(|(name, _)| name).join(", ")
    )
}

/// Reads the file at `path` as the trace `name`.
pub(super) fn read(name: &str, path: &Path, selection: &TraceSelection) -> Result<Trace> {
    let file = File::open(path)?;
    let bar = progress(name, file.metadata()?.len())?;
    let Input { head, mut reader } = Input::open(bar.wrap_read(file))?;

    let by_contents = Format::of_contents(&head);
    ensure!(
        by_contents.is_none() || selection.format.is_none() || by_contents == selection.format,
        "has the header of another format: leave out format="
    );
    let by_name = Format::of_path(path);
    let Some(format) = by_contents.or(selection.format).or(by_name) else {
        bail!("its name does not tell its format: {}", format_remedy());
    };

    let mut all = selection.builder()?;
    let read_as = match format {
        Format::Text(dialect) => {
            let text = Text::decode(reader)?;
            ensure!(
                !text.is_binary(),
                "has NUL bytes, so it is not text, or is UTF-16 without a byte order mark: save it as UTF-8, or {}",
                format_remedy()
            );
            text::read(text, dialect, selection.text, &mut all)?
        }
        Format::OracleGeneral => binary::oracle_general(&mut reader, &mut all)?,
        Format::Lcs => binary::lcs(&mut reader, &mut all)?,
        Format::Vscsi => binary::vscsi(&head, &mut reader, &mut all)?,
        Format::Lis => blocks::lis(Text::decode(reader)?, &mut all)?,
        Format::Lirs => blocks::lirs(Text::decode(reader)?, &mut all)?,
        Format::Dvt => format::parse(&mut reader, &mut all)?,
        Format::Monitor => monitor::read(Text::decode(reader)?, &mut all)?,
    };
    let is_cut = all.is_full();
    let trace = all.finish(name, read_as)?;

    // Such a trace says nothing about a cache. Most likely, its keys are really row numbers or times.
    let TraceStats { requests, keys, .. } = trace.stats;
    if requests > FEW_REQUESTS && keys == requests {
        let remedy = match format {
            Format::Text(_) => {
                "name the column with the keys, as in columns=2 or columns=2:3 with sizes"
            }
            _ => "check that the file has this format, or pass format=",
        };
        let more = if is_cut {
            ", or read more of its requests"
        } else {
            ""
        };
        let read_as = &trace.stats.read_as;
        bail!(
            "no key repeats in {requests} requests, so every policy would always miss. It was read as {read_as}: {remedy}{more}"
        );
    }
    Ok(trace)
}

/// A progress bar on standard error, for reading a file of `bytes`.
fn progress(name: &str, bytes: u64) -> Result<ProgressBar> {
    let template = "[{elapsed_precise}] {bar:30} {percent:>3}% {eta} left, reading {wide_msg}";
    Ok(ProgressBar::new(bytes)
        .with_style(ProgressStyle::with_template(template)?)
        .with_message(for_terminal(name))
        .with_finish(ProgressFinish::AndClear))
}

/// The files of a directory.
#[derive(Debug, Default)]
pub(super) struct Folder {
    /// The name and the path of each trace, sorted by name.
    pub(super) traces: Vec<(String, PathBuf)>,
    /// The files whose names do not tell a format.
    pub(super) unknown: Vec<String>,
}

impl Folder {
    /// Lists a directory. With a `format`, every file is a trace, apart from documents and hidden files.
    pub(super) fn list(path: &Path, format: Option<Format>) -> Result<Self> {
        let shown = path.display();
        let mut found = Vec::new();
        let mut folder = Self::default();
        for entry in fs::read_dir(path).with_context(|| format!("reading {shown}"))? {
            let entry = entry.with_context(|| format!("reading {shown}"))?;
            let file = entry.file_name().to_string_lossy().into_owned();
            match Format::of_file_name(&file) {
                _ if is_document(&file) => {}
                Some((name, _)) => found.push((name, file)),
                None if entry.path().is_dir() => {}
                None if format.is_some() => found.push((file.clone(), file)),
                None => folder.unknown.push(file),
            }
        }
        ensure!(
            !found.is_empty(),
            "{shown} contains no trace whose name tells its format: {}",
            format_remedy()
        );

        // If a trace is there in several formats, only the whole file names tell them apart.
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for (name, _) in &found {
            *counts.entry(name).or_default() += 1;
        }
        for (name, file) in &found {
            let name = if counts[name.as_str()] == 1 {
                name
            } else {
                file
            };
            folder.traces.push((name.clone(), path.join(file)));
        }
        folder.traces.sort();
        folder.unknown.sort();
        Ok(folder)
    }
}

/// Whether a file is hidden, describes the traces, or has the results of a benchmark.
fn is_document(file: &str) -> bool {
    let file = file.to_ascii_lowercase();
    let starts = [".", "readme", "license"];
    let ends = [".md", ".html", ".json", ".journal", ".unfinished"];
    starts.iter().any(|start| file.starts_with(start)) || ends.iter().any(|end| file.ends_with(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_file_tells_the_format_and_the_name_of_the_trace() {
        for (file, name, format) in [
            ("keys.dvt.zst", "keys", "dvt"),
            ("P6.lis.zst", "P6", "lis"),
            ("loop.trace.gz", "loop", "lirs"),
            ("w.1.csv", "w.1", "csv"),
            ("Monday.CSV.GZ", "Monday", "csv"),
            ("cloudPhysicsIO.txt", "cloudPhysicsIO", "csv"),
            ("cloudPhysicsIO.vscsi", "cloudPhysicsIO", "vscsi"),
            (
                "cloudPhysicsIO.vscsi.lcs.zst",
                "cloudPhysicsIO.vscsi",
                "lcs",
            ),
            ("w44.oracleGeneral.bin.zst", "w44", "oracleGeneral"),
            (
                "cluster52.oracleGeneral.sample10.zst",
                "cluster52.sample10",
                "oracleGeneral",
            ),
            ("cluster001", "cluster001", "twitter"),
            ("cluster52.0.zst", "cluster52.0", "twitter"),
            ("cluster52.sort.zst", "cluster52", "twitter"),
            (
                "cluster52.sort.sample10.zst",
                "cluster52.sort.sample10",
                "twitter",
            ),
        ] {
            let expected = (name.to_owned(), Format::parse(format).unwrap());
            assert_eq!(Format::of_file_name(file), Some(expected));
        }
        for file in ["README.md", "cluster", "clusters.zst", "trace.bin"] {
            assert_eq!(Format::of_file_name(file), None, "{file}");
        }
    }
}
