//! The list of members that a shard remembers, with the last known IP address of each.
//!
//! Shape: the configuration gives the first list. Once a server is in a shard, its file has the list, and only CONFIG SET
//! changes it. Each change raises the version, and a member adopts a higher version from the replies to its heartbeats.
//! A configuration that has none of the stored addresses starts a new list.
//! Invariant: after [`update`], the roster has the addresses of `quorum-members`, in the same order.

use crate::server_state::ServerState;
use dovetail_config::{Kind, MemberAddress, MemberList, Setting as _, Source};
use dovetail_seam::log_event;
use std::fmt;
use std::net::IpAddr;

/// The word that precedes a roster, in the file and in a heartbeat.
const PREFIX: &str = "roster=";

/// The value of `quorum-members`, and what the server has learned about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roster {
    /// The number of changes since the shard was founded.
    version: u32,
    list: MemberList,
    /// One entry for each member. `None` if its host is no name, or has never been resolved.
    pub(super) ips: Vec<Option<IpAddr>>,
}

impl Roster {
    /// Finds the word that [`fmt::Display`] writes.
    pub(super) fn find_in(text: &str) -> Option<Self> {
        let mut words = text.split([' ', '\n']);
        let mut entries = words.find_map(|word| word.strip_prefix(PREFIX))?.split(',');
        let version = entries.next()?.parse().ok()?;

        let mut addresses = Vec::new();
        let mut ips = Vec::new();
        for entry in entries {
            let (address, ip) = entry.split_once('@').unwrap_or((entry, ""));
            addresses.push(address.as_bytes());
            ips.push(ip.parse().ok());
        }

        let kind = Kind::List { shape: "" };
        let list = MemberList::default().parse(&kind, &addresses, Source::Client);
        let list = list.ok().filter(|list| list.0.len() == ips.len())?;
        let roster = Self { version, list, ips };
        (!roster.is_empty()).then_some(roster)
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.ips.is_empty()
    }

    /// Whether CONFIG SET has changed the list, so that another member may have an older one.
    pub(super) const fn is_changed(&self) -> bool {
        self.version > 0
    }

    /// A roster of `list` with the IP addresses that this one knows.
    fn with_list(&self, version: u32, list: &MemberList) -> Self {
        let ip_of = |member: &MemberAddress| {
            let index = self.list.0.iter().position(|known| known == member)?;
            self.ips[index]
        };
        Self {
            version,
            list: list.clone(),
            ips: list.0.iter().map(ip_of).collect(),
        }
    }

    /// Whether this list replaces the `other` one. Of two concurrent changes, all members choose the same.
    fn is_newer_than(&self, other: &Self) -> bool {
        let is_concurrent =
            self.is_changed() && self.version == other.version && self.list != other.list;
        self.version > other.version || (is_concurrent && text(&self.list) > text(&other.list))
    }
}

/// `roster=version,host:port@ip,host:port`
impl fmt::Display for Roster {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{PREFIX}{}", self.version)?;
        for (member, ip) in self.list.0.iter().zip(&self.ips) {
            write!(out, ",{member}")?;
            ip.map_or(Ok(()), |ip| write!(out, "@{ip}"))?;
        }
        Ok(())
    }
}

fn text(list: &MemberList) -> String {
    String::from_utf8_lossy(&list.render(&Kind::List { shape: "" })).into_owned()
}

/// Chooses between the stored list and that of the configuration, after the file was read.
pub(super) fn restore(server: &mut ServerState) {
    let Some(quorum) = server.replication.quorum.as_deref_mut() else {
        return;
    };
    let stored = quorum.file.roster();
    // Without an address in common, the files may be a copy, which must not vote in the shard of the original.
    let configured = &server.config.replication.quorum_members.0;
    let overlaps = stored.list.0.iter().any(|it| configured.contains(it));
    if overlaps && quorum.voter.shard().is_some() {
        let list = stored.list.clone();
        let why = "The shard remembers other members than the configuration lists, and only CONFIG SET changes them";
        set_members(server, list, why);
    } else {
        let configured = stored.with_list(0, &server.config.replication.quorum_members);
        quorum.file.set_roster(configured);
    }
}

/// Notes a change of `quorum-members` by CONFIG SET, and returns the roster.
pub(super) fn update(server: &mut ServerState) -> Option<Roster> {
    let file = &mut server.replication.quorum.as_deref_mut()?.file;
    let configured = &server.config.replication.quorum_members;
    let known = file.roster();
    if known.list != *configured {
        file.set_roster(known.with_list(known.version.saturating_add(1), configured));
    }
    Some(file.roster().clone())
}

/// Takes over the roster of a member of the shard, if it is newer.
pub(super) fn adopt(server: &mut ServerState, other: &Roster) {
    // An operator may just have taken this server out of the election.
    if !server.config.has_members() {
        return;
    }
    let Some(own) = update(server).filter(|own| other.is_newer_than(own)) else {
        return;
    };

    store(server, own.with_list(other.version, &other.list));
    set_members(
        server,
        other.list.clone(),
        "Another member has a newer list",
    );
}

pub(super) fn store(server: &mut ServerState, roster: Roster) {
    if let Some(quorum) = &mut server.replication.quorum {
        quorum.file.set_roster(roster);
    }
}

/// Changes `quorum-members`. As with CONFIG SET, the number of copies follows, unless the shard has spare members.
fn set_members(server: &mut ServerState, list: MemberList, why: &str) {
    let settings = &mut server.config.replication;
    if settings.quorum_members == list {
        return;
    }
    let line = format!("{why}. quorum-members is now {}", text(&list));
    server.host.log(log_event::QUORUM_CHANGED, &line);

    let has_spares = settings.replication_copies < settings.quorum_members.copies();
    if !has_spares || settings.replication_copies > list.copies() {
        settings.replication_copies = list.copies();
    }
    settings.quorum_members = list;
    server.replication.apply(&server.config);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roster(text: &str) -> Roster {
        Roster::find_in(text).unwrap()
    }

    #[test]
    fn a_roster_is_read_as_it_was_written() {
        let text = "roster=2,a:1@10.0.0.1,[::1]:2,c:3@fe80::1";
        assert_eq!(roster(&format!("id 1\n{text}\n")).to_string(), text);
        for invalid in ["roster=1", "roster=1,a:1,b:2", "roster=1,a:1,,b:2,c:3"] {
            assert_eq!(Roster::find_in(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn one_of_two_concurrent_changes_wins_but_no_first_list() {
        let wins = |version: u32| {
            let one = roster(&format!("roster={version},a:1,b:1,c:1"));
            let other = roster(&format!("roster={version},a:1,b:1,d:1"));
            [one.is_newer_than(&other), other.is_newer_than(&one)]
        };
        assert_eq!(wins(0), [false, false]);
        assert_eq!(wins(1), [false, true]);
    }
}
