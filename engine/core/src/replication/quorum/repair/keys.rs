//! Tracks which keys have diverged during a repair, and which commands can make them diverge.
//!
//! Shape: a name stands for the keys with that name in all databases. So it does not matter which database a command has
//! used, and MOVE and COPY need no special care.

use super::restate::{Grouping, write_request};
use crate::ctx::ServerCtx;
use crate::dispatch::shown;
use crate::replication::has_arg;
use dovetail_command::Group;
use dovetail_command::keys::{KeyArg, keys_of};
use dovetail_command::opaque::module_with_type;
use dovetail_command::spec::{Begin, Find, KeyFlags, Keys};
use dovetail_command::table::Row;
use dovetail_resp::Args;
use std::collections::BTreeMap;

/// The commands in a stream that change neither data nor the selected database.
const WITHOUT_EFFECT: [&[u8]; 6] = [
    b"ping",
    b"replconf",
    b"publish",
    b"spublish",
    b"multi",
    b"exec",
];
/// The groups of built-in commands that use no data but the keys that they name.
const PLAIN_GROUPS: [Group; 11] = [
    Group::Array,
    Group::Bitmap,
    Group::Generic,
    Group::Geo,
    Group::Hash,
    Group::Hyperloglog,
    Group::List,
    Group::Set,
    Group::SortedSet,
    Group::Stream,
    Group::String,
];
/// The modules for which the same holds. A time series, in contrast, changes the destinations of its rules.
const PLAIN_MODULES: [&str; 3] = ["ReJSON", "bf", "vectorset"];

/// A repair may handle half of the keys, or this many if that is more. Beyond that, a full resync costs less.
const CREDIT_MIN: usize = 20_000;
/// Entangled keys can be restated more than once. They may take half the size of the dataset, or this many bytes if that is more.
const ENTANGLED_BYTES_MIN: u64 = 4 << 20;
/// A request counts as this many keys, so that a repair ends even if a few keys diverge again and again.
const REQUEST_COST: usize = 200;
/// A request ends after this many names, or once it has this many bytes of names.
pub(super) const REQUEST_NAMES_MAX: usize = 4096;
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// What a command of the stream can change.
#[derive(Debug)]
pub(super) enum Effect {
    Nothing,
    SelectsDatabase,
    /// It replaces or removes each of these keys, whatever their values are.
    Overwrites(Vec<KeyArg>),
    /// It can read and change any of these keys.
    Uses(Vec<KeyArg>),
}

impl Effect {
    /// The effect of the command `args`.
    ///
    /// # Errors
    /// If its keys are not known to describe all that it reads and changes. The text says so.
    pub(super) fn of(ctx: &ServerCtx<'_>, args: &Args<'_>) -> Result<Self, String> {
        if WITHOUT_EFFECT.iter().any(|name| has_arg(args, 0, name)) {
            return Ok(Self::Nothing);
        }
        if has_arg(args, 0, b"select") {
            return Ok(Self::SelectsDatabase);
        }

        let command = ctx.commands.resolve_record(args).ok();
        let row = command.map(|command| ctx.commands.row(command));
        if let Some(row) = row
            && row.spec.accepts(args)
            && uses_only_its_keys(ctx, row)
            && let Ok(keys) = keys_of(row.spec, args)
            && !keys.is_empty()
        {
            return Ok(match row.spec.name {
                "del" | "unlink" | "mset" => Self::Overwrites(keys),
                _ => Self::Uses(keys),
            });
        }

        let name = shown(args.get(0));
        Err(format!("'{name}' can use more than the keys that it names"))
    }
}

/// Whether a command is known to read and change nothing but its keys.
fn uses_only_its_keys(ctx: &ServerCtx<'_>, row: &Row) -> bool {
    let is_plain = match row.module {
        Some(module) => PLAIN_MODULES.contains(&module.name),
        None => PLAIN_GROUPS.contains(&row.spec.group),
    };
    // The patterns of SORT are keys at unknown positions.
    let is_complete = |keys: &Keys| {
        keys.begin != Begin::Unknown
            && keys.find != Find::Unknown
            && !keys.flags.intersects(KeyFlags::INCOMPLETE)
    };
    let renames = matches!(row.spec.name, "rename" | "renamenx");

    is_plain && row.spec.keys.iter().all(is_complete) && !(renames && may_have_links(ctx))
}

/// Whether a value may refer to another key. RENAME then changes that value too.
fn may_have_links(ctx: &ServerCtx<'_>) -> bool {
    let types = ctx.keyspace.stored_module_types();
    types.iter().any(|stored| {
        let module = module_with_type(ctx.commands.modules(), stored.name);
        module.is_some_and(|module| !PLAIN_MODULES.contains(&module.name))
    })
}

/// What a repair knows about a name.
#[derive(Clone, Copy, Debug, Default)]
struct NameState {
    has_diverged: bool,
    is_requested: bool,
    /// An undone or skipped command has used it together with another key. Such keys make each other diverge again unless
    /// they are restated at once, so each request has all of them.
    is_entangled: bool,
}

/// The keys whose values may differ from those at the end of the backlog.
#[derive(Clone, Debug)]
pub(super) struct DivergedKeys {
    names: BTreeMap<Box<[u8]>, NameState>,
    /// How many of `names` have diverged, and how many are requested.
    diverged: usize,
    requested: usize,
    /// The backlog does not say which database is selected at the fork. Until the primary does, each command is skipped.
    is_database_known: bool,
    /// How many more keys the repair may handle.
    credit: usize,
    /// How many more bytes of entangled keys it may receive before it stops asking for them.
    byte_credit: u64,
}

