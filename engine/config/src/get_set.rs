//! CONFIG GET and CONFIG SET, and the names of backends that a directive takes.

use super::backend::Selector;
use super::choice::Locality;
use super::directive::{Apply, Directive, Mutability, Visibility};
use super::error::{ConfigError, SetError, UnknownBackend};
use super::setting::{Kind, Source};
use super::{Config, all, find};
use dovetail_base::glob::{self, CaseFold};
use std::collections::BTreeMap;

/// The directives that a CONFIG SET changed, and the configuration before it, to undo the change.
#[derive(Clone, Debug)]
pub struct Changes {
    before: Box<Config>,
    /// The directives of the request, each with the name or alias that the client used.
    given: Vec<(&'static str, &'static Directive)>,
    /// Those of them whose value has changed.
    rows: Vec<(&'static str, &'static Directive)>,
}

impl Changes {
    /// Whether the CONFIG SET has left all values as they were.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Whether a directive has changed whose row names `apply`.
    #[must_use]
    pub fn affect(&self, apply: Apply) -> bool {
        self.rows
            .iter()
            .any(|(_, row)| row.applies.contains(&apply))
    }

    /// Whether the request sets a directive whose row names `apply`, even to the value that it had.
    #[must_use]
    pub fn mention(&self, apply: Apply) -> bool {
        self.given
            .iter()
            .any(|(_, row)| row.applies.contains(&apply))
    }

    /// Whether the request sets the directive `name`. That is its name in the table, not an alias.
    #[must_use]
    pub fn is_given(&self, name: &str) -> bool {
        debug_assert!(
            find(name.as_bytes()).is_some_and(|(_, row)| row.name == name),
            "the table has no directive {name}"
        );
        self.given.iter().any(|(_, row)| row.name == name)
    }

    /// The error for a failure of `apply`. It names the directive that is the most likely cause.
    #[must_use]
    pub fn failure(&self, apply: Apply, reason: String) -> SetError {
        let mut candidates = self.rows.iter().chain(&self.given);
        let first = candidates.clone().next();
        let suspect = candidates.find(|(_, row)| row.applies.contains(&apply));
        SetError::refused(suspect.or(first).map_or("", |(name, _)| name), reason)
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
    pub fn revert(&self, config: &mut Config) {
        config.clone_from(&self.before);
    }
}

impl Config {
    /// Limits the directive of `selector` to `names`; until then it takes any name. Names that were registered before
    /// keep their order in errors and in CONFIG INFO.
    ///
    /// # Errors
    /// When the present value of the directive is none of `names`.
    pub fn register_backends(
        &mut self,
        selector: Selector,
        names: Vec<String>,
    ) -> Result<(), UnknownBackend> {
        let mut registered = self.backend_names(selector).to_vec();
        registered.retain(|name| names.contains(name));
        for name in names {
            if !registered.contains(&name) {
                registered.push(name);
            }
        }
        self.backends.0[selector as usize] = registered.into();

        // Setting each affected directive to its own value checks that against the new names.
        for row in all().filter(|row| matches!(row.kind, Kind::Backend(other) if other == selector))
        {
            let value = row.value(self);
            let checked = row.set(self, &[&value], Source::FirstLine);
            checked.map_err(|reason| UnknownBackend {
                directive: row.name,
                name: String::from_utf8_lossy(&value).into_owned(),
                reason,
            })?;
        }
        Ok(())
    }

    /// The names that the directive of `selector` takes. Empty until [`Self::register_backends`].
    #[must_use]
    pub fn backend_names(&self, selector: Selector) -> &[String] {
        &self.backends.0[selector as usize]
    }

    /// The registered spelling of `name`, which may be in any case.
    pub(super) fn registered_name(
        &self,
        selector: Selector,
        name: &[u8],
    ) -> Result<Vec<u8>, ConfigError> {
        let names = self.backend_names(selector);
        if names.is_empty() {
            return Ok(name.to_ascii_lowercase());
        }
        let mut spellings = names.iter().map(String::as_bytes);
        let found = spellings.find(|known| known.eq_ignore_ascii_case(name));
        found
            .map(<[u8]>::to_vec)
            .ok_or_else(|| selector.refusal(name, names))
    }

    /// CONFIG GET: names and values of the directives that match any of `patterns`, sorted by name.
    #[must_use]
    pub fn get(&self, patterns: &[&[u8]]) -> Vec<(Vec<u8>, Vec<u8>)> {
        matching(patterns)
            .into_iter()
            .map(|(name, row)| (name, row.value(self)))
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
        let allows_protected = self.security.enable_protected_configs.allows(locality);

        // Check the names first.
        let mut rows: Vec<(&'static str, &'static Directive)> = Vec::with_capacity(pairs.len());
        for (name, _) in pairs {
            let (name, row) = settable(name).ok_or_else(|| SetError::Unknown(name.to_vec()))?;
            let refuse = |reason| Err(SetError::Failed { name, reason });
            if row.mutability == Mutability::StartOnly {
                return refuse(ConfigError::Invalid("can't set immutable config"));
            }
            if row.mutability == Mutability::Protected && !allows_protected {
                return refuse(ConfigError::Invalid("can't set protected config"));
            }
            if rows.iter().any(|(other, _)| *other == name) {
                return refuse(ConfigError::Invalid("duplicate parameter"));
            }
            rows.push((name, row));
        }

        // Set the values in a copy, so that an invalid one changes nothing.
        let mut next = self.clone();
        for ((name, row), (_, value)) in rows.iter().zip(pairs) {
            row.set(&mut next, &[value], Source::Client)
                .and_then(|()| row.check_feature(&next))
                .map_err(|reason| SetError::Failed { name, reason })?;
            next.set_derived(row.name, false);
            next.note_persistence_choice(row.name);
        }

        // A lower limit deletes the only copy of the past.
        let retention = next.persistence.history_retention;
        if retention.is_below(self.persistence.history_retention) && !allows_protected {
            return Err(SetError::Failed {
                name: "history-retention",
                reason: ConfigError::Invalid(
                    "can't lower or turn off protected config without enable-protected-configs",
                ),
            });
        }

        let given = rows.clone();
        rows.retain(|(_, row)| !row.has_same_value(self, &next));
        let before = Box::new(std::mem::replace(self, next));
        Ok(Changes {
            before,
            given,
            rows,
        })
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
    // Sorted by the name in the table. The first match of a name decides its spelling.
    let mut found = BTreeMap::new();
    let mut add = |name: &'static str, spelling: &[u8], row: &'static Directive| {
        found
            .entry(name)
            .or_insert_with(|| (spelling.to_vec(), row));
    };

    for pattern in patterns {
        if !glob::is_pattern(pattern) {
            if let Some((name, row)) = settable(pattern) {
                add(name, pattern, row);
            }
            continue;
        }
        for row in all().filter(|row| row.visibility == Visibility::Shown) {
            for name in row.names() {
                if glob::matches(pattern, name.as_bytes(), CaseFold::Insensitive) {
                    add(name, name.as_bytes(), row);
                }
            }
        }
    }

    found.into_values().collect()
}

/// Finds the directive `name`, unless it exists only in configuration files.
fn settable(name: &[u8]) -> Option<(&'static str, &'static Directive)> {
    find(name).filter(|(_, row)| row.visibility != Visibility::FileOnly)
}
