//! Loads the configuration from the text of files and command-line options, including other files.

use super::directive::{Directive, Visibility};
use super::error::ConfigError;
use super::host_names::supplied_primary_in;
use super::modules::directive_of_argument;
use super::setting::{Kind, Source};
use super::suggest::suggestion_for;
use super::{Config, Declarations, NO_ROLES, find, invisible, text};
use crate::error::BusPortError;
use dovetail_base::glob;
use std::collections::BTreeSet;
use std::fmt;

/// The maximum number of levels of included files.
const MAX_INCLUDE_DEPTH: usize = 16;
/// A list of problems ends here. Otherwise a file that includes itself several times would give an endless one.
const PROBLEMS_MAX: usize = 200;

/// The loader's access to the process: files, the working directory, and the command table.
///
/// ```
/// use dovetail_config::{Config, ConfigSource};
///
/// /// Has a single file, in memory.
/// struct OneFile;
///
/// impl ConfigSource for OneFile {
///     fn read(&mut self, path: &[u8]) -> Result<Vec<u8>, String> {
///         match path {
///             b"port.conf" => Ok(b"port 7777".to_vec()),
///             _ => Err("No such file or directory".to_owned()),
///         }
///     }
///     fn expand(&mut self, _pattern: &[u8]) -> Vec<Vec<u8>> {
///         Vec::new()
///     }
///     fn change_directory(&mut self, _path: &[u8]) -> Result<(), String> {
///         Ok(())
///     }
///     fn has_command(&self, _name: &[u8]) -> bool {
///         true
///     }
///     fn check_user(&self, _argv: &[&[u8]]) -> Result<(), String> {
///         Ok(())
///     }
/// }
///
/// let mut config = Config::default();
/// config.load(b"include port.conf", &mut OneFile)?;
/// assert_eq!(config.network.port, 7777);
/// # Ok::<(), dovetail_config::LoadError>(())
/// ```
pub trait ConfigSource {
    /// Reads a whole file.
    ///
    /// # Errors
    /// The error text of the system, such as `No such file or directory`.
    fn read(&mut self, path: &[u8]) -> Result<Vec<u8>, String>;

    /// The files that match `pattern`, sorted; may be empty.
    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>>;

    /// Makes `path` the working directory. Later relative file names start there.
    ///
    /// # Errors
    /// The error text of the system, such as `No such file or directory`.
    fn change_directory(&mut self, path: &[u8]) -> Result<(), String>;

    /// Whether Redis or Valkey have a command `name`, ignoring case.
    fn has_command(&self, name: &[u8]) -> bool;

    /// Checks a `user` line: the name and the rules.
    ///
    /// # Errors
    /// The reason, without any password.
    fn check_user(&self, argv: &[&[u8]]) -> Result<(), String>;

    /// Offers a line to a program that has directives of its own, as a sentinel does. Returns whether the program has
    /// taken it. `included_file` is `None` for a line of the main text.
    fn take_line(&mut self, _number: usize, _line: &[u8], _included_file: Option<&[u8]>) -> bool {
        false
    }
}

/// Why the configuration cannot be loaded. `Display` prints the full text for standard error.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoadError {
    /// A line is invalid.
    Line {
        /// The number of the line in its file, from 1. Command-line options count as further lines after the file.
        number: usize,
        /// The line without surrounding white space.
        line: Vec<u8>,
        /// Why.
        reason: ConfigError,
    },
    /// A file could not be read.
    Open {
        /// The path of the file.
        path: Vec<u8>,
        /// The error text of the system.
        reason: String,
    },
    /// Two directives contradict each other.
    Conflict(&'static str),
    /// A node of a cluster has no port for the cluster bus.
    BusPort(BusPortError),
}