impl DivergedKeys {
    /// An empty set, for a dataset with `dataset_keys` keys in about `dataset_bytes` bytes.
    pub(super) fn new(dataset_keys: usize, dataset_bytes: u64) -> Self {
        Self {
            names: BTreeMap::new(),
            diverged: 0,
            requested: 0,
            is_database_known: true,
            credit: CREDIT_MIN.max(dataset_keys / 2),
            byte_credit: ENTANGLED_BYTES_MIN.max(dataset_bytes / 2),
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.diverged
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.diverged == 0
    }

    /// Notes a command `args` of the tail that must be undone.
    ///
    /// # Errors
    /// When the repair has become too large.
    pub(super) fn undo(&mut self, effect: &Effect, args: &Args<'_>) -> Result<(), String> {
        match effect {
            Effect::Nothing => Ok(()),
            Effect::SelectsDatabase => {
                self.is_database_known = false;
                // An idle primary sends no SELECT, but each restatement has one. Any name will do to get one.
                if self.is_empty() {
                    self.add(b"", false)?;
                }
                Ok(())
            }
            Effect::Uses(keys) => keys
                .iter()
                .try_for_each(|key| self.add(args.get(key.index), keys.len() > 1)),
            Effect::Overwrites(keys) => keys
                .iter()
                .try_for_each(|key| self.add(args.get(key.index), false)),
        }
    }

    /// Whether the command `args` of the primary must be skipped. All its keys have diverged then.
    ///
    /// # Errors
    /// When the repair has become too large.
    pub(super) fn skips(&mut self, effect: &Effect, args: &Args<'_>) -> Result<bool, String> {
        let keys = match effect {
            Effect::Nothing => return Ok(false),
            Effect::SelectsDatabase => {
                self.is_database_known = true;
                return Ok(false);
            }
            Effect::Overwrites(_) if self.is_database_known => return Ok(false),
            Effect::Overwrites(keys) | Effect::Uses(keys) => keys,
        };

        let has_diverged = |key: &KeyArg| {
            let state = self.names.get(args.get(key.index));
            state.is_some_and(|state| state.has_diverged)
        };
        if self.is_database_known && !keys.iter().any(has_diverged) {
            return Ok(false);
        }

        for key in keys {
            self.add(args.get(key.index), keys.len() > 1)?;
        }
        Ok(true)
    }

    fn add(&mut self, name: &[u8], is_entangled: bool) -> Result<(), String> {
        let state = self.names.entry(name.into()).or_default();
        state.is_entangled |= is_entangled;
        if std::mem::replace(&mut state.has_diverged, true) {
            return Ok(());
        }

        self.diverged += 1;
        self.spend(1)
    }

    fn spend(&mut self, keys: usize) -> Result<(), String> {
        let left = self.credit.checked_sub(keys);
        self.credit = left.ok_or("too many keys have diverged")?;
        Ok(())
    }

    /// Notes that the stream restates `name` here, in `bytes` bytes. Returns whether it has diverged, and so needs that value.
    pub(super) fn restate(&mut self, name: &[u8], bytes: usize) -> bool {
        let Some(state) = self.names.get_mut(name) else {
            return false;
        };
        let had_diverged = std::mem::take(&mut state.has_diverged);
        self.diverged -= usize::from(had_diverged);
        self.requested -= usize::from(std::mem::take(&mut state.is_requested));
        self.is_database_known |= had_diverged;

        if state.is_entangled {
            self.byte_credit = self.byte_credit.saturating_sub(bytes as u64);
        } else {
            self.names.remove(name);
        }
        had_diverged
    }

    /// Forgets the requests of a connection that has ended.
    pub(super) fn forget_requests(&mut self) {
        self.requested = 0;
        for state in self.names.values_mut() {
            state.is_requested = false;
        }
    }

    /// The next request to the primary. It is empty while the last one is not answered, and if no key has diverged.
    ///
    /// # Errors
    /// When the repair has become too large.
    pub(super) fn next_request(&mut self) -> Result<Vec<u8>, String> {
        let mut request = Vec::new();
        if self.requested > 0 || self.is_empty() {
            return Ok(request);
        }

        // The entangled names come last, when the others no longer keep them from being restated at once.
        let has_others = self.names.values().any(|state| !state.is_entangled);
        if !has_others && self.byte_credit == 0 {
            return Err("sending the diverged keys again would cost more".to_owned());
        }

        let (mut names, mut bytes, mut cost) = (Vec::new(), 0, REQUEST_COST);
        for (name, state) in self.names.iter_mut() {
            if has_others && state.is_entangled {
                continue;
            }
            state.is_requested = true;
            names.push(&**name);
            bytes += name.len();
            cost += usize::from(!state.has_diverged);
            if names.len() == REQUEST_NAMES_MAX || bytes >= REQUEST_BYTES_MAX {
                break;
            }
        }

        let grouping = if has_others {
            Grouping::Separate
        } else {
            Grouping::Together
        };
        write_request(&mut request, &names, grouping);
        self.requested = names.len();

        // If they do not fit into one request, the next one must not have the same names again.
        if !has_others && self.requested < self.names.len() {
            self.names.retain(|_, state| {
                state.is_entangled = false;
                state.has_diverged || state.is_requested
            });
        }
        self.spend(cost)?;
        Ok(request)
    }
}
