//! The default AOF: a server program keeps an AOF if its configuration says nothing about persistence.

use super::{BackendName, Config, SavePoints};

/// The directives with which an operator chooses what is stored.
const CHOICES: [&str; 3] = ["save", "appendonly", "persistence-backend"];

/// Whether the default decides about the AOF.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DefaultAof {
    /// The program has no such default. One that embeds the engine or the server asks for the files that it wants.
    #[default]
    Unavailable,
    /// The operator has decided.
    Overruled,
    /// The operator has chosen no persistence. The AOF is on, unless the server could not create it.
    Applies,
}

impl Config {
    /// Makes [`Self::load`] turn the AOF on, unless the text chooses a persistence or declares a cache.
    pub const fn offer_default_aof(&mut self) {
        self.default_aof = DefaultAof::Overruled;
    }

    /// Whether the AOF is on only because the configuration says nothing about persistence.
    #[must_use]
    pub fn has_default_aof(&self) -> bool {
        self.default_aof == DefaultAof::Applies && self.persistence.appendonly
    }

    /// Call it after the other defaults, because those of tiering and of members choose a persistence too.
    pub(super) fn apply_default_aof(&mut self, is_given: impl Fn(&str) -> bool) {
        if self.default_aof != DefaultAof::Unavailable
            && !CHOICES.into_iter().any(is_given)
            && !self.persistence.appendonly
            && self.allows_default_aof()
        {
            self.default_aof = DefaultAof::Applies;
            self.persistence.appendonly = true;
        }
    }

    /// Notes that CONFIG SET has set the directive `name`. After a new `dbfilename`, the default would mean another AOF.
    pub(super) fn note_persistence_choice(&mut self, name: &str) {
        let is_choice = ["appendonly", "persistence-backend", "dbfilename"].contains(&name);
        if is_choice && self.default_aof == DefaultAof::Applies {
            self.default_aof = DefaultAof::Overruled;
        }
    }

    /// For CONFIG REWRITE: the value of `appendonly` that needs no line, if the default AOF has a say in that.
    pub(super) fn implied_appendonly(&self) -> Option<bool> {
        if !self.allows_default_aof() || self.has_members() {
            return None;
        }

        let is_on = self.persistence.appendonly;
        match self.default_aof {
            DefaultAof::Unavailable => None,
            DefaultAof::Overruled => Some(!is_on),
            DefaultAof::Applies => Some(is_on),
        }
    }

    /// Whether the other values are those of a configuration that says nothing about persistence.
    fn allows_default_aof(&self) -> bool {
        let policy = self.memory.maxmemory_policy.as_str();
        !policy.starts_with("allkeys-")
            && self.persistence.backend == BackendName::AUTO
            && self.persistence.save == SavePoints::standard()
    }
}