/// The first line of the error message for an invalid configuration.
pub const FATAL_HEADLINE: &str = concat!(
    "\n*** FATAL CONFIG FILE ERROR (Dovetail ",
    env!("CARGO_PKG_VERSION"),
    ") ***"
);

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line {
                number,
                line,
                reason,
            } => {
                writeln!(f, "{FATAL_HEADLINE}")?;
                writeln!(f, "Reading the configuration file, at line {number}")?;
                writeln!(f, ">>> '{}'", text::on_one_line(&redacted(line, reason)))?;
                writeln!(f, "{reason}")?;
                match advice(line, reason) {
                    Some(advice) => writeln!(f, "{advice}"),
                    None => Ok(()),
                }
            }
            Self::Open { path, reason } => {
                // A URL that was mistaken for a file may contain a password.
                let path = String::from_utf8_lossy(path);
                let path = match path.split_once(':') {
                    Some((start, rest)) if rest.contains('@') => format!("{start}..."),
                    _ => path.into_owned(),
                };
                writeln!(f, "Fatal error, can't open config file '{path}': {reason}")
            }
            Self::Conflict(reason) => {
                writeln!(f, "{FATAL_HEADLINE}")?;
                writeln!(f, "{reason}")
            }
            Self::BusPort(reason) => {
                writeln!(f, "{FATAL_HEADLINE}")?;
                writeln!(f, "{reason}")
            }
        }
    }
}

impl std::error::Error for LoadError {}

impl LoadError {
    /// The error in one line, for a list of problems.
    #[must_use]
    pub fn summary(&self) -> String {
        match self {
            Self::Line {
                number,
                line,
                reason,
            } => {
                let shown = redacted(line, reason);
                let text = format!("line {number}, '{}': {reason}", text::on_one_line(&shown));
                match advice(line, reason) {
                    Some(advice) => format!("{text}. {advice}"),
                    None => text,
                }
            }
            Self::Open { .. } => self.to_string().trim_end().to_owned(),
            Self::Conflict(reason) => (*reason).to_owned(),
            Self::BusPort(reason) => reason.to_string(),
        }
    }
}

/// The text of `line` for an error message, cut before anything that may be a password.
fn redacted(line: &[u8], reason: &ConfigError) -> String {
    let line = String::from_utf8_lossy(line);
    let row_of = |word: &str| find(word.trim_matches(['"', '-']).as_bytes()).map(|(_, row)| row);
    let mut words = line.split_ascii_whitespace();

    // An unknown directive may be a secret one with a typing error.
    let Some(row) = words.next().and_then(row_of) else {
        return text::first_words(&line, 1);
    };
    if matches!(row.kind, Kind::Secret) {
        return text::first_words(&line, 1);
    }
    // An invisible character may join this line to one with a password, as a byte order mark does after `cat`.
    if row.may_hold_secret() || invisible::advice(line.as_bytes()).is_some() {
        return text::first_words(&line, 2);
    }

    // A password may also be in a URL, or follow a directive that has lost its line break or its dashes.
    let is_url = |word: &str| word.contains("://") || word.contains(':') && word.contains('@');
    let hides_more =
        |word: &str| is_url(word) || row_of(word).is_some_and(Directive::may_hold_secret);
    if let Some(position) = words.position(hides_more) {
        return text::first_words(&line, position + 2);
    }

    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    match words[..] {
        [name, value, _, ..] if matches!(reason, ConfigError::Missing(_)) => {
            format!("{name} {value} ...")
        }
        _ => line.to_string(),
    }
}

