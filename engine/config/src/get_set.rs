//! CONFIG GET and CONFIG SET.

use super::choice::Locality;
use super::directive::{Directive, Mutability, Visibility};
use super::error::{ConfigError, SetError};
use super::setting::Source;
use super::{Config, all, find};
use dovetail_base::glob::{self, CaseFold};

/// The directives that a CONFIG SET changed, and the configuration before it, to undo the change.
#[derive(Clone, Debug)]
pub struct Changes {
    before: Box<Config>,
    rows: Vec<(&'static str, &'static Directive)>,
}

impl Changes {
    /// Whether the CONFIG SET has left all values as they were.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Whether the value of the directive `name` changed. `name` is its name in the table, not an alias.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        debug_assert!(
            find(name.as_bytes()).is_some_and(|(_, row)| row.name == name),
            "the table has no directive {name}"
        );
        self.rows.iter().any(|(_, row)| row.name == name)
    }

    /// The changed directives in the order of the request, each with the name or alias that the client used.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &'static Directive)> {
        self.rows.iter().copied()
    }

    /// The configuration before the change.
    #[must_use]
    pub const fn before(&self) -> &Config {
        &self.before
    }

    /// Undoes the change, after the server failed to apply a new value such as a port.
    pub fn revert(self, config: &mut Config) {
        *config = *self.before;
    }
}

impl Config {
    /// CONFIG GET: names and values of the directives that match any of `patterns`, sorted by name.
    #[must_use]
    pub fn get(&self, patterns: &[&[u8]]) -> Vec<(Vec<u8>, Vec<u8>)> {
        matching(patterns)
            .into_iter()
            .map(|(shown, row)| (shown, row.value(self)))
            .collect()
    }

    /// CONFIG SET: sets all of `pairs` (name and value), or none of them.
    ///
    /// `locality` says whether the client is local, which matters for `enable-protected-configs local`.
    ///
    /// # Errors
    /// For the first pair that is refused; the configuration is unchanged then.
    pub fn set(
        &mut self,
        pairs: &[(&[u8], &[u8])],
        locality: Locality,
    ) -> Result<Changes, SetError> {
        let mut rows: Vec<(&'static str, &'static Directive)> = Vec::with_capacity(pairs.len());
        for (name, _) in pairs {
            let (name, row) = settable(name).ok_or_else(|| SetError::Unknown(name.to_vec()))?;
            let refuse = |reason| Err(SetError::Failed { name, reason });
            if row.mutability == Mutability::StartOnly {
                return refuse(ConfigError::Words("can't set immutable config"));
            }
            let open = self.security.enable_protected_configs.allows(locality);
            if row.mutability == Mutability::Protected && !open {
                return refuse(ConfigError::Words("can't set protected config"));
            }
            if rows.iter().any(|(other, _)| *other == name) {
                return refuse(ConfigError::Words("duplicate parameter"));
            }
            rows.push((name, row));
        }
        let mut next = self.clone();
        for ((name, row), (_, value)) in rows.iter().zip(pairs) {
            row.set(&mut next, &[value], Source::Client)
                .and_then(|()| row.check_feature(&next))
                .map_err(|reason| SetError::Failed { name, reason })?;
        }
        rows.retain(|(_, row)| !row.has_same_value(self, &next));
        let before = Box::new(std::mem::replace(self, next));
        Ok(Changes { before, rows })
    }
}

/// The names and aliases that CONFIG SET knows.
pub(super) fn settable_names() -> impl Iterator<Item = &'static str> {
    let rows = all().filter(|row| row.visibility == Visibility::Shown);
    rows.flat_map(Directive::names)
}

/// The directives that match any of `patterns`, sorted by name, each with the name to show.
///
/// A pattern without special characters is a name, which is shown as the client spelled it. Hidden directives match
/// only such a name. Each matching alias of a directive has its own entry.
#[must_use]
pub fn matching(patterns: &[&[u8]]) -> Vec<(Vec<u8>, &'static Directive)> {
    let mut found: Vec<(&'static str, Vec<u8>, &'static Directive)> = Vec::new();
    let mut add = |known: &'static str, shown: &[u8], row: &'static Directive| {
        if !found.iter().any(|(other, ..)| *other == known) {
            found.push((known, shown.to_vec(), row));
        }
    };
    for pattern in patterns {
        if glob::is_pattern(pattern) {
            for row in all().filter(|row| row.visibility == Visibility::Shown) {
                let matching = row
                    .names()
                    .filter(|name| glob::matches(pattern, name.as_bytes(), CaseFold::Insensitive));
                matching.for_each(|name| add(name, name.as_bytes(), row));
            }
        } else if let Some((known, row)) = settable(pattern) {
            add(known, pattern, row);
        }
    }
    found.sort_by_key(|(known, ..)| *known);
    found
        .into_iter()
        .map(|(_, shown, row)| (shown, row))
        .collect()
}

/// Finds the directive `name`, unless it exists only in configuration files.
fn settable(name: &[u8]) -> Option<(&'static str, &'static Directive)> {
    find(name).filter(|(_, row)| row.visibility != Visibility::FileOnly)
}
