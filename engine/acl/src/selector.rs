//! A selector: one set of rules for commands, keys, channels and databases.
//!
//! A request is allowed if one selector of the user allows all of it.

use super::catalog::{Catalog, Sign};
use super::commands::CommandRules;
use super::pattern::{Beginning, Pattern};
use super::rules::{self, RuleError};
use dovetail_base::DbIndex;
use dovetail_base::glob;
use dovetail_config::PubsubDefault;

/// The permissions that a request needs for a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyAccess {
    /// The client learns what the key contains.
    pub reads: bool,
    /// The request changes the key.
    pub writes: bool,
}

impl KeyAccess {
    /// The permission to read.
    pub const READ: Self = Self {
        reads: true,
        writes: false,
    };
    /// The permission to write.
    pub const WRITE: Self = Self {
        reads: false,
        writes: true,
    };
    /// The permissions to read and to write.
    pub const BOTH: Self = Self {
        reads: true,
        writes: true,
    };

    /// Whether `self` grants every permission (read, write) that `needed` asks for.
    const fn covers(self, needed: Self) -> bool {
        (self.reads || !needed.reads) && (self.writes || !needed.writes)
    }

    /// Parses the letters of a key rule between `%` and `~`, such as `RW` in `%RW~key*`.
    fn parse(letters: &[u8]) -> Option<Self> {
        let mut access = Self::default();
        for letter in letters {
            let flag = match letter.to_ascii_uppercase() {
                b'R' => &mut access.reads,
                b'W' => &mut access.writes,
                _ => return None,
            };
            if std::mem::replace(flag, true) {
                return None;
            }
        }
        Some(access).filter(|access| access.reads || access.writes)
    }
}

/// A pattern of keys, with the permissions for these keys.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyRule {
    pattern: Pattern,
    access: KeyAccess,
}

/// The keys or channels that a selector allows: all, or those that match a list of patterns.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Names<T> {
    All,
    Matching(Vec<T>),
}

/// An ACL selector: one set of rules for commands, keys, channels and databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector {
    commands: CommandRules,
    keys: Names<KeyRule>,
    channels: Names<Pattern>,
    /// The numbers of the allowed databases, sorted; `None` if all are allowed.
    databases: Option<Vec<u32>>,
}

impl Selector {
    /// Creates a selector that allows no commands, no keys, all databases, and channels as `acl-pubsub-default`
    /// says.
    pub(super) fn new(catalog: &Catalog, channels: PubsubDefault) -> Self {
        Self {
            commands: CommandRules::none(catalog),
            keys: Names::Matching(Vec::new()),
            channels: match channels {
                PubsubDefault::AllChannels => Names::All,
                PubsubDefault::ResetChannels => Names::Matching(Vec::new()),
            },
            databases: None,
        }
    }

    /// Creates a selector that allows all commands, keys, channels and databases.
    pub(super) fn unrestricted(catalog: &Catalog) -> Self {
        Self {
            commands: CommandRules::all(catalog),
            keys: Names::All,
            channels: Names::All,
            databases: None,
        }
    }

    /// Applies one rule, such as `+get`, `~a*` or `allkeys`.
    pub(super) fn apply(&mut self, rule: &[u8], catalog: &Catalog) -> Result<(), RuleError> {
        match rule {
            _ if rule.iter().any(|byte| is_space_or_nul(*byte)) => return Err(rules::SYNTAX),
            b"~*" => self.keys = Names::All,
            b"&*" => self.channels = Names::All,
            [b'+', name @ ..] => self.commands.apply(Sign::Allow, name, catalog)?,
            [b'-', name @ ..] => self.commands.apply(Sign::Forbid, name, catalog)?,
            [b'~', pattern @ ..] => self.add_key(KeyAccess::BOTH, pattern)?,
            [b'&', pattern @ ..] => self.add_channel(pattern)?,
            [b'%', ..] if matches!(self.keys, Names::All) => return Err(rules::AFTER_ALL_KEYS),
            [b'%', rest @ ..] => {
                // Without a `~` the pattern is empty, as in Redis 8 and Valkey.
                let mut parts = rest.splitn(2, |byte| *byte == b'~');
                let letters = parts.next().unwrap_or_default();
                let pattern = parts.next().unwrap_or_default();

                let access = KeyAccess::parse(letters).ok_or(rules::SYNTAX)?;
                self.add_key(access, pattern)?;
            }
            _ => self.apply_rule(&rule.to_ascii_lowercase(), catalog)?,
        }
        Ok(())
    }