/// Advice for the operator about a refused line; `None` if the reason is advice enough.
fn advice(line: &[u8], reason: &ConfigError) -> Option<String> {
    if let Some(advice) = invisible::advice(line) {
        return Some(format!("{advice}."));
    }

    let mut argv = line.split(u8::is_ascii_whitespace);
    let arg = argv.next()?;
    let Some((name, row)) = find(arg) else {
        if let Some((name, _)) = arg.split(|byte| *byte == b'=').next().and_then(find) {
            return Some(format!("Write a space instead of '=' after '{name}'."));
        }
        if arg.eq_ignore_ascii_case(b"role") {
            return Some(format!("{NO_ROLES}."));
        }
        let shown = text::first_words(&String::from_utf8_lossy(arg), 1);
        let unknown = format!("There is no directive '{shown}'.");
        return Some(match suggestion_for(arg) {
            Some(suggestion) => format!("{unknown} {suggestion}"),
            None => format!("{unknown} Remove the line, or correct the name."),
        });
    };

    let advice = match (row.name, reason) {
        (
            _,
            ConfigError::Missing(_)
            | ConfigError::NotOneOf(_)
            | ConfigError::NotRegistered(_)
            | ConfigError::NotYesNo
            | ConfigError::DuplicateUser(_),
        ) => return None,
        (_, ConfigError::UnbalancedQuotes) => {
            "Close each quote, and write a space after it. Inside of \"...\", write a quote as \\\"."
        }
        (_, ConfigError::NoSuchCommand) => "Correct the name of the command, or remove the line.",
        (_, ConfigError::CommandExists) => "Choose a new name that no command has.",
        ("sentinel", _) => "To run a sentinel, start the program with --sentinel.",
        ("dir", ConfigError::Other(_)) => {
            "Create this directory and let the server enter it, or name another one."
        }
        _ => {
            let example = match row.kind {
                Kind::Memory { .. } | Kind::MemoryOrPercent | Kind::OrAuto(Kind::Memory { .. }) => {
                    ", such as 512, 100mb or 1gb"
                }
                _ => "",
            };
            return Some(format!(
                "The directive '{name}' takes: {}{example}",
                row.kind
            ));
        }
    };
    Some(advice.to_owned())
}

