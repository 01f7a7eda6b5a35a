//! The defaults that `tiering yes` implies.

use super::Config;
use crate::backend::BackendName;

const CHECKPOINT: &str = "checkpoint";

impl Config {
    /// Applies the defaults of `tiering yes`, except to the directives for which `is_given` holds.
    pub(crate) fn apply_tiering_defaults(&mut self, is_given: impl Fn(&str) -> bool) {
        if !is_given("tiered-store") {
            self.tiered.store = "log".into();
        }
        if !is_given("maxmemory") {
            self.memory.maxmemory.is_auto = true;
        }

        let is_aof_refused = is_given("appendonly") && !self.persistence.appendonly;
        if !is_given("persistence-backend") && !is_aof_refused {
            self.persistence.backend = CHECKPOINT.into();
        }
    }

    /// Whether `save` is empty by default. A snapshot would read every cold value, and a checkpoint makes that unnecessary.
    pub(crate) fn needs_no_save_points(&self) -> bool {
        self.tiered.enabled && self.persistence.backend == CHECKPOINT
    }

    /// A directive that contradicts `tiering yes`, and why.
    pub(crate) fn tiering_conflict(&self) -> Option<(&'static str, &'static str)> {
        let why = "tiering yes needs a tiered-store. Remove one of the two directives";
        (self.tiered.enabled && self.tiered.store == BackendName::NONE)
            .then_some(("tiered-store", why))
    }
}
