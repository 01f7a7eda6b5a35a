//! How a handler gets the budget of its command; see [`dovetail_base::budget`].
//!
//! | the handler | calls |
//! | --- | --- |
//! | knows its cost before it begins | [`Ctx::check_budget`] |
//! | reads the whole value of each key, and a request can repeat a key | [`Ctx::check_repeated_keys`] |
//! | learns its cost as it goes | [`Ctx::budget`] |
//! | keeps memory between slices | [`Ctx::pooled_budget`] |
//! | stores much more than its request holds | [`Ctx::check_growth_budget`] |
//! | copies a whole value | [`Ctx::check_hard_limit`] |
//!
//! The dispatcher limits the reply of a read without any call. Replayed changes have no limits: their primary has accepted them.

use super::keys::keys_of;
use super::spec::Begin;
use super::{CmdError, Ctx, Outcome};
use crate::Server;
pub use dovetail_base::budget::{BYTES_PER_STEP, Budget, ELEMENT_BYTES, Limits, OverBudget};
use dovetail_config::MemoryOrPercent;
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::{Value, elements_of, object_in_memory, shared_bytes};
use dovetail_resp::Args;
use dovetail_seam::host::{Claim, Headroom};

/// `command-max-memory auto` is `maxmemory` divided by this number.
const AUTO_SHARE: u64 = 10;
/// `auto` and a percentage allow at least this many bytes.
const SHARE_MIN: u64 = 8 << 20;
/// A request may name each of its keys this often, however large the values are.
const REPEATS: u64 = 4;
/// So much fits into the reserve of a full container.
const SMALL_GROWTH_BYTES: u64 = 64 << 10;

/// The error of [`Ctx::check_growth_budget`].
pub const GROWS_TOO_MUCH: CmdError = CmdError::fixed(
    "OOM the command would add more than maxmemory has free, and than command-max-memory allows beyond it",
);

/// The error for a command that would exceed the hard limit of a server without `maxmemory`.
pub const CONTAINER_FULL: CmdError = CmdError::fixed(
    "OOM command not allowed when the server is about to exceed the memory limit of its container. Delete data, or raise \
     that limit",
);

impl From<OverBudget> for CmdError {
    fn from(over: OverBudget) -> Self {
        Self::fixed(over.text())
    }
}

impl CmdError {
    /// Whether this is the error for an [`OverBudget`].
    #[must_use]
    pub fn is_over_budget(&self) -> bool {
        [OverBudget::Steps, OverBudget::Memory]
            .map(Self::from)
            .contains(self)
    }
}

/// The bytes of input that a request counts as.
#[must_use]
pub fn request_input(args: &Args<'_>) -> u64 {
    args.extent() as u64 + args.len() as u64 * ELEMENT_BYTES
}

/// The bytes of input that a key with its value counts as. O(1); for a list or a stream, O(nodes).
#[must_use]
pub fn value_input(entry: Entry<'_>) -> u64 {
    let outside =
        object_in_memory(entry).map_or(0, Value::uncompressed_memory) + shared_bytes(entry);
    let memory = entry.footprint() + outside;
    let elements = if entry.is_cold() {
        None
    } else {
        elements_of(entry)
    };
    memory as u64 + elements.unwrap_or(0) as u64 * ELEMENT_BYTES
}

