//! Lists the traces that the user has chosen, without reading them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, bail, ensure};

use super::files::Folder;
use super::synthetic::SHAPES;
use super::{BUILT_IN, Format, TextOptions, TraceSelection};
use crate::escape::shell_line;
use crate::report::print_text;

/// A trace that can be loaded.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) name: String,
    /// `None` for a built-in or generated trace.
    pub(super) path: Option<PathBuf>,
    pub(crate) stamp: Stamp,
}

/// Tells whether a file has changed, without reading it. It is all zeros if there is no file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) bytes: u64,
    /// The time since 1970.
    modified: Duration,
}

impl Stamp {
    /// `None` unless there is a file.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let metadata = path.metadata().ok().filter(|metadata| !metadata.is_dir())?;
        let modified = metadata.modified().ok()?.duration_since(UNIX_EPOCH);
        Some(Self {
            bytes: metadata.len(),
            modified: modified.unwrap_or_default(),
        })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes at {:?}", self.bytes, self.modified)
    }
}

impl TraceSelection {
    /// The chosen traces. A file of the directory replaces a built-in or generated trace of the same name. Fails if a name
    /// is unknown, or an option applies to no file.
    pub(crate) fn sources(&self) -> Result<Vec<Source>> {
        let folder = match &self.folder {
            Some(path) => Folder::list(path, self.format)?,
            None => Folder::default(),
        };
        if !folder.unknown.is_empty() {
            let files = folder.unknown.join(", ");
            print_text(&format!(
                "Skipped {files}: the names tell no format. Pass format= to read them."
            ));
        }

        let files = folder.traces.iter();
        let files: BTreeMap<&str, &Path> = files.map(|(name, path)| (&**name, &**path)).collect();
        let mut without_file = Vec::from_iter(BUILT_IN.iter().map(|(name, _)| *name));
        without_file.extend(SHAPES.map(|(name, _)| name));
        without_file.retain(|name| !files.contains_key(name));
        let names: Vec<&str> = match (self.names.len(), files.len()) {
            (0, 0) => without_file.clone(),
            (0, _) => files.keys().copied().collect(),
            _ => self.names.iter().map(String::as_str).collect(),
        };

        let mut sources = Vec::new();
        for name in names {
            let path = if let Some(&path) = files.get(name) {
                Some(path)
            } else if without_file.contains(&name) {
                None
            } else if Path::new(name).is_dir() {
                bail!(
                    "{name} is a folder: for all its traces, write {}",
                    shell_line(&[format!("traces={name}")])
                )
            } else if name.contains(['/', '.']) || Path::new(name).exists() {
                Some(Path::new(name))
            } else {
                let known = Vec::from_iter(files.keys().chain(&without_file).copied()).join(", ");
                bail!("no trace is called '{name}'; there are {known}, and files by their path")
            };
            sources.push(Source {
                name: name.to_owned(),
                path: path.map(Path::to_owned),
                stamp: path.and_then(Stamp::of).unwrap_or_default(),
            });
        }

        let mut paths = sources.iter().filter_map(|source| source.path.as_deref());
        ensure!(
            self.format.is_none() || paths.clone().next().is_some(),
            "format= applies to files, but all traces are built in or generated"
        );
        let is_text = |path| matches!(self.format.or(Format::of_path(path)), Some(Format::Text(_)));
        ensure!(
            self.text == TextOptions::default() || paths.any(is_text),
            "columns=, separator=, header= and time-unit= apply to text files, but none of the traces is one"
        );
        Ok(sources)
    }
}
