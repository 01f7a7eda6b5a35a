//! The value of `quorum-members`, and the defaults of a shard that elects its primary.

use super::error::ConfigError;
use super::setting::{EMPTY, Kind, Setting, Source};
use super::{AppendFsync, Config};
use std::fmt;

/// With fewer members, no failure leaves a majority.
const MEMBERS_MIN: usize = 3;
/// Each member sends heartbeats to all others, so the traffic grows with the square of this number.
const MEMBERS_MAX: usize = 15;

/// The address at which members and clients reach a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The port for clients.
    pub port: u16,
}

impl MemberAddress {
    /// Parses `host:port` or `[IPv6 address]:port`.
    fn parse(text: &[u8]) -> Option<Self> {
        let (host, port) = str::from_utf8(text).ok()?.rsplit_once(':')?;
        let bracketed = host
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        let fits = |char: char| {
            char.is_ascii_alphanumeric()
                || ".-_".contains(char)
                || (char == ':' && bracketed.is_some())
        };

        let host = bracketed.unwrap_or(host);
        let port = port.parse().ok().filter(|port| *port != 0)?;
        let is_valid = !host.is_empty() && host.chars().all(fits);
        is_valid.then(|| Self {
            host: host.to_ascii_lowercase(),
            port,
        })
    }
}

impl fmt::Display for MemberAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(out, "[{}]:{}", self.host, self.port)
        } else {
            write!(out, "{}:{}", self.host, self.port)
        }
    }
}

/// The servers that elect a primary among themselves, including this one. Empty if they do not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberList(pub Vec<MemberAddress>);

impl Setting for MemberList {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let mut members = Vec::new();
        for arg in argv.iter().filter(|arg| !arg.is_empty()) {
            let member = MemberAddress::parse(arg).ok_or(ConfigError::Invalid(
                "each member must be host:port or [IPv6 address]:port, with spaces between the members",
            ))?;
            ConfigError::unless(!members.contains(&member), "a member is listed twice")?;
            members.push(member);
        }

        let is_valid = members.is_empty() || (MEMBERS_MIN..=MEMBERS_MAX).contains(&members.len());
        ConfigError::unless(is_valid, "must list 3 to 15 servers, including this one")?;
        Ok(Self(members))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        let members: Vec<_> = self.0.iter().map(MemberAddress::to_string).collect();
        members.join(" ").into_bytes()
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        if self.0.is_empty() {
            EMPTY.into()
        } else {
            self.render(kind)
        }
    }
}

impl Config {
    /// Whether this server is listed in `quorum-members`, and so gets its role from an election.
    #[must_use]
    pub const fn has_members(&self) -> bool {
        !self.replication.quorum_members.0.is_empty()
    }

    /// Applies the defaults that `quorum-members` implies, except to the directives for which `is_given` holds.
    pub fn apply_member_defaults(&mut self, is_given: impl Fn(&str) -> bool) {
        if !self.has_members() {
            return;
        }

        let replication = &mut self.replication;
        if !is_given("replication-mode") {
            replication.replication_mode = "quorum".into();
        }
        if !is_given("replication-copies") {
            replication.replication_copies = replication.quorum_members.copies();
        }
        // A member that waits for a snapshot leaves the shard with one copy too few.
        if !is_given("repl-diskless-sync-delay") {
            replication.repl_diskless_sync_delay_secs = 0;
        }

        // With these, a member keeps its vote when it restarts.
        if !is_given("appendonly") {
            self.persistence.appendonly = true;
        }
        if !is_given("appendfsync") {
            self.persistence.appendfsync = AppendFsync::Always;
        }
    }

    /// Whether this server is a node of a cluster whose shard elects its own primary.
    pub(crate) fn has_electing_shard(&self) -> bool {
        let mode = &self.replication.replication_mode;
        self.cluster.cluster_enabled && (*mode == "quorum" || *mode == "all")
    }

    /// Applies the defaults of such a node, except to the directives for which `is_given` holds. With them, a shard serves
    /// as soon as it has a majority, whatever has happened to the other shards.
    pub(crate) fn set_shard_defaults(&mut self, is_given: impl Fn(&str) -> bool) {
        if !is_given("cluster-require-full-coverage") {
            self.cluster.cluster_require_full_coverage = false;
        }
        if !is_given("repl-diskless-sync-delay") {
            self.replication.repl_diskless_sync_delay_secs = 0;
        }
    }

    /// A directive that contradicts `quorum-members`, and why.
    #[must_use]
    pub fn member_conflict(&self) -> Option<(&'static str, &'static str)> {
        let replication = &self.replication;
        if !self.has_members() {
            None
        } else if self.cluster.cluster_enabled {
            let why = "quorum-members is not allowed in cluster mode, where replication-mode quorum is enough for \
                       each shard to elect its primary";
            Some(("quorum-members", why))
        } else if replication.replication_mode == "async" {
            let why = "quorum-members needs replication-mode quorum or all";
            Some(("replication-mode", why))
        } else if replication.replication_copies > replication.quorum_members.copies() {
            let why = "replication-copies must not exceed the number of servers in quorum-members";
            Some(("replication-copies", why))
        } else {
            None
        }
    }
}

impl MemberList {
    /// The number of members, as a value of `replication-copies`.
    #[must_use]
    pub fn copies(&self) -> u32 {
        u32::try_from(self.0.len()).unwrap_or(u32::MAX)
    }
}
