//! Keeps `requirepass` and the line of the default user from contradicting each other.
//!
//! Both give that user a password, and every rewrite by Redis leaves such a line behind. In Redis the line wins silently, so a
//! password that the operator has replaced goes on working.
//!
//! Invariant: the server writes no files that contradict each other. Where it cannot change `requirepass`, it writes
//! `#hash !hash` into the line. Those rules add that password and remove it again, so they change nothing, also in Redis. They
//! tell the next start that the password has been revoked on purpose.

use super::user::{hash, hex};
use super::{Acl, DEFAULT_USER, User, file, parse_user};
use dovetail_config::{Config, Place, Secret};
use std::fmt;
use std::rc::Rc;

/// What the server remembers about the line that has defined the default user.
#[derive(Debug)]
pub(super) struct DefaultLine {
    /// Its number, if it is in the ACL file.
    number: Option<usize>,
    /// The hashes that its rules with `!` remove.
    revoked: Vec<Vec<u8>>,
}

impl DefaultLine {
    pub(super) fn new(number: Option<usize>, rules: &[&[u8]]) -> Self {
        let revoked = rules.iter().filter_map(|rule| rule.strip_prefix(b"!"));
        Self {
            number,
            revoked: revoked.map(<[u8]>::to_vec).collect(),
        }
    }

    fn revokes(&self, password: &[u8]) -> bool {
        self.revoked.contains(&hex(&hash(password)).into_bytes())
    }
}

/// The default user is enabled, and `requirepass` would not protect it, or would not log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswordConflict {
    requirepass: Place,
    default_user: Place,
    has_no_password: bool,
}

impl fmt::Display for PasswordConflict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = if self.has_no_password {
            "has 'nopass'"
        } else {
            "does not have it"
        };
        write!(
            out,
            "requirepass {} sets a password, but 'user default' {} {fault}. To use that password, remove 'user default' \
             with all its rules. If you need those, write '>' and the password in place of 'nopass' and of the words that \
             begin with '#', '!' or '>'. To use 'user default' as it is, remove requirepass",
            self.requirepass, self.default_user
        )
    }
}

impl std::error::Error for PasswordConflict {}

impl Acl {
    /// Gives the default user a password from the command line or the environment. It replaces those of a configuration
    /// file. The ACL file keeps its own, because ACL SAVE has written them on purpose. Call it after loading the users.
    ///
    /// # Errors
    /// When a server must not start with these users.
    pub fn apply_requirepass(&mut self, config: &Config) -> Result<(), PasswordConflict> {
        let places = &config.password_places;
        let password = config.security.requirepass.expose();
        let aclfile = &config.security.aclfile;

        let is_in_file = aclfile.is_empty() && !places.default_user.outranks_files();
        let is_replaceable = is_in_file || self.default_user().password_digests().is_empty();
        if places.requirepass.outranks_files() && !password.is_empty() && is_replaceable {
            self.set_default_password(password);
            return Ok(());
        }

        let Some(line) = &self.default_line else {
            return Ok(());
        };
        let stored = self.stored_password.expose();
        if !self.default_user().contradicts(stored) || line.revokes(stored) {
            return Ok(());
        }
        Err(PasswordConflict {
            requirepass: places.requirepass.clone(),
            default_user: match line.number {
                Some(number) => Place::OtherFile(number, aclfile.to_string()),
                None => places.default_user.clone(),
            },
            has_no_password: self.default_user().has_no_password(),
        })
    }

    /// The value of `requirepass` that the next start will find, unless the operator changes it.
    #[must_use]
    pub const fn stored_password(&self) -> &Secret {
        &self.stored_password
    }

    /// Notes that CONFIG REWRITE has written the configuration `written`.
    pub fn note_rewrite(&mut self, written: &Config) {
        if !written.password_places.requirepass.outranks_files() {
            self.stored_password = written.security.requirepass.clone();
        }
    }

    /// The text of an ACL file with all users.
    #[must_use]
    pub fn file_text(&self) -> Vec<u8> {
        let lines = self.users().map(|user| self.file_line(user));
        lines.collect::<Vec<_>>().concat()
    }

    fn file_line(&self, user: &User) -> Vec<u8> {
        let line = line_beside(user, self.stored_password.expose());
        [b"user ", line.as_slice(), b"\n"].concat()
    }