    /// Applies a keyword rule such as `allkeys`. `arg` is in lower case.
    fn apply_rule(&mut self, arg: &[u8], catalog: &Catalog) -> Result<(), RuleError> {
        match arg {
            b"" => {}
            b"allkeys" => self.keys = Names::All,
            b"resetkeys" => self.keys = Names::Matching(Vec::new()),
            b"allchannels" => self.channels = Names::All,
            b"resetchannels" => self.channels = Names::Matching(Vec::new()),
            b"allcommands" => self.commands = CommandRules::all(catalog),
            b"nocommands" => self.commands = CommandRules::none(catalog),
            b"alldbs" => self.databases = None,
            b"resetdbs" => self.databases = Some(Vec::new()),
            [b'd', b'b', b'=', list @ ..] => self.databases = Some(parse_databases(list)?),
            _ => return Err(rules::SYNTAX),
        }
        Ok(())
    }

    /// Adds a pattern for keys. Two rules for the same pattern become one.
    fn add_key(&mut self, access: KeyAccess, pattern: &[u8]) -> Result<(), RuleError> {
        let Names::Matching(rules) = &mut self.keys else {
            return Err(rules::AFTER_ALL_KEYS);
        };
        if glob::is_costly(pattern) {
            return Err(glob::TOO_COSTLY);
        }

        let existing = rules.iter().position(|rule| rule.pattern.text() == pattern);
        let index = existing.unwrap_or_else(|| {
            let pattern = Pattern::new(pattern);
            rules.push(KeyRule { pattern, access });
            rules.len() - 1
        });
        let total = &mut rules[index].access;
        total.reads |= access.reads;
        total.writes |= access.writes;

        if pattern == b"*" && *total == KeyAccess::BOTH {
            self.keys = Names::All;
        }
        Ok(())
    }

    fn add_channel(&mut self, pattern: &[u8]) -> Result<(), RuleError> {
        let Names::Matching(patterns) = &mut self.channels else {
            return Err(rules::AFTER_ALL_CHANNELS);
        };
        if glob::is_costly(pattern) {
            return Err(glob::TOO_COSTLY);
        }
        if patterns.iter().all(|known| known.text() != pattern) {
            patterns.push(Pattern::new(pattern));
        }
        Ok(())
    }

    /// Whether the command is allowed; `argument` is the one after its name.
    #[must_use]
    #[inline]
    pub fn allows_command(&self, command: u16, argument: Option<&[u8]>) -> bool {
        self.commands.allow(command, argument)
    }

    /// Whether the selector allows `access` to `key`.
    #[must_use]
    #[inline]
    pub fn allows_key(&self, key: &[u8], access: KeyAccess) -> bool {
        match &self.keys {
            Names::All => true,
            Names::Matching(rules) => {
                let beginning = Beginning::of(key);
                let is_match = |rule: &KeyRule| {
                    rule.pattern.matches(key, beginning) && rule.access.covers(access)
                };
                rules.iter().any(is_match)
            }
        }
    }

    /// Whether one rule allows `access` to all keys that begin with `prefix`.
    #[must_use]
    pub fn allows_prefix(&self, prefix: &[u8], access: KeyAccess) -> bool {
        match &self.keys {
            Names::All => true,
            Names::Matching(rules) => rules
                .iter()
                .any(|rule| rule.access.covers(access) && rule.pattern.matches_all_with(prefix)),
        }
    }

    /// Whether all keys may be read.
    #[must_use]
    pub fn reads_all_keys(&self) -> bool {
        match &self.keys {
            Names::All => true,
            Names::Matching(rules) => {
                let mut rules = rules.iter();
                rules.any(|rule| rule.access.reads && rule.pattern.text() == b"*")
            }
        }
    }

    /// Whether the selector has a rule for keys.
    pub(super) const fn has_key_patterns(&self) -> bool {
        !matches!(&self.keys, Names::Matching(rules) if rules.is_empty())
    }

    /// Whether any key may be written.
    pub(super) fn writes_any_key(&self) -> bool {
        match &self.keys {
            Names::All => true,
            Names::Matching(rules) => rules.iter().any(|rule| rule.access.writes),
        }
    }

    /// Whether all keys may be both read and written.
    #[must_use]
    #[inline]
    pub const fn allows_all_keys(&self) -> bool {
        matches!(self.keys, Names::All)
    }

