//! The rules for commands, such as `+@read -get`, and the set of commands that they allow.

use super::catalog::{Catalog, CommandSet, Sign, Target};
use super::rules::RuleError;

/// A rule as the operator has written it, in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    allows: bool,
    /// The name in the rule, such as `get`, `config|get`, `select|0` or `@read`.
    name: Box<[u8]>,
}

/// The `+` and `-` rules of one ACL selector, and the set of commands that they allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommandRules {
    allowed: CommandSet,
    /// Pairs of a command and a first argument with which it is allowed, from rules such as `+select|0`.
    first_arguments: Vec<(u16, Box<[u8]>)>,
    /// True if the list of rules starts with `+@all`, false if it starts with `-@all`.
    begins_with_all: bool,
    /// The rules that apply after the initial `+@all` or `-@all`. A later rule for the same command replaces an
    /// earlier one.
    rules: Vec<Rule>,
}

impl CommandRules {
    /// Allows no command, except those that need no login.
    pub(super) fn none(catalog: &Catalog) -> Self {
        Self {
            allowed: catalog.without_login.clone(),
            first_arguments: Vec::new(),
            begins_with_all: false,
            rules: Vec::new(),
        }
    }

    /// Allows all commands, like `+@all`.
    pub(super) fn all(catalog: &Catalog) -> Self {
        Self {
            allowed: catalog.all.clone(),
            begins_with_all: true,
            ..Self::none(catalog)
        }
    }

    /// Applies a `+` or `-` rule. `name` is the part after the sign.
    pub(super) fn apply(
        &mut self,
        sign: Sign,
        name: &[u8],
        catalog: &Catalog,
    ) -> Result<(), RuleError> {
        let name = name.to_ascii_lowercase();
        let allows = sign == Sign::Allow;

        if name == b"@all" {
            *self = if allows {
                Self::all(catalog)
            } else {
                Self::none(catalog)
            };
            return Ok(());
        }

        if let Some(members) = name
            .strip_prefix(b"@")
            .and_then(|category| catalog.category(category))
        {
            self.allowed.put_all(members, allows);
            // A category rule overrides earlier rules like `+select|0` for its commands.
            let arguments = &mut self.first_arguments;
            arguments.retain(|(command, _)| !members.contains(*command));
        } else {
            match catalog.find(&name, sign)? {
                Target::Command(command) => self.put_command(command, allows, catalog),
                Target::FirstArgument(command, argument) => {
                    if !self.allow_argument(command, Some(argument)) {
                        self.first_arguments.push((command, argument.into()));
                    }
                }
                Target::Missing => {}
            }
        }

        // No rule can forbid the commands that a client needs to log in.
        self.allowed.put_all(&catalog.without_login, true);
        self.note(allows, name.into());
        Ok(())
    }

    fn put_command(&mut self, command: u16, allows: bool, catalog: &Catalog) {
        self.allowed.put(command, allows);
        for subcommand in catalog.subcommands(command) {
            self.allowed.put(*subcommand, allows);
        }
        self.first_arguments.retain(|(other, _)| *other != command);
    }

    /// Records a rule, and removes the earlier rules that it overrides.
    fn note(&mut self, allows: bool, name: Box<[u8]>) {
        // A rule for a whole command, such as `config`, also overrides those for its parts, such as `config|get`.
        let is_whole_command = !name.starts_with(b"@") && !name.contains(&b'|');
        self.rules
            .retain(|earlier| match earlier.name.strip_prefix(&*name) {
                Some([]) => false,
                Some([b'|', ..]) => !is_whole_command,
                _ => true,
            });
        self.rules.push(Rule { allows, name });
    }

    /// Whether the rules allow `command`. `argument` is the argument after its name.
    #[inline]
    pub(super) fn allow(&self, command: u16, argument: Option<&[u8]>) -> bool {
        self.allowed.contains(command) || self.allow_argument(command, argument)
    }

    #[cold]
    fn allow_argument(&self, command: u16, argument: Option<&[u8]>) -> bool {
        let mut known = self.first_arguments.iter();
        known.any(|(other, wanted)| {
            *other == command && argument.is_some_and(|given| wanted.eq_ignore_ascii_case(given))
        })
    }

    /// Whether the rules allow every command.
    pub(super) fn allow_all(&self, catalog: &Catalog) -> bool {
        self.allowed == catalog.all
    }

    /// The rules in the form that ACL LIST and ACL GETUSER show.
    pub(super) fn text(&self) -> Vec<u8> {
        let sign = |allows| if allows { b'+' } else { b'-' };
        let mut text = vec![sign(self.begins_with_all)];
        text.extend_from_slice(b"@all");
        for rule in &self.rules {
            text.extend([b' ', sign(rule.allows)]);
            text.extend_from_slice(&rule.name);
        }
        text
    }
}
