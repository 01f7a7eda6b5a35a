//! ACL users, and the rules that give each of them its permissions.
//!
//! Shape: [`Acl`] has all users by name. A [`User`] is immutable: a change creates a new version, which the
//! executor gives to the user's clients. A user has [`Selector`]s, and a request is allowed if one selector allows its
//! command, keys, channels and database. A selector has one bit per command, for a fast check, and prepared key
//! patterns.
//!
//! This module knows nothing about requests: `command::acl` says which permissions a request needs.

#![forbid(unsafe_code)]

mod catalog;
mod categories;
mod commands;
mod delegated;
mod error;
mod file;
mod log;
mod pattern;
mod proof;
pub mod replies;
mod requirepass;
mod rules;
mod scope;
mod selector;
#[cfg(test)]
mod tests;
mod user;

pub use catalog::{Catalog, CommandFacts};
pub use categories::Categories;
pub use delegated::DelegatedRules;
pub use error::{AclError, LineError};
pub use log::{AclLog, Denied, DeniedFor, DeniedIn, LogEntry};
pub use proof::{Challenge, ProofKey, pair_token};
pub use requirepass::PasswordConflict;
pub use rules::UserError;
pub use scope::KeyScope;
pub use selector::{KeyAccess, Selector};
pub use user::{DEFAULT_USER, User};

use dovetail_config::{PubsubDefault, Secret, Security};
use requirepass::DefaultLine;
use selector::is_space_or_nul;
use std::collections::BTreeMap;
use std::rc::Rc;

/// All users by name.
type Users = BTreeMap<Box<[u8]>, Rc<User>>;

/// The users of the server.
#[derive(Debug)]
pub struct Acl {
    catalog: Catalog,
    users: Users,
    default_line: Option<DefaultLine>,
    /// The value of `requirepass` that the next start will find.
    stored_password: Secret,
    /// The requests and logins that the server has denied lately, for ACL LOG.
    pub log: AclLog,
    /// While a command runs for the client of another node: the key permissions of that client. They apply in addition to
    /// the rules of the user who has sent the command.
    pub delegated: Option<DelegatedRules>,
}

impl Acl {
    /// Creates the users that the configuration defines. The default user gets the password in `requirepass`, unless
    /// a `user` line defines it.
    ///
    /// # Errors
    ///
    /// When a `user` line is wrong.
    pub fn new(catalog: Catalog, security: &Security) -> Result<Self, AclError> {
        let mut users = Users::new();
        let default = User::open(&catalog, security.requirepass.expose());
        users.insert(DEFAULT_USER.into(), Rc::new(default));
        let mut default_line = None;
        for argv in &security.users.0 {
            let argv: Vec<&[u8]> = argv.iter().map(|arg| arg.as_bytes()).collect();
            let user = parse_user(&argv, &catalog, security.acl_pubsub_default)
                .map_err(|why| declaration_error(&argv, why))?;
            if user.name() == DEFAULT_USER {
                default_line = Some(DefaultLine::new(None, &argv));
            }
            users.insert(user.name().into(), Rc::new(user));
        }
        Ok(Self {
            catalog,
            users,
            default_line,
            stored_password: security.requirepass.clone(),
            log: AclLog::default(),
            delegated: None,
        })
    }

    /// Drops the users, and returns the catalog for another [`Self::new`].
    #[must_use]
    pub fn into_catalog(self) -> Catalog {
        self.catalog
    }

    /// Replaces all users by those in the file that `aclfile` names. `read` returns the content of a file, or the
    /// reason why it cannot.
    ///
    /// # Errors
    /// When the file cannot be read, or a line is wrong. The users stay as they were.
    pub fn load_file(
        &mut self,
        security: &Security,
        read: impl FnOnce(&[u8]) -> Result<Vec<u8>, String>,
    ) -> Result<(), AclError> {
        let path = &security.aclfile;
        let text = read(path.as_bytes()).map_err(|reason| AclError::Unreadable {
            path: path.to_string(),
            reason,
        })?;
        self.load(&text, &path.to_text(), security)
    }