impl Config {
    /// Applies the lines of `text` in order, and the lines of the files that they include.
    ///
    /// # Errors
    /// At the first invalid line. The lines before it have been applied. A line that needs a missing feature
    /// is an error only if no later line sets the directive back to its default.
    pub fn load(&mut self, text: &[u8], source: &mut dyn ConfigSource) -> Result<(), LoadError> {
        match self.load_until(1, text, source).into_iter().next() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Like [`Self::load`], but skips invalid lines, and returns all reasons why `text` cannot be loaded.
    pub fn problems(&mut self, text: &[u8], source: &mut dyn ConfigSource) -> Vec<LoadError> {
        self.load_until(PROBLEMS_MAX, text, source)
    }

    /// Applies lines until `errors_max` of them have failed.
    fn load_until(
        &mut self,
        errors_max: usize,
        text: &[u8],
        source: &mut dyn ConfigSource,
    ) -> Vec<LoadError> {
        let Declarations(users) = &self.security.users;
        let users = users.iter().map(|argv| argv[0].as_bytes().into()).collect();
        let mut loader = Loader {
            config: self,
            source,
            users,
            already_set: Vec::new(),
            included: Vec::new(),
            missing: Vec::new(),
            depth: 0,
            errors: Vec::new(),
            errors_max,
        };
        loader.apply_text(text, None);

        debug_assert_eq!(loader.depth, 0, "no included file is open");
        let Loader {
            already_set,
            included,
            mut missing,
            mut errors,
            ..
        } = loader;
        if errors.len() >= errors_max {
            return errors;
        }

        // These defaults depend on other directives.
        if !already_set.contains(&"bind") {
            self.network.bind = self.default_bind();
        }
        if self.tiered.enabled {
            self.apply_tiering_defaults(|name| already_set.contains(&name));
        }
        if self.needs_no_save_points() && !already_set.contains(&"save") {
            self.persistence.save.0.clear();
        }
        if self.has_electing_shard() {
            self.set_shard_defaults(|name| already_set.contains(&name));
        }
        self.apply_member_defaults(|name| already_set.contains(&name));
        self.apply_default_aof(|name| already_set.contains(&name));

        // CONFIG REWRITE needs to know which values come from included files.
        self.included.clear();
        for row in included {
            let value = row.value(self).into();
            self.included.insert(row.name, value);
        }

        if let Some((_, why)) = self.conflict() {
            errors.push(LoadError::Conflict(why));
        }
        if self.cluster.cluster_enabled {
            errors.extend(self.bus_port().err().map(LoadError::BusPort));
        }

        // A line that needs a missing feature is an error only if its value is still in force.
        missing.retain(|(row, _)| row.check_feature(self).is_err());
        missing.sort_by_key(|(row, _)| row.name);
        errors.extend(missing.into_iter().map(|(_, error)| error));
        errors
    }

    /// A directive that contradicts another one, and why.
    pub(super) fn conflict(&self) -> Option<(&'static str, &'static str)> {
        if self.cluster.cluster_enabled && self.replication.replicaof.0.is_some() {
            return Some((
                "replicaof",
                "replicaof directive not allowed in cluster mode",
            ));
        }
        if self.startup.cluster_bus_port_protected_mode
            && self.cluster.cluster_enabled
            && !self.tls.tls_cluster
        {
            let why = "cluster-bus-port-protected-mode needs 'tls-cluster yes'. Turn that on, or set the mode to no";
            return Some(("cluster-bus-port-protected-mode", why));
        }
        if !self.security.users.0.is_empty() && !self.security.aclfile.is_empty() {
            let why = "There are users in 'user' lines and in the file that aclfile names. Define all of them in one place: \
                       remove the lines, or aclfile";
            return Some(("aclfile", why));
        }
        if self.has_members() && self.replication.replicaof.0.is_some() {
            let why = "replicaof is not allowed with quorum-members, because the members elect their primary";
            return Some(("replicaof", why));
        }
        self.tiering_conflict().or_else(|| self.member_conflict())
    }
}

/// Translates a value that only another server has. Valkey 9.2 names a codec where Dovetail has a switch.
fn own_spelling<'v>(row: &Directive, values: &'v [&'v [u8]]) -> &'v [&'v [u8]] {
    const CODECS: [&[u8]; 3] = [b"lzf", b"lz4", b"zstd"];
    let is_codec = |value: &[u8]| CODECS.iter().any(|codec| codec.eq_ignore_ascii_case(value));
    match (row.name, values) {
        ("rdbcompression", [value]) if is_codec(value) => &[b"yes"],
        _ => values,
    }
}

struct Loader<'a> {
    config: &'a mut Config,
    source: &'a mut dyn ConfigSource,
    /// The names of the users that earlier lines have declared.
    users: BTreeSet<Box<[u8]>>,
    /// Directives that an earlier line has set.
    already_set: Vec<&'static str>,
    /// The directives that an included file has set. CONFIG REWRITE needs to know them.
    included: Vec<&'static Directive>,
    /// The lines whose value needs a missing feature, each with its error. A later line may override the value, so the
    /// error counts only if the directive still needs the feature at the end.
    missing: Vec<(&'static Directive, LoadError)>,
    depth: usize,
    errors: Vec<LoadError>,
    errors_max: usize,
}

impl Loader<'_> {
    fn apply_text(&mut self, text: &[u8], included_file: Option<&[u8]>) {
        for (number, line) in text::lines(text) {
            if self.errors.len() >= self.errors_max {
                return;
            }
            if let Some(host) = supplied_primary_in(line) {
                self.config.supplied_primary = Some(host);
            }
            if text::is_blank_or_comment(line) || self.source.take_line(number, line, included_file)
            {
                continue;
            }
            if let Err(error) = self.apply_line(number, line) {
                self.errors.push(error);
            }
        }
    }

    /// Sets the directive of one line, and carries out those that act at once: `include`, `loadmodule` and `dir`.
    fn apply_line(&mut self, number: usize, line: &[u8]) -> Result<(), LoadError> {
        let refuse = |reason| LoadError::Line {
            number,
            line: line.to_vec(),
            reason,
        };

        let argv = text::split(line).map_err(refuse)?;
        let Some((name, values)) = argv.split_first() else {
            return Ok(());
        };
        let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();

        let (_, row) = find(name).ok_or_else(|| refuse(ConfigError::BadDirective))?;
        self.check_declaration(row, &values).map_err(refuse)?;
        // A directive may treat a repeated line differently from its first one.
        let origin = if self.already_set.contains(&row.name) {
            Source::LaterLine
        } else {
            Source::FirstLine
        };
        // As in Redis, a `save` without a value adds nothing to the lines above it. Only `save ""` clears them.
        if row.name == "save" && values.is_empty() && origin == Source::LaterLine {
            return Ok(());
        }
        row.set(self.config, own_spelling(row, &values), origin)
            .map_err(refuse)?;

        if origin == Source::FirstLine {
            self.already_set.push(row.name);
        }
        self.config.set_derived(row.name, false);
        if row.is_ignored_group() {
            let name = name.to_ascii_lowercase().escape_ascii().to_string();
            self.config.ignored_in_groups.insert(name);
        }
        if self.depth > 0 && row.visibility != Visibility::FileOnly {
            self.included.push(row);
        }
        // Do not fail yet for a missing feature: a later line may set the directive back.
        if let Err(reason) = row.check_feature(self.config) {
            self.missing.push((row, refuse(reason)));
        }

        let done = match (row.name, values.as_slice()) {
            ("include", [_]) if self.depth == MAX_INCLUDE_DEPTH => {
                Err(ConfigError::Invalid("too many levels of include"))
            }
            ("include", [path]) => {
                self.include(path);
                Ok(())
            }
            ("user", [name, ..]) => {
                self.users.insert((*name).into());
                Ok(())
            }
            ("loadmodule", [path, argv @ ..]) => self.apply_module_arguments(path, argv),
            ("dir", [path]) => self
                .source
                .change_directory(path)
                .map_err(ConfigError::Other),
            _ => Ok(()),
        };
        done.map_err(refuse)
    }

    /// Sets the directives that the arguments of a `loadmodule` line stand for, as an included file would.
    fn apply_module_arguments(&mut self, path: &[u8], argv: &[&[u8]]) -> Result<(), ConfigError> {
        for pair in argv.windows(2) {
            if let Some(row) = directive_of_argument(path, pair[0]) {
                row.set(self.config, &pair[1..], Source::FirstLine)?;
                self.included.push(row);
            }
        }
        Ok(())
    }

    /// Checks a line such as `user` or `rename-command` against earlier lines and existing commands.
    fn check_declaration(&self, row: &Directive, values: &[&[u8]]) -> Result<(), ConfigError> {
        match (row.name, values) {
            ("include", [_]) => Ok(()),
            ("include", _) => Err(ConfigError::BadDirective),
            ("user", [name, ..]) if self.users.contains(*name) => Err(ConfigError::DuplicateUser(
                String::from_utf8_lossy(name).into_owned(),
            )),
            ("user", [_, ..]) => self.source.check_user(values).map_err(ConfigError::Other),
            ("rename-command", [from, to]) => {
                let renames = &self.config.security.rename_command;
                let taken = |name| renames.is_taken(name, self.source.has_command(name));
                if !taken(from) {
                    Err(ConfigError::NoSuchCommand)
                } else if !to.is_empty() && !from.eq_ignore_ascii_case(to) && taken(to) {
                    Err(ConfigError::CommandExists)
                } else {
                    Ok(())
                }
            }
            _ => Ok(()),
        }
    }

    fn include(&mut self, path: &[u8]) {
        let files = if glob::is_pattern(path) {
            self.source.expand(path)
        } else {
            vec![path.to_vec()]
        };
        self.depth += 1;
        for path in files {
            match self.source.read(&path) {
                Ok(text) => self.apply_text(&text, Some(&path)),
                Err(reason) => self.errors.push(LoadError::Open { path, reason }),
            }
        }
        self.depth -= 1;
    }
}
