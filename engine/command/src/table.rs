//! The command table: lookup by name (`lookupCommand` in Redis), `rename-command` included.
//!
//! Shape: a vector of rows, where subcommands follow their container, and an open-addressed hash index
//! over lower-case names.

use super::not_yet::is_missing_in_rule;
use super::opaque::{needs_feature, public_name};
use super::options::is;
use super::spec::{Flags, Run, Spec};
use super::{Module, is_not_yet_here};
use crate::CommandInfo;
use dovetail_acl::{Catalog, CommandFacts};
use dovetail_resp::{Args, Protocol};
use std::any::Any;
use std::cell::OnceCell;
use std::fmt;

/// The position of a command in the table.
pub type CommandId = u16;

/// One command or subcommand.
#[derive(Debug)]
pub struct Row {
    /// The declaration of the command.
    pub spec: &'static CommandInfo,
    /// The handler.
    pub run: Run,
    /// The original name, such as `get` or `config|get`.
    pub full_name: Box<str>,
    /// The name that clients use; `rename-command` changes it. Empty: the command is removed.
    pub current_name: Box<str>,
    /// Whether `rename-command` has changed the name.
    pub is_renamed: bool,
    /// Whether Redis got the command after version 7.0. Always false for the commands of modules and arrays: no
    /// older command can take their place.
    pub is_newer: bool,
    /// The module that adds the command.
    pub module: Option<&'static Module>,
    /// For a subcommand: its parent command, such as CONFIG for CONFIG GET.
    pub container: Option<CommandId>,
    /// The ids of the subcommands.
    pub subcommands: Vec<CommandId>,
    /// The index of the first key in a request, if that index is fixed; otherwise 0.
    pub first_key: u16,
    /// The index of the key in a request, if the command always has exactly one key, at a fixed position; otherwise 0.
    pub only_key: u16,
    /// The index of the `member` or `field` argument in a request without options, such as 2 for HGET; 0 if the
    /// command has none. Used for prefetching.
    pub element_arg: u16,
    /// The declared flags, and those that follow from the key specifications.
    pub flags: Flags,
    /// Whether the command is a read whose reply can be long, so that the executor must watch its size.
    pub is_long_read: bool,
}

/// Why `rename-command` fails. The texts are those of Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenameError {
    /// No command has the old name.
    NoSuchCommand,
    /// A command has the new name already.
    NameExists,
}

impl fmt::Display for RenameError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::NoSuchCommand => "No such command in rename-command",
            Self::NameExists => "Target command name already exists",
        })
    }
}

impl std::error::Error for RenameError {}

/// Why no command was found for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupError {
    /// No command of that name.
    Command,
    /// This container has no such subcommand.
    Subcommand(CommandId),
}

/// The table of all commands.
#[derive(Debug)]
pub struct CommandTable {
    rows: Vec<Row>,
    index: Vec<Slot>,
    top_level: usize,
    /// The commands that `rename-command` has changed.
    renamed: Vec<CommandId>,
    modules: &'static [&'static Module],
    /// The reply to COMMAND in RESP2 and in RESP3, once a client has asked for it.
    descriptions: [OnceCell<Vec<u8>>; 2],
}

/// Marks a slot of the index that has no command.
const FREE: u16 = u16::MAX;

/// An entry of the hash index: a name, as its [`fold`] and its length, and the id of its command.
#[derive(Clone, Copy, Debug)]
struct Slot {
    folded: u64,
    len: u16,
    row: CommandId,
}

const EMPTY: Slot = Slot {
    folded: 0,
    len: 0,
    row: FREE,
};

/// Whether a command is a read that can be asked for a reply much larger than its input. A fast command needs repeated arguments
/// for that. The reply of a write cannot be taken back, so its handler checks before it changes anything.
const fn is_long_read(spec: &CommandInfo) -> bool {
    let is_constant = spec.flags.intersects(Flags::FAST) && spec.arity > 0;
    spec.flags.intersects(Flags::READONLY) && !is_constant
}

