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

    /// Changes `default` to the values that CONFIG REWRITE need not write beside `tiering yes`.
    pub(crate) fn adjust_defaults_for_tiering(&self, default: &mut Self) {
        default.apply_tiering_defaults(|_| false);
        if self.memory.maxmemory.is_auto {
            // The limit that the host has computed is no change.
            default.memory.maxmemory = self.memory.maxmemory;
        }

        // Write `appendonly no` instead of `persistence-backend auto`. That line would stay when an operator enables the AOF,
        // and the server would make no checkpoints.
        if !self.persistence.appendonly && self.persistence.backend == BackendName::AUTO {
            default.persistence.backend = self.persistence.backend.clone();
            default.persistence.appendonly = true;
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