    /// Whether a message may be sent to the channel `name`, or received from it.
    #[must_use]
    pub fn allows_channel(&self, name: &[u8]) -> bool {
        match &self.channels {
            Names::All => true,
            Names::Matching(patterns) => {
                let beginning = Beginning::of(name);
                let mut patterns = patterns.iter();
                patterns.any(|pattern| pattern.matches(name, beginning))
            }
        }
    }

    /// Whether a client may PSUBSCRIBE to the pattern `name`. Unless all channels are allowed, a rule must have
    /// exactly this pattern.
    #[must_use]
    pub fn allows_channel_pattern(&self, name: &[u8]) -> bool {
        match &self.channels {
            Names::All => true,
            Names::Matching(patterns) => patterns.iter().any(|pattern| pattern.text() == name),
        }
    }

    /// Whether all databases may be used.
    #[must_use]
    #[inline]
    pub const fn allows_all_databases(&self) -> bool {
        self.databases.is_none()
    }

    /// Whether this database may be used.
    #[must_use]
    pub fn allows_database(&self, db: DbIndex) -> bool {
        let databases = self.databases.as_ref();
        databases.is_none_or(|databases| databases.binary_search(&db.0).is_ok())
    }

    /// Whether the selector allows all commands, keys, channels and databases.
    pub(super) fn is_unrestricted(&self, catalog: &Catalog) -> bool {
        self.commands.allow_all(catalog)
            && self.allows_all_keys()
            && matches!(self.channels, Names::All)
            && self.allows_all_databases()
    }

    /// The rules for commands, as ACL GETUSER shows them.
    pub(super) fn commands_text(&self) -> Vec<u8> {
        self.commands.text()
    }

    /// The rules for keys; empty if no key is allowed.
    pub(super) fn keys_text(&self) -> Vec<u8> {
        let Names::Matching(rules) = &self.keys else {
            return b"~*".to_vec();
        };
        let text = |rule: &KeyRule| {
            let sign: &[u8] = match (rule.access.reads, rule.access.writes) {
                (true, false) => b"%R~",
                (false, true) => b"%W~",
                _ => b"~",
            };
            [sign, rule.pattern.text()].concat()
        };
        rules.iter().map(text).collect::<Vec<_>>().join(&b' ')
    }

    /// The rules for channels; empty if no channel is allowed.
    pub(super) fn channels_text(&self) -> Vec<u8> {
        let Names::Matching(patterns) = &self.channels else {
            return b"&*".to_vec();
        };
        let text = |pattern: &Pattern| [b"&", pattern.text()].concat();
        patterns.iter().map(text).collect::<Vec<_>>().join(&b' ')
    }

    /// The rule for databases; `None` if all of them are allowed.
    pub(super) fn databases_text(&self) -> Option<String> {
        let databases = self.databases.as_ref()?;
        if databases.is_empty() {
            return Some("resetdbs".to_owned());
        }
        let numbers: Vec<String> = databases.iter().map(u32::to_string).collect();
        Some(format!("db={}", numbers.join(",")))
    }

    /// All rules, in the form that [`Self::apply`] reads.
    pub(super) fn text(&self) -> Vec<u8> {
        let mut parts = vec![self.keys_text()];
        if let Names::Matching(_) = self.channels {
            parts.push(b"resetchannels".to_vec());
        }
        parts.push(self.channels_text());
        parts.extend(self.databases_text().map(String::into_bytes));
        parts.push(self.commands_text());
        parts.retain(|part| !part.is_empty());
        parts.join(&b' ')
    }
}

/// Whether a rule cannot contain this byte: the rules of a user are separated by spaces.
pub(super) const fn is_space_or_nul(byte: u8) -> bool {
    byte == 0 || byte.is_ascii_whitespace() || byte == 0x0b
}

/// Parses a comma-separated list of database numbers.
fn parse_databases(list: &[u8]) -> Result<Vec<u32>, RuleError> {
    let number = |text: &[u8]| {
        let text = std::str::from_utf8(text).map_err(|_| rules::SYNTAX)?;
        let number: i64 = text.parse().map_err(|_| rules::SYNTAX)?;
        let number = i32::try_from(number).ok();
        let index = number.and_then(|number| u32::try_from(number).ok());
        index.ok_or(rules::DATABASE_OUT_OF_RANGE)
    };
    let numbers = list.split(|byte| *byte == b',').map(number);
    let mut numbers = numbers.collect::<Result<Vec<u32>, _>>()?;
    numbers.sort();
    numbers.dedup();
    Ok(numbers)
}
