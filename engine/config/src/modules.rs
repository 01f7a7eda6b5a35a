//! The `loadmodule` lines of the modules that come with Redis and Valkey, and the directives that their arguments set.

use crate::error::ConfigError;
use crate::{Config, Directive, find};

const NO_MODULES: &str = "Dovetail cannot load modules from files, so this module's commands would be missing. If no \
    client uses them, remove this line. The module's stored data will be kept.";

/// The files of the modules that are built into this server.
const BUILT_IN: &[&str] = &[
    "libjson.so",
    "libvalkey_bloom.so",
    "redisbloom.so",
    "redistimeseries.so",
    "rejson.so",
];

/// The files of modules that Redis and Valkey load by default, and whose `loadmodule` lines have no effect here. Search
/// is among them: it is built into this server, but the arguments of its line set no directives.
const SKIPPED: &[&str] = &[
    "libsearch.so",
    "rediscompat.so",
    "redisearch.so",
    "redisgears.so",
];

/// For the file of a module, the prefixes that turn the names of its arguments into the names of directives:
/// `ERROR_RATE` sets `bf-error-rate`, and `CF_MAX_EXPANSIONS` sets `cf-max-expansions`.
const PREFIXES: &[(&str, &[&str])] = &[
    ("redisbloom.so", &["bf-", "cf-"]),
    ("redistimeseries.so", &["ts-"]),
];

/// The entry of `files` that equals the file name in `path`.
fn named_by(path: &[u8], files: &[&'static str]) -> Option<&'static str> {
    let name = path.rsplit(|byte| *byte == b'/').next()?;
    files.iter().copied().find(|file| file.as_bytes() == name)
}

pub(crate) fn refuse_unknown_module(path: &[u8]) -> Result<(), ConfigError> {
    match named_by(path, BUILT_IN).or(named_by(path, SKIPPED)) {
        Some(_) => Ok(()),
        None => Err(ConfigError::Missing(NO_MODULES)),
    }
}

/// The directive that the argument `name` of the module at `path` sets; `None` if the argument has no effect.
pub(crate) fn directive_of_argument(path: &[u8], name: &[u8]) -> Option<&'static Directive> {
    let mut modules = PREFIXES.iter();
    let (_, prefixes) = modules.find(|(file, _)| named_by(path, &[file]).is_some())?;
    let name = String::from_utf8_lossy(name).to_ascii_lowercase();
    let name = name.replace('_', "-");
    prefixes.iter().find_map(|prefix| {
        let rest = name.strip_prefix(prefix).unwrap_or(&name);
        find(format!("{prefix}{rest}").as_bytes()).map(|(_, row)| row)
    })
}

impl Config {
    /// The file names in those `loadmodule` lines that this server ignores, arguments included.
    pub fn skipped_modules(&self) -> impl Iterator<Item = &'static str> {
        let lines = self.startup.loadmodule.0.iter();
        lines.filter_map(|argv| named_by(argv.first()?.as_bytes(), SKIPPED))
    }
}