impl CommandTable {
    /// A table of the commands of the `server`, of the data `families` and of `modules`, with their original names.
    ///
    /// # Panics
    /// When two commands have the same name.
    #[must_use]
    pub fn new<H: Any>(
        server: &[&'static [Spec<H>]],
        families: &[&'static [Spec]],
        modules: &'static [&'static Module],
    ) -> Self {
        let mut table = Self {
            descriptions: Default::default(),
            rows: Vec::new(),
            index: Vec::new(),
            top_level: 0,
            renamed: Vec::new(),
            modules,
        };

        table.add_families(server, |run| Run::Server(run), None);
        table.add_families(families, |run| Run::Data(*run), None);
        for module in modules {
            table.add_families(module.families, |run| Run::Data(*run), Some(module));
        }
        table.reindex();
        table
    }

    fn add_families<H>(
        &mut self,
        families: &[&'static [Spec<H>]],
        wrap: fn(&'static H) -> Run,
        module: Option<&'static Module>,
    ) {
        for spec in families.iter().copied().flatten() {
            let id = self.push(&spec.info, wrap(&spec.run), None, module);
            for sub in spec.subcommands {
                let sub_id = self.push(&sub.info, wrap(&sub.run), Some(id), module);
                self.rows[usize::from(id)].subcommands.push(sub_id);
            }
            self.top_level += 1;
        }
    }

    /// The modules whose commands the table has.
    #[must_use]
    pub const fn modules(&self) -> &'static [&'static Module] {
        self.modules
    }

    /// Appends the row of a command, or of a subcommand of `container`, and returns its id.
    fn push(
        &mut self,
        spec: &'static CommandInfo,
        run: Run,
        container: Option<CommandId>,
        module: Option<&'static Module>,
    ) -> CommandId {
        let id = CommandId::try_from(self.rows.len()).expect("there are fewer than 65535 commands");
        debug_assert_ne!(id, FREE, "the index would not find the last command");
        debug_assert!(
            container.is_none() || !spec.is_container,
            "{} is a subcommand: nothing would find its own ones",
            spec.name
        );

        let full_name = match container {
            Some(container) => format!("{}|{}", self.row(container).full_name, spec.name),
            None => spec.name.to_owned(),
        };
        self.rows.push(Row {
            spec,
            run,
            full_name: full_name.into(),
            current_name: spec.name.into(),
            is_renamed: false,
            // Newer than Redis 7.0. The flag is not set for modules and arrays, because no older
            // command can take the place of theirs.
            is_newer: module.is_none() && spec.group != super::Group::Array && is_newer(spec.since),
            module,
            container,
            subcommands: Vec::new(),
            first_key: super::keys::fixed_first_key(spec),
            only_key: super::keys::only_key(spec).unwrap_or(0),
            element_arg: super::keys::element_arg(spec),
            flags: super::keys::implied_flags(spec),
            is_long_read: is_long_read(spec),
        });
        id
    }

    /// Rebuilds the hash index over the current names of the top-level commands, with linear
    /// probing.
    fn reindex(&mut self) {
        self.descriptions = Default::default();
        // At most one slot in eight is used, which keeps the probe sequences short.
        let size = (self.top_level * 8).next_power_of_two();
        self.index = vec![EMPTY; size];

        for (id, row) in (0..FREE).zip(&self.rows) {
            if row.container.is_some() || row.current_name.is_empty() {
                continue;
            }
            assert!(
                self.find(row.current_name.as_bytes()).is_none(),
                "two commands are called {}",
                row.current_name
            );

            let folded = fold(row.current_name.as_bytes());
            let len = row.current_name.len();
            let mut slot_index = self.start_of(folded, len);
            while self.index[slot_index].row != FREE {
                slot_index = (slot_index + 1) & (size - 1);
            }
            let len = u16::try_from(len).unwrap_or(u16::MAX);
            self.index[slot_index] = Slot {
                folded,
                len,
                row: id,
            };
        }
    }

    /// The slot at which the search for a name begins (Fibonacci hashing).
    #[inline]
    fn start_of(&self, folded: u64, len: usize) -> usize {
        let hash = (folded ^ len as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        usize::try_from(hash >> 40).unwrap_or(0) & (self.index.len() - 1)
    }

    /// Finds a top-level command by its current name, ignoring case.
    #[must_use]
    #[inline(always)]
    pub fn find(&self, name: &[u8]) -> Option<CommandId> {
        let folded = fold(name);
        let mut slot_index = self.start_of(folded, name.len());
        loop {
            let slot = self.index[slot_index];
            if slot.row == FREE {
                return None;
            }
            // Up to eight bytes, `folded` has the whole name.
            if slot.folded == folded
                && usize::from(slot.len) == name.len()
                && (name.len() <= 8 || self.is_called(slot.row, name))
            {
                return Some(slot.row);
            }
            slot_index = (slot_index + 1) & (self.index.len() - 1);
        }
    }

    /// Whether the command `id` is called `name`, ignoring case. Both names have the same length, which is above eight.
    fn is_called(&self, id: CommandId, name: &[u8]) -> bool {
        let own = self.rows[usize::from(id)].current_name.as_bytes();
        if name.len() > 16 {
            return own.eq_ignore_ascii_case(name);
        }
        // The first and the last eight bytes cover the name, and are compared without a loop.
        let lower = |chunk: &[u8; 8]| chunk.map(|byte| byte.to_ascii_lowercase());
        name.first_chunk().map(lower).as_ref() == own.first_chunk()
            && name.last_chunk().map(lower).as_ref() == own.last_chunk()
    }

    /// Finds a subcommand of `container`, ignoring case.
    fn find_sub(&self, container: CommandId, name: &[u8]) -> Option<CommandId> {
        debug_assert!(
            self.row(container).container.is_none(),
            "a subcommand has no subcommands"
        );
        let mut subs = self.row(container).subcommands.iter().copied();
        subs.find(|id| is(name, self.row(*id).spec.name))
    }

    /// Finds the command of a request. For a container without a subcommand this is the container
    /// itself.
    ///
    /// # Errors
    /// When there is no such command or subcommand.
    #[inline(always)]
    pub fn resolve(&self, args: &Args<'_>) -> Result<CommandId, LookupError> {
        let id = self.find(args.get(0)).ok_or(LookupError::Command)?;
        self.resolve_sub(id, args)
    }

    /// Finds the command of a change replayed from the AOF or the primary. Accepts original names, because
    /// `rename-command` restricts only clients. Accepts new names too, because other servers propagate a command
    /// under the name that their client used.
    ///
    /// # Errors
    /// As [`Self::resolve`].
    pub fn resolve_record(&self, args: &Args<'_>) -> Result<CommandId, LookupError> {
        let name = args.get(0);
        let id = self
            .find_recorded(name)
            .or_else(|| self.find_recorded(public_name(name)));
        self.resolve_sub(id.ok_or(LookupError::Command)?, args)
    }

    #[inline]
    fn find_recorded(&self, name: &[u8]) -> Option<CommandId> {
        let is_original = |id: &CommandId| is(name, self.row(*id).spec.name);
        let original = self.renamed.iter().copied().find(is_original);
        original.or_else(|| self.find(name))
    }

    #[inline(always)]
    fn resolve_sub(&self, id: CommandId, args: &Args<'_>) -> Result<CommandId, LookupError> {
        if self.row(id).subcommands.is_empty() {
            return Ok(id);
        }
        match args.try_get(1) {
            None => Ok(id),
            Some(name) => self.find_sub(id, name).ok_or(LookupError::Subcommand(id)),
        }
    }

    /// Finds a command by its full name, such as `config|get`, ignoring case.
    #[must_use]
    pub fn find_full(&self, name: &[u8]) -> Option<CommandId> {
        match name.iter().position(|byte| *byte == b'|') {
            None => self.find(name),
            Some(bar) => self.find_sub(self.find(&name[..bar])?, &name[bar + 1..]),
        }
    }

    /// Returns the row of a command.
    #[must_use]
    #[inline]
    pub fn row(&self, id: CommandId) -> &Row {
        &self.rows[usize::from(id)]
    }

    /// All rows with their ids; subcommands follow their container.
    pub fn rows(&self) -> impl Iterator<Item = (CommandId, &Row)> {
        (0..FREE).zip(&self.rows)
    }

    /// All top-level commands that are not removed, with their ids.
    pub fn top_level(&self) -> impl Iterator<Item = (CommandId, &Row)> {
        self.rows()
            .filter(|(_, row)| row.container.is_none() && !row.current_name.is_empty())
    }

    /// The list of commands that ACL rules can name.
    #[must_use]
    pub fn catalog(&self) -> Catalog {
        let facts = self.rows.iter().map(|row| CommandFacts {
            name: &row.full_name,
            container: row.container,
            categories: row.spec.all_categories(),
            needs_no_login: row.flags.intersects(Flags::NO_AUTH),
        });
        let modules = self.modules;
        let is_missing =
            move |name: &[u8]| is_missing_in_rule(name) || needs_feature(modules, name);
        Catalog::new(&facts.collect::<Vec<_>>(), is_missing)
    }

    /// The number of commands and subcommands.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether the table has no command.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The reply to COMMAND in `protocol`. Cluster clients ask for it whenever they connect, so `write` runs only once.
    pub fn description(&self, protocol: Protocol, write: impl FnOnce() -> Vec<u8>) -> &[u8] {
        self.descriptions[usize::from(protocol == Protocol::Resp3)].get_or_init(write)
    }

    /// Renames the command `from` to `to`; an empty `to` removes it. Does nothing with a command of Redis or Valkey
    /// that this server does not have yet, or of a module that this build leaves out: clients cannot call it anyway.
    ///
    /// # Errors
    /// When there is no command `from`, or a command `to` exists.
    pub fn rename(&mut self, from: &str, to: &str) -> Result<(), RenameError> {
        let id = match self.find(from.as_bytes()) {
            Some(id) => id,
            None if is_not_yet_here(from.as_bytes()) => return Ok(()),
            None if needs_feature(self.modules, from.as_bytes()) => return Ok(()),
            None => return Err(RenameError::NoSuchCommand),
        };

        if !to.is_empty() && self.find(to.as_bytes()).is_some() {
            return Err(RenameError::NameExists);
        }

        let row = &mut self.rows[usize::from(id)];
        row.current_name = to.to_lowercase().into();
        if !std::mem::replace(&mut row.is_renamed, true) {
            self.renamed.push(id);
        }
        self.reindex();
        Ok(())
    }
}

/// Whether `version`, such as "7.2.0", is a later release than 7.0.
fn is_newer(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse().unwrap_or(0));
    let release: [u32; 2] = [(); 2].map(|()| numbers.next().unwrap_or(0));
    release > [7, 0]
}

/// Packs a name into 64 bits, in lower case: the whole name if it has up to eight bytes, else its first and last
/// bytes. Setting bit 5 lower-cases every byte that occurs in command names.
#[inline]
fn fold(name: &[u8]) -> u64 {
    const CASE: u64 = 0x2020_2020_2020_2020;
    let half = |offset: usize| {
        let bytes = name
            .get(offset..offset + 4)
            .and_then(|bytes| bytes.try_into().ok());
        u64::from(u32::from_le_bytes(bytes.unwrap_or_default()))
    };

    let word = match name.len() {
        0 => 0,
        len @ 1..=3 => {
            let first = name[0];
            let middle = name[len / 2];
            let last = name[len - 1];
            u64::from(first) | u64::from(middle) << 8 | u64::from(last) << 16
        }
        len @ 4..=8 => half(0) | half(len - 4) << 32,
        len => {
            let (head, tail) = (half(0) | half(4) << 32, half(len - 8) | half(len - 4) << 32);
            return (head | CASE) ^ (tail | CASE).rotate_left(23);
        }
    };
    word | CASE
}
