//! ACL permission checks: whether the rules of a user allow a request.
//!
//! The command's row says which keys, channels and databases a request uses, and how. The rules are in `dovetail_acl`.

use crate::keys::{KeyArg, Occurrence, find_key, find_option, resolved_flags};
use crate::options::parse_as;
use crate::spec::{Channels, Databases, Flags, KeyFlags, Keys, Traits};
use crate::table::Row;
use crate::{CmdError, CommandId, Ctx, Server};
use dovetail_acl::{DeniedFor, Selector, User};
use dovetail_base::DbIndex;
use dovetail_resp::Args;
use std::rc::Rc;

pub use dovetail_acl::{KeyAccess, KeyScope};

/// The parts of a request that an ACL check needs.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The command.
    pub command: CommandId,
    /// The command's row in the command table.
    pub row: &'a Row,
    /// The command name and its arguments.
    pub args: &'a Args<'a>,
    /// The selected database.
    pub db: DbIndex,
}

/// Why a user may not run a request. If all ACL selectors of the user refuse it, the greatest denial is reported,
/// because it comes from the selector that allowed the largest part of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial {
    /// The command, key, channel or database that the rules of the user do not allow.
    pub reason: DeniedFor,
    /// The index of the argument that is denied. 0 stands for the command, or for the selected database.
    index: usize,
}

impl Request<'_> {
    /// Why `user` may not run this request; `None` if it may.
    #[must_use]
    pub fn denial(&self, user: &User) -> Option<Denial> {
        let mut greatest = None;
        for selector in user.selectors() {
            // One selector that allows the request is enough: `?` then returns `None`.
            let denial = self.denial_by(selector)?;
            greatest = greatest.max(Some(denial));
        }
        greatest
    }

    /// Why `selector` refuses this request; `None` if it allows the request.
    #[inline]
    fn denial_by(&self, selector: &Selector) -> Option<Denial> {
        let denial = |reason, index| Some(Denial { reason, index });
        if !selector.allows_command(self.command, self.args.try_get(1)) {
            return denial(DeniedFor::Command, 0);
        }

        if !selector.allows_all_databases()
            && let Some(index) = self.forbidden_database(selector)
        {
            return denial(DeniedFor::Database, index);
        }

        if !selector.allows_all_keys()
            && let Some(index) = self.forbidden_key(selector)
        {
            return denial(DeniedFor::Key, index);
        }

        match self.row.spec.channels {
            Channels::None => None,
            channels => {
                let index = self.forbidden_channel(channels, selector)?;
                denial(DeniedFor::Channel, index)
            }
        }
    }

    /// The index of the first key that the selector does not allow. `None` also if the keys cannot be found: the
    /// command itself refuses such a request.
    #[inline]
    fn forbidden_key(&self, selector: &Selector) -> Option<usize> {
        let spec = self.row.spec;
        let args = self.args;
        let is_forbidden = |key: KeyArg| {
            let flags = resolved_flags(spec, key.flags, args);
            !flags.intersects(KeyFlags::NOT_KEY)
                && !selector.allows_key(args.get(key.index), access_of(flags))
        };
        let found = find_key(spec, args, is_forbidden).ok().flatten();
        found.map(|key| key.index)
    }

    fn forbidden_channel(&self, channels: Channels, selector: &Selector) -> Option<usize> {
        let end = match channels {
            Channels::One => 2,
            _ => self.args.len(),
        };
        (1..end).find(|index| {
            let name = self.args.get(*index);
            match channels {
                Channels::Patterns => !selector.allows_channel_pattern(name),
                _ => !selector.allows_channel(name),
            }
        })
    }

    /// The index of an argument that names a database which the selector forbids; 0 if it forbids the selected one.
    fn forbidden_database(&self, selector: &Selector) -> Option<usize> {
        let is_forbidden = |index: &usize| {
            // An invalid database number needs no check: the command itself refuses it.
            let number = self.args.try_get(*index).and_then(parse_as);
            number.is_some_and(|number| !selector.allows_database(DbIndex(number)))
        };

        let named = match self.row.spec.databases {
            Databases::All => return Some(0),
            Databases::Named(first, last) => {
                return (usize::from(first)..=usize::from(last)).find(is_forbidden);
            }
            Databases::Selected | Databases::SelectedAlways => None,
            Databases::SelectedAnd(index) => Some(usize::from(index)).filter(is_forbidden),
            Databases::SelectedAndAfter(keyword) => {
                let option_index = find_option(self.row.spec, keyword, Occurrence::Last, self.args);
                option_index
                    .map(|option_index| option_index + 1)
                    .filter(is_forbidden)
            }
        };

        let is_selected_forbidden = self.uses_database() && !selector.allows_database(self.db);
        named.or_else(|| is_selected_forbidden.then_some(0))
    }

    /// Whether the command reads or writes a database.
    fn uses_database(&self) -> bool {
        let spec = self.row.spec;
        let has_conditions = spec.traits.intersects(Traits::RUNS_QUEUE) && self.args.len() > 1;
        let uses_data = Flags::READONLY.union(Flags::WRITE);
        self.row.flags.intersects(uses_data)
            || spec.databases == Databases::SelectedAlways
            || spec.keys.iter().any(Keys::are_real)
            || has_conditions
    }

    /// The command name, or the argument (key, channel or database), that the ACL rules have denied.
    #[must_use]
    pub fn object(&self, denial: Denial) -> &[u8] {
        match denial.reason {
            DeniedFor::Command => self.row.full_name.as_bytes(),
            _ => self.args.get(denial.index),
        }
    }

    /// The error for a request that `user` has sent.
    #[must_use]
    pub fn error(&self, denial: Denial, user: &User) -> CmdError {
        CmdError::quoting("NOPERM ", &self.reason(denial, user), "")
    }

    /// The error for a command that a script of `user` has called.
    #[must_use]
    pub fn script_error(&self, denial: Denial, user: &User) -> CmdError {
        let reason = self.reason(denial, user);
        CmdError::quoting("ERR ACL failure in script: ", &reason, "")
    }

    /// The text of the denial, without the names of keys and channels: these may be secrets.
    fn reason(&self, denial: Denial, user: &User) -> Vec<u8> {
        denial.reason.reason(user, self.object(denial))
    }

    /// The text of the denial, including the name of the key or channel, for ACL DRYRUN.
    #[must_use]
    pub fn explain(&self, denial: Denial, user: &User) -> Vec<u8> {
        denial.reason.explain(user, self.object(denial))
    }
}

