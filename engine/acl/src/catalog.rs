//! The names, subcommands and categories of all commands, for the rules of users.

use super::categories::Categories;
use super::rules::{self, RuleError};
use dovetail_base::map::{Map, map};
use std::fmt;

/// A command or subcommand, as the command table describes it.
#[derive(Clone, Copy, Debug)]
pub struct CommandFacts<'a> {
    /// The original name of the command, such as `get` or `config|get`. Rules use it even if `rename-command` has
    /// changed it.
    pub name: &'a str,
    /// For a subcommand: the index of its parent command, such as `config`, in the command table.
    pub container: Option<u16>,
    /// The categories of the command.
    pub categories: Categories,
    /// Whether clients may run the command before they log in. No rule can forbid such a command.
    pub needs_no_login: bool,
}

/// A set of commands, one bit for each row of the command table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommandSet(Box<[u64]>);

impl CommandSet {
    fn empty(commands: usize) -> Self {
        Self(vec![0; commands.div_ceil(64)].into())
    }

    /// Whether `command` is in the set.
    #[inline]
    pub(super) fn contains(&self, command: u16) -> bool {
        let word = self.0.get(usize::from(command / 64));
        word.is_some_and(|word| word >> (command % 64) & 1 != 0)
    }

    /// Adds or removes one command.
    pub(super) fn put(&mut self, command: u16, is_in: bool) {
        let word = &mut self.0[usize::from(command / 64)];
        let bit = 1 << (command % 64);
        if is_in { *word |= bit } else { *word &= !bit }
    }

    /// Adds or removes all commands of another set.
    pub(super) fn put_all(&mut self, others: &Self, is_in: bool) {
        debug_assert_eq!(self.0.len(), others.0.len(), "sets of the same commands");
        for (word, other) in self.0.iter_mut().zip(&others.0) {
            if is_in {
                *word |= other
            } else {
                *word &= !other
            }
        }
    }
}

/// The first character of a rule for commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sign {
    /// `+`
    Allow,
    /// `-`
    Forbid,
}

/// The command that a `+` or `-` rule names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target<'n> {
    /// A command with all its subcommands, or a single subcommand.
    Command(u16),
    /// A command that is allowed only with this first argument, as in the rule `+select|0`.
    FirstArgument(u16, &'n [u8]),
    /// A command or category of Redis or Valkey that this server does not have.
    Missing,
}

/// Recognizes a name in a rule that stands only for commands that this server lacks.
type IsMissing = dyn Fn(&[u8]) -> bool;

/// The names, subcommands and categories of all commands, which ACL rules can name.
pub struct Catalog {
    by_name: Map<Box<[u8]>, u16>,
    /// For each command, the indexes of its subcommands in the command table.
    subcommands: Vec<Vec<u16>>,
    categories: Vec<(&'static str, CommandSet)>,
    /// All commands.
    pub(super) all: CommandSet,
    /// The commands that clients may run before they have logged in.
    pub(super) without_login: CommandSet,
    is_missing: Box<IsMissing>,
}

impl fmt::Debug for Catalog {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Catalog").finish_non_exhaustive()
    }
}

impl Catalog {
    /// Builds the catalog from `commands`, in the order of the command table. `is_missing` recognizes commands,
    /// subcommands and `@categories` of Redis and Valkey that this server lacks: rules may name them, so that existing
    /// configurations load.
    #[must_use]
    pub fn new(
        commands: &[CommandFacts<'_>],
        is_missing: impl Fn(&[u8]) -> bool + 'static,
    ) -> Self {
        let empty = CommandSet::empty(commands.len());
        let mut catalog = Self {
            // A fixed hash seed is safe here: command names are fixed, so an attacker cannot make them collide.
            by_name: map(0),
            subcommands: vec![Vec::new(); commands.len()],
            categories: Vec::new(),
            all: empty.clone(),
            without_login: empty.clone(),
            is_missing: Box::new(is_missing),
        };

        for (id, command) in (0..).zip(commands) {
            catalog.by_name.insert(command.name.as_bytes().into(), id);
            catalog.all.put(id, true);
            catalog.without_login.put(id, command.needs_no_login);
            if let Some(container) = command.container {
                catalog.subcommands[usize::from(container)].push(id);
            }
        }

        for (name, category) in Categories::all().iter_names() {
            let mut members = empty.clone();
            for (id, command) in (0..).zip(commands) {
                members.put(id, command.categories.intersects(category));
            }
            catalog.categories.push((name, members));
        }

        catalog
    }

    /// The index of the command `name` in the command table.
    pub(super) fn command(&self, name: &[u8]) -> Option<u16> {
        self.by_name.get(name).copied()
    }

    /// The commands in the ACL category `name`, which is in lower case and without the `@`.
    pub(super) fn category(&self, name: &[u8]) -> Option<&CommandSet> {
        let mut categories = self.categories.iter();
        let found = categories.find(|(category, _)| category.as_bytes() == name);
        found.map(|(_, members)| members)
    }

    /// The subcommands of a command.
    pub(super) fn subcommands(&self, command: u16) -> &[u16] {
        &self.subcommands[usize::from(command)]
    }

    /// Resolves the lower-case `name` of a `+` or `-` rule: a command such as `get`, a subcommand
    /// such as `config|get`, or a command with a first argument such as `select|0`.
    pub(super) fn find<'n>(&self, name: &'n [u8], sign: Sign) -> Result<Target<'n>, RuleError> {
        if let Some(command) = self.command(name) {
            return Ok(Target::Command(command));
        }
        if (self.is_missing)(name) {
            return Ok(Target::Missing);
        }

        // The name is neither a command nor a subcommand, so it must have the form `command|argument`.
        let Some(bar) = name.iter().position(|byte| *byte == b'|') else {
            return Err(rules::UNKNOWN_COMMAND);
        };
        let command_name = &name[..bar];
        let argument = &name[bar + 1..];

        let Some(command) = self.command(command_name) else {
            // A rule may name any subcommand of a command that this server lacks.
            let names_subcommand = !command_name.starts_with(b"@") && !argument.is_empty();
            if names_subcommand && (self.is_missing)(command_name) {
                return Ok(Target::Missing);
            }
            return Err(rules::UNKNOWN_COMMAND);
        };

        // A rule can allow a first argument, but cannot forbid one.
        if sign == Sign::Forbid {
            return Err(rules::UNKNOWN_COMMAND);
        }
        self.check_first_argument(command, argument)?;
        Ok(Target::FirstArgument(command, argument))
    }

    /// Checks the `argument` of a rule such as `+select|0`. It must be a single argument of a command
    /// that has no subcommands.
    fn check_first_argument(&self, command: u16, argument: &[u8]) -> Result<(), RuleError> {
        if argument.is_empty() {
            return Err(rules::SYNTAX);
        }

        let has_subcommands = !self.subcommands(command).is_empty();
        let has_second_argument = argument.contains(&b'|');
        if has_subcommands && has_second_argument {
            // Such as `+config|get|maxmemory`.
            return Err(rules::ARGUMENT_OF_SUBCOMMAND);
        }
        if has_subcommands || has_second_argument {
            return Err(rules::UNKNOWN_COMMAND);
        }
        Ok(())
    }
}
