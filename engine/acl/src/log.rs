//! The requests and logins that were denied, for ACL LOG.

use dovetail_base::{Micros, Now};
use std::collections::VecDeque;

/// A denial that repeats within this time is counted in the existing ACL LOG entry.
const GROUPED_FOR: Micros = Micros::from_secs(60);

/// The reason for an ACL denial: which permission was missing, or which kind of login failed. If several selectors
/// refuse a request for different reasons, the server reports the variant that comes last here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeniedFor {
    /// A database.
    Database,
    /// A command.
    Command,
    /// A key.
    Key,
    /// A channel of publish and subscribe.
    Channel,
    /// A login.
    Login,
    /// A login by the certificate of a TLS client.
    Certificate,
}

impl DeniedFor {
    /// The value of the field `reason` in ACL LOG.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Database => "database",
            Self::Command => "command",
            Self::Key => "key",
            Self::Channel => "channel",
            Self::Login => "auth",
            Self::Certificate => "tls-cert",
        }
    }
}

/// The context in which a denied command was called: directly, in a transaction, or in a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeniedIn {
    /// The client sent the command directly, outside of a transaction or a script.
    Request,
    /// From a transaction.
    Transaction,
    /// From a script.
    Script,
}

impl DeniedIn {
    /// The value of the field `context` in ACL LOG.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Request => "toplevel",
            Self::Transaction => "multi",
            Self::Script => "lua",
        }
    }
}

/// A denied request or login: the subject of one entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied {
    /// The reason for the denial: which permission was missing, or which kind of login failed.
    pub reason: DeniedFor,
    /// The context in which the denied command was called: directly, in a transaction, or in a script.
    pub context: DeniedIn,
    /// The name of the command, key, channel or database that was denied.
    pub object: Box<[u8]>,
    /// The name of the user; for a login, the name that the client has sent.
    pub user: Box<[u8]>,
}

/// An entry of ACL LOG.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// A number that grows with each entry.
    pub id: u64,
    /// The denied request or login.
    pub denied: Denied,
    /// How many times the same denial has happened.
    pub count: u64,
    /// The client that was denied last, as CLIENT LIST shows it.
    pub client: String,
    /// When this was first denied.
    pub created: Now,
    /// When this was last denied.
    pub updated: Now,
}

/// ACL LOG cuts object and user names to this many bytes, so that a client without permissions cannot fill the
/// memory.
const TEXT_MAX: usize = 1024;
/// The same for the description of the client, which has names that the client has chosen.
const CLIENT_BYTES_MAX: usize = 4096;

/// The ACL LOG: the most recent denied requests and logins.
#[derive(Debug, Default)]
pub struct AclLog {
    /// The entries, the most recently changed one first.
    entries: VecDeque<LogEntry>,
    next_id: u64,
}

impl AclLog {
    /// Adds a denial. The log keeps at most `max_entries` entries.
    pub fn note(&mut self, mut denied: Denied, mut client: String, now: Now, max_entries: u64) {
        // The client chooses these texts, so their length is limited.
        if client.len() > CLIENT_BYTES_MAX {
            client.truncate(client.floor_char_boundary(CLIENT_BYTES_MAX));
            client.shrink_to_fit();
        }
        for text in [&mut denied.object, &mut denied.user] {
            if text.len() > TEXT_MAX {
                *text = text[..TEXT_MAX].into();
            }
        }

        // An equal denial shortly before is counted in its entry, which moves to the front.
        let is_recent = |entry: &LogEntry| {
            now.monotonic.minus(entry.updated.monotonic) <= GROUPED_FOR && entry.denied == denied
        };
        let position = self.entries.iter().position(is_recent);
        let entry = match position.and_then(|at| self.entries.remove(at)) {
            Some(entry) => LogEntry {
                count: entry.count + 1,
                client,
                updated: now,
                ..entry
            },
            None => {
                self.next_id += 1;
                LogEntry {
                    id: self.next_id - 1,
                    denied,
                    count: 1,
                    client,
                    created: now,
                    updated: now,
                }
            }
        };

        self.entries.push_front(entry);
        self.limit(max_entries);
    }

    /// Removes the oldest entries, so that at most `most` are left.
    fn limit(&mut self, most: u64) {
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        self.entries.truncate(most);
    }

    /// The entries, the newest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &LogEntry> {
        self.entries.iter()
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.entries.clear();
    }
}
