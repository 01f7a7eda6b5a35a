//! The `loadmodule` lines of the modules that come with Redis and Valkey, and the directives that their arguments set.

use crate::directive::Effect;
use crate::error::ConfigError;
use crate::{Config, Directive, Text, find};

const NO_MODULES: &str = "Dovetail cannot load modules from files, so this module's commands would be missing. If no \
    client uses them, remove this line. The module's stored data will be kept.";

const SEARCH: &str = "redisearch.so";

/// The files of the modules that are built into this server.
const BUILT_IN: &[&str] = &[
    "libjson.so",
    "libvalkey_bloom.so",
    "redisbloom.so",
    SEARCH,
    "redistimeseries.so",
    "rejson.so",
];

/// The files of modules that Redis and Valkey load by default, and whose `loadmodule` lines have no effect here. Valkey's
/// search module is among them, because this server has none of its settings.
const SKIPPED: &[&str] = &["libsearch.so", "rediscompat.so", "redisgears.so"];

/// For the file of a module, the prefixes that turn the names of its arguments into the names of directives:
/// `ERROR_RATE` sets `bf-error-rate`, and `CF_MAX_EXPANSIONS` sets `cf-max-expansions`.
const PREFIXES: &[(&str, &[&str])] = &[
    ("redisbloom.so", &["bf-", "cf-"]),
    (SEARCH, &["search-"]),
    ("redistimeseries.so", &["ts-"]),
];

/// The arguments of the search module whose names lack the separators of their directives.
const SEARCH_NAMES: &[(&str, &str)] = &[
    ("maxaggregateresults", "max-aggregate-results"),
    ("maxexpansions", "max-prefix-expansions"),
    ("maxprefixexpansions", "max-prefix-expansions"),
    ("maxsearchresults", "max-search-results"),
    ("minprefix", "min-prefix"),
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
    let name = match SEARCH_NAMES.iter().find(|(joined, _)| *joined == name) {
        Some((_, separated)) => (*separated).to_owned(),
        None => name.replace('_', "-"),
    };
    prefixes.iter().find_map(|prefix| {
        let rest = name.strip_prefix(prefix).unwrap_or(&name);
        let (_, row) = find(format!("{prefix}{rest}").as_bytes())?;
        // `search-*` takes any name, and `search-on-timeout` only its default.
        matches!(row.effect, Effect::Live).then_some(row)
    })
}

impl Config {
    /// The file names in those `loadmodule` lines that this server ignores, and that of search if it ignores an argument.
    pub fn skipped_modules(&self) -> impl Iterator<Item = &'static str> {
        let lines = self.startup.loadmodule.0.iter();
        lines.filter_map(|argv| {
            let (path, arguments) = argv.split_first()?;
            let path = path.as_bytes();
            let is_applied =
                |pair: &[Text]| directive_of_argument(path, pair[0].as_bytes()).is_some();
            let search = named_by(path, &[SEARCH]).filter(|_| !arguments.chunks(2).all(is_applied));
            named_by(path, SKIPPED).or(search)
        })
    }
}