    /// The `user` lines for a configuration file that keeps its `requirepass`, without the keyword `user`.
    #[must_use]
    pub fn config_lines(&self, config: &Config) -> Vec<Vec<u8>> {
        let password = config.security.requirepass.expose();
        let has_line = |user: &&Rc<User>| {
            let is_fixed = config.password_places.fixed_users.contains_key(user.name());
            !is_fixed && (user.name() != DEFAULT_USER || self.needs_line(config))
        };
        let line = |user: &Rc<User>| {
            if user.name() == DEFAULT_USER && config.is_from_environment("requirepass") {
                // In the file, the hash could be cracked.
                user.without_password(password).line()
            } else {
                line_beside(user, password)
            }
        };
        let lines = self.users().filter(has_line).map(line);
        lines.map(|line| file::quote_words(&line)).collect()
    }

    /// The `user` lines for CONFIG REWRITE, which is going to write `config`. Corrects `requirepass` there, if it would
    /// contradict the line of the default user.
    #[must_use]
    pub fn prepare_rewrite(&self, config: &mut Config) -> Vec<Vec<u8>> {
        let is_from_environment = config.is_from_environment("requirepass");
        let password = config.security.requirepass.expose();
        if self.default_user().contradicts(password) && !is_from_environment {
            config.security.requirepass = Secret::default();
        }

        let lines = self.config_lines(config);
        if config.password_places.default_user.is_fixed() {
            config.security.requirepass = self.stored_password.clone();
        } else if is_from_environment && self.needs_line(config) {
            // The variable hides an older password in the file, which the line does not have.
            config.security.requirepass = Secret::default();
        }
        lines
    }

    /// The users that differ from a line which CONFIG REWRITE cannot change, each with the place of that line.
    #[must_use]
    pub fn unsaved_users<'c>(&self, config: &'c Config) -> Vec<(&'c [u8], &'c Place)> {
        let (security, places) = (&config.security, &config.password_places);
        let stored = self.stored_password.expose();

        let mut unsaved = Vec::new();
        for argv in &security.users.0 {
            let argv: Vec<&[u8]> = argv.iter().map(|arg| arg.as_bytes()).collect();
            if let Some(place) = places.fixed_users.get(argv[0])
                && let Ok(mut user) = parse_user(&argv, &self.catalog, security.acl_pubsub_default)
            {
                let is_replaced = places.requirepass.outranks_files() && !stored.is_empty();
                if argv[0] == DEFAULT_USER && is_replaced {
                    user.set_only_password(stored);
                }
                if self.users.get(argv[0]).is_none_or(|it| **it != user) {
                    unsaved.push((argv[0], place));
                }
            }
        }
        unsaved
    }

    /// Whether `requirepass` alone does not describe the default user.
    fn needs_line(&self, config: &Config) -> bool {
        **self.default_user() != User::open(&self.catalog, config.security.requirepass.expose())
    }

    /// If the default user in the ACL file `text` contradicts the `requirepass` of `config`, returns the text in which
    /// that is the user's only password. All other lines stay as they are.
    #[must_use]
    pub fn file_with_requirepass(&self, text: &[u8], config: &Config) -> Option<Vec<u8>> {
        let security = &config.security;
        let (number, words) = file::default_line(text)?;
        let mut user = parse_user(&words, &self.catalog, security.acl_pubsub_default).ok()?;
        if !user.contradicts(security.requirepass.expose()) {
            return None;
        }

        user.set_only_password(security.requirepass.expose());
        let new_line = self.file_line(&user);
        let mut lines: Vec<_> = text.split_inclusive(|byte| *byte == b'\n').collect();
        *lines.get_mut(number - 1)? = &new_line;
        Some(lines.concat())
    }
}

/// The line of `user` for a server that will start with this `requirepass`.
fn line_beside(user: &User, requirepass: &[u8]) -> Vec<u8> {
    let line = user.line();
    if user.name() != DEFAULT_USER || !user.contradicts(requirepass) {
        return line;
    }
    // These rules come first, because a password ends `nopass`.
    let hash = hex(&hash(requirepass));
    let (name, rules) = line.split_at(DEFAULT_USER.len());
    [name, format!(" #{hash} !{hash}").as_bytes(), rules].concat()
}