/// The error for a queued command that the ACL rules no longer allow when EXEC runs it.
#[must_use]
pub fn error_at_exec(denial: Denial) -> CmdError {
    let why = match denial.reason {
        DeniedFor::Command => "no permission to execute the command or subcommand",
        DeniedFor::Key => "no permission to touch the specified keys",
        DeniedFor::Channel => "no permission to access one of the channels used as arguments",
        _ => "no permission",
    };
    CmdError::text(format!(
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command \
         is no longer allowed for the following reason: {why}"
    ))
}

/// The ACL key permissions (read, write) that a command needs for a key with these flags.
#[inline]
fn access_of(flags: KeyFlags) -> KeyAccess {
    let changes = KeyFlags::UPDATE
        .union(KeyFlags::INSERT)
        .union(KeyFlags::DELETE);
    KeyAccess {
        reads: flags.intersects(KeyFlags::ACCESS),
        writes: flags.intersects(changes),
    }
}

impl<S: Server + ?Sized> Ctx<'_, S> {
    /// The user whose rules apply to the connection; `None` for the server itself.
    #[must_use]
    pub fn user(&self) -> Option<&Rc<User>> {
        self.server.user(self.conn)
    }

    /// Whether the ACL rules of the client's user allow the command `name`, regardless of keys and channels.
    #[must_use]
    pub fn may_run(&self, name: &str) -> bool {
        let Some(command) = self.commands.find(name.as_bytes()) else {
            return false;
        };
        let selectors = self.user().map(|user| user.selectors());
        selectors.is_none_or(|all| {
            all.iter()
                .any(|selector| selector.allows_command(command, None))
        })
    }

    /// Whether the running command may use keys of `db` that its request does not name, as `allows` says of a selector. As
    /// for named keys, one selector must allow the command and the keys.
    #[must_use]
    #[inline]
    pub fn may_use_keys(&self, db: DbIndex, allows: impl Fn(&Selector) -> bool) -> bool {
        let user = self.user().filter(|user| !user.is_unrestricted());
        let delegated = self.acl.delegated.as_ref();
        user.is_none_or(|user| user.selectors_for(self.command, db).any(&allows))
            && delegated.is_none_or(|rules| rules.selectors().iter().any(&allows))
    }

    /// The keys that the running command may list or flush.
    #[must_use]
    pub fn key_scope(&self) -> KeyScope {
        KeyScope::new(self.user(), self.command)
    }

    /// Whether the client's ACL rules let this request read all keys. Needed for commands such as SORT with BY or
    /// GET, where the stored data decide which keys are read.
    #[must_use]
    pub fn may_read_all_keys(&self, args: &Args<'_>) -> bool {
        let request = Request {
            command: self.command,
            row: self.commands.row(self.command),
            args,
            db: self.db,
        };
        self.user().is_none_or(|user| {
            let mut selectors = user.selectors().iter();
            selectors
                .any(|selector| selector.reads_all_keys() && request.denial_by(selector).is_none())
        })
    }
}