impl<S: Server + ?Sized> Ctx<'_, S> {
    /// The steps and the memory that the running command may use if its input is small.
    #[must_use]
    pub fn limits(&self) -> Limits {
        if self.replays_records() {
            return Limits::NONE;
        }

        let limits = &self.config.limits;
        let maxmemory = self.config.memory.maxmemory.bytes;
        let memory = match limits.command_max_memory.0 {
            MemoryOrPercent::Bytes(bytes) => bytes,
            _ if maxmemory == 0 => match limits.maxmemory_clients {
                // The server has chosen this from the memory that the process may use.
                MemoryOrPercent::Auto(bytes) => bytes,
                _ => 0,
            },
            MemoryOrPercent::Auto(_) => (maxmemory / AUTO_SHARE).max(SHARE_MIN),
            percent => percent.bytes(maxmemory).max(SHARE_MIN),
        };

        let or_none = |limit| if limit == 0 { u64::MAX } else { limit };
        Limits {
            steps: or_none(limits.command_max_steps),
            memory: or_none(memory),
        }
    }

    /// The budget of the running command, with its request as input. Take it once for the whole command, not for each item,
    /// and add each value with [`Budget::add_input`].
    #[must_use]
    pub fn budget(&self, args: &Args<'_>) -> Budget {
        let budget = Budget::new(self.limits());
        budget.add_input(request_input(args));
        budget
    }

    /// A budget for memory that a command keeps between its slices. All such commands share one `command-max-memory`, and their
    /// memory does not count towards `maxmemory`.
    #[must_use]
    pub fn pooled_budget(&self) -> Budget {
        Budget::pooled(self.limits(), &self.server.continuations().pool)
    }

    /// Checks that the whole command may take `steps` steps and `memory` bytes. The values of its keys count as input; they are
    /// looked up only if the cost exceeds the limits.
    ///
    /// # Errors
    /// When the command is over its budget.
    pub fn check_budget(&self, args: &Args<'_>, steps: u64, memory: u64) -> Outcome {
        let take = |budget: &Budget| budget.reserve(memory).and_then(|()| budget.spend(steps));
        if take(&Budget::new(self.limits())).is_ok() {
            return Ok(());
        }
        let budget = Budget::new(self.limits());
        budget.add_input(self.input(args));
        Ok(take(&budget)?)
    }

    /// Like [`Self::check_budget`], for a command that needs only time.
    ///
    /// # Errors
    /// When the command is over its budget.
    pub fn check_work_budget(&self, args: &Args<'_>, steps: u64) -> Outcome {
        self.check_budget(args, steps, 0)
    }

    /// Like [`Self::check_budget`], for a command that needs only memory.
    ///
    /// # Errors
    /// When the command is over its budget.
    pub fn check_memory_budget(&self, args: &Args<'_>, bytes: u64) -> Outcome {
        self.check_budget(args, 0, bytes)
    }

    /// Checks that the command may read the whole value of each of `keys`. Only repeated keys can make this fail.
    ///
    /// # Errors
    /// When the command is over its budget.
    pub fn check_repeated_keys<'k>(
        &self,
        args: &Args<'_>,
        keys: impl ExactSizeIterator<Item = &'k [u8]> + Clone,
    ) -> Outcome {
        if keys.len() as u64 <= REPEATS {
            return Ok(());
        }

        // Measuring a value costs a lookup, and for a stream a pass over its nodes. Most requests repeat no key.
        let mut hashes: Vec<u64> = keys.clone().map(|key| self.key(key).hash).collect();
        hashes.sort_unstable();
        if hashes.windows(2).all(|pair| pair[0] != pair[1]) {
            return Ok(());
        }

        let passes: u64 = keys.map(|key| self.input_of_key(key)).sum();
        self.check_work_budget(args, passes / REPEATS)
    }

    /// Checks that the command may add `bytes` to the dataset: see [`Self::growth_limit`].
    ///
    /// # Errors
    /// An `OOM` error.
    pub fn check_growth_budget(&mut self, bytes: u64) -> Outcome {
        if bytes <= self.growth_limit(bytes) {
            return Ok(());
        }
        Err(GROWS_TOO_MUCH)
    }

    /// Checks that the command can take `bytes` of memory without getting a server killed that has no `maxmemory`. They are
    /// computed only on such a server. A script is checked only when it begins, because an error would leave half of its changes.
    ///
    /// # Errors
    /// An `OOM` error.
    #[inline]
    pub fn check_hard_limit(&mut self, bytes: impl FnOnce(&Self) -> u64) -> Outcome {
        if !self.config.depends_on_hard_limit()
            || self.replays_records()
            || self.server.is_in_script()
        {
            return Ok(());
        }

        let wanted = bytes(self);
        if wanted > SMALL_GROWTH_BYTES
            && Headroom::grant(self.host, Claim::Command, wanted).is_some_and(|it| it < wanted)
        {
            return Err(CONTAINER_FULL);
        }
        Ok(())
    }

    /// Whether memory exceeds `maxmemory` by more than a command may add beyond it. Commands that run when memory is full,
    /// and may still add data, stop here.
    #[must_use]
    pub fn is_far_over_maxmemory(&mut self) -> bool {
        let excess = self.excess_memory();
        excess > 0 && excess > self.limits().memory && !self.ignores_maxmemory()
    }

    /// How many bytes the command may add to the dataset, if it wants to add at most `wanted`: what is free below
    /// `maxmemory` and its share beyond that, or [`Self::spare_memory`].
    #[must_use]
    pub fn growth_limit(&mut self, wanted: u64) -> u64 {
        let share = self.limits().memory;
        if wanted > SMALL_GROWTH_BYTES && share < u64::MAX && self.config.depends_on_hard_limit() {
            // The dataset may have taken the share.
            let granted = Headroom::grant(self.host, Claim::Command, wanted.min(share));
            return wanted.min(share).min(granted.unwrap_or(u64::MAX));
        }
        if wanted <= share || self.config.memory.maxmemory.bytes == 0 {
            return wanted.min(share);
        }
        // The cap keeps the sum with the memory in use exact.
        let wanted = wanted.min(u64::MAX / 2);
        let excess_after = self.excess_memory_after(wanted);
        let free = wanted.saturating_sub(excess_after);

        // A full cache accepts a value that would fit if it were empty, provided that the machine has room for both.
        // Nothing is evicted during a script or a transaction, so its earlier commands may have taken that room.
        let taken = excess_after.saturating_sub(wanted);
        let spare = self.spare_memory().saturating_sub(taken);
        let spare = spare.min(self.config.memory.maxmemory.bytes);
        wanted.min(free.saturating_add(share).max(spare))
    }

    /// Like [`Self::growth_limit`], for a value that is allocated in one piece and needs no working memory. Without `maxmemory`, it
    /// may take what the machine has free, as in Redis.
    #[must_use]
    pub fn allocation_limit(&mut self, wanted: u64) -> u64 {
        let limit = self.growth_limit(wanted);
        let is_auto = matches!(
            self.config.limits.command_max_memory.0,
            MemoryOrPercent::Auto(_)
        );
        if limit == wanted || self.config.memory.maxmemory.bytes > 0 || !is_auto {
            return limit;
        }

        let granted = Headroom::grant(self.host, Claim::LargeRequest, wanted);
        limit.max(granted.unwrap_or(0))
    }

    /// The bytes beyond `maxmemory` that the machine can spare for one command. 0 if the operator has set
    /// `command-max-memory`, so that this limit stays in force.
    #[must_use]
    pub const fn spare_memory(&self) -> u64 {
        match self.config.limits.command_max_memory.0 {
            MemoryOrPercent::Auto(bytes) => bytes,
            MemoryOrPercent::Bytes(_) | MemoryOrPercent::Percent(_) => 0,
        }
    }

    /// The bytes of input of the running command: its request, and the [`value_input`] of each key once.
    #[must_use]
    pub fn input(&self, args: &Args<'_>) -> u64 {
        let spec = self.commands.row(self.command).spec;
        let mut keys: Vec<_> = keys_of(spec, args)
            .unwrap_or_default()
            .iter()
            .map(|key| args.get(key.index))
            .collect();
        keys.sort();
        keys.dedup();
        let values: u64 = keys.iter().map(|key| self.input_of_key(key)).sum();
        request_input(args) + values
    }

    /// Like [`Self::input`]. But for a command that also reads keys which it finds by a pattern, a label or an index, all data count.
    #[must_use]
    pub fn input_with_unnamed_keys(&mut self, args: &Args<'_>) -> u64 {
        let keys = self.commands.row(self.command).spec.keys;
        let names_all = keys.iter().any(|key_spec| key_spec.are_real())
            && keys.iter().all(|key_spec| key_spec.begin != Begin::Unknown);
        if names_all {
            return self.input(args);
        }
        self.input(args).max(self.dataset_input())
    }

    /// The bytes of input that all keys together count as. It visits none of them.
    #[must_use]
    pub fn dataset_input(&mut self) -> u64 {
        let used = self.host.used_memory();
        used.saturating_sub(self.transient_memory())
    }

    /// The [`value_input`] of `key`. 0 if it does not exist.
    #[must_use]
    pub fn input_of_key(&self, key: &[u8]) -> u64 {
        let entry = self.keyspace.peek_db(self.db).peek(&self.keyspace.key(key));
        entry.map_or(0, value_input)
    }
}