    /// Replaces all users by those of an ACL file. If the file has no line for the default user, `requirepass`
    /// decides whether that user needs a password.
    ///
    /// # Errors
    /// When a line is wrong, with all wrong lines and the reasons. The users stay as they were.
    fn load(&mut self, text: &[u8], path: &str, security: &Security) -> Result<(), AclError> {
        let mut users = file::read(text, path, &self.catalog, security.acl_pubsub_default)?;
        users.entry(DEFAULT_USER.into()).or_insert_with(|| {
            let password = security.requirepass.expose();
            Rc::new(User::open(&self.catalog, password))
        });
        self.users = users;
        self.default_line =
            file::default_line(text).map(|(number, rules)| DefaultLine::new(Some(number), &rules));
        Ok(())
    }

    /// All users, sorted by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &Rc<User>> {
        self.users.values()
    }

    /// The user with this name.
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<&Rc<User>> {
        self.users.get(name)
    }

    /// The index of a command in the command table; `name` is its name before any `rename-command`, such as
    /// `config|get`.
    #[must_use]
    pub fn command(&self, name: &[u8]) -> Option<u16> {
        self.catalog.command(name)
    }

    /// The user of every client that has not logged in.
    ///
    /// # Panics
    /// Never: this user cannot be removed.
    #[must_use]
    pub fn default_user(&self) -> &Rc<User> {
        let user = self.find(DEFAULT_USER);
        user.expect("the default user cannot be removed")
    }

    /// Checks a login, and returns its user. `None` if the password is wrong, or the user is missing or disabled.
    #[must_use]
    pub fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<&Rc<User>> {
        // Always compute the digest, so that the timing does not reveal which user names exist.
        let given = user::hash(password);
        self.find(name).filter(|user| user.accepts(&given))
    }

    /// Parses the text of [`User::delegated_rules`]; `None` if it is not valid.
    #[must_use]
    pub fn parse_delegated(&self, text: &[u8]) -> Option<DelegatedRules> {
        DelegatedRules::parse(text, &self.catalog)
    }

    /// Changes a user, or adds it.
    ///
    /// # Errors
    /// When a rule is wrong. The user stays as it was.
    pub fn set_user(
        &mut self,
        name: &[u8],
        rules: &[&[u8]],
        channels: PubsubDefault,
    ) -> Result<(), UserError> {
        let mut user = match self.find(name) {
            Some(user) => User::clone(user),
            None => new_user(name, &self.catalog, channels)?,
        };
        user.apply(rules, &self.catalog, channels)?;
        self.users.insert(name.into(), Rc::new(user));
        Ok(())
    }

    /// Removes a user. Returns whether it was there.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        debug_assert_ne!(name, DEFAULT_USER, "clients must be someone");
        self.users.remove(name).is_some()
    }

    /// Makes `password` the only password of the default user. If it is empty, that user needs no password.
    pub fn set_default_password(&mut self, password: &[u8]) {
        let mut user = User::clone(self.default_user());
        user.set_only_password(password);
        self.users.insert(DEFAULT_USER.into(), Rc::new(user));
    }
}

/// Checks a `user` line of a configuration file: the name and the rules.
///
/// # Errors
/// When the name or a rule is wrong.
pub fn check_user(argv: &[&[u8]], catalog: &Catalog) -> Result<(), AclError> {
    let user = parse_user(argv, catalog, PubsubDefault::ResetChannels);
    user.map(drop).map_err(|why| declaration_error(argv, why))
}

fn declaration_error(argv: &[&[u8]], error: UserError) -> AclError {
    let name = String::from_utf8_lossy(argv.first().copied().unwrap_or_default()).into_owned();
    AclError::Declaration { name, error }
}

/// Parses a user from the arguments of a line: the name, then the rules.
fn parse_user(
    argv: &[&[u8]],
    catalog: &Catalog,
    channels: PubsubDefault,
) -> Result<User, UserError> {
    let (name, rules) = argv.split_first().ok_or(UserError::Name)?;
    let mut user = new_user(name, catalog, channels)?;
    user.apply(rules, catalog, channels)?;
    Ok(user)
}

fn new_user(name: &[u8], catalog: &Catalog, channels: PubsubDefault) -> Result<User, UserError> {
    if name.is_empty() || name.iter().any(|byte| is_space_or_nul(*byte)) {
        Err(UserError::Name)
    } else {
        Ok(User::new(name, catalog, channels))
    }
}
