//! Finds this member's own entry in `quorum-members` behind NAT, so that it can answer NODEAUTH (decision 0031).
//!
//! Shape: a member connects to every entry, so the challenge that it sends to its own comes back: an *echo*. A stranger at
//! another listed address can send that one back too, in order to have the challenges of other members answered. So an
//! entry counts only if it has the only echo once all entries have been tried. Later echoes change nothing.

use super::Peer;
use crate::replication::state::Replication;
use dovetail_acl::Challenge;
use dovetail_base::Endpoint;
use std::net::SocketAddr;

/// The listed addresses that lead to this server.
#[derive(Debug, Default)]
pub(super) struct OwnEntry {
    echoes: Vec<SocketAddr>,
    found: Option<SocketAddr>,
}

impl OwnEntry {
    /// Notes a new `echo`, forgets the addresses that are no longer `listed`, and returns this server's own.
    fn update(
        &mut self,
        echo: Option<SocketAddr>,
        listed: &[SocketAddr],
        has_tried_all: bool,
    ) -> Option<SocketAddr> {
        self.echoes
            .extend(echo.filter(|echo| !self.echoes.contains(echo)));
        self.echoes.retain(|echo| listed.contains(echo));
        self.found.take_if(|found| !listed.contains(found));

        if has_tried_all && let [only] = self.echoes[..] {
            self.found = Some(only);
        }
        self.found
    }
}

/// The address of `peer` as it appears in a challenge.
fn challenged_address(peer: &Peer) -> Option<SocketAddr> {
    match peer.resolved()? {
        Endpoint::Ip(address) => Some(SocketAddr::new(address.ip().to_canonical(), address.port())),
        Endpoint::Unix(_) => None,
    }
}

impl Replication {
    /// Notes a `challenge` whose proof is right. Returns the `ip:port` of this member's own entry, if that is known.
    pub(crate) fn find_own_entry(&mut self, challenge: &Challenge<'_>) -> Option<String> {
        let election = self.election.as_deref_mut()?;
        let is_echo = challenge.initiator == election.own.status.id().to_string().as_bytes();
        let address = str::from_utf8(challenge.address).ok()?.parse().ok();

        let listed: Vec<_> = election
            .peers
            .iter()
            .filter_map(challenged_address)
            .collect();
        let was_tried = |peer: &Peer| peer.status().is_some() || peer.problem().is_some();
        // A name that does not resolve yet may be the true entry.
        let has_tried_all =
            listed.len() == election.peers.len() && election.peers.iter().all(was_tried);

        let echo = address.filter(|_| is_echo);
        let own = election.own_entry.update(echo, &listed, has_tried_all)?;
        Some(own.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses() -> [SocketAddr; 3] {
        [1, 2, 3].map(|port| SocketAddr::from(([10, 0, 0, 1], port)))
    }

    #[test]
    fn a_stranger_gains_nothing_by_sending_the_first_echo() {
        let listed @ [own, stranger, _] = addresses();
        let mut entry = OwnEntry::default();
        assert_eq!(entry.update(Some(stranger), &listed, false), None);
        assert_eq!(entry.update(Some(own), &listed, false), None);
        assert_eq!(entry.update(None, &listed, true), None);
    }

    #[test]
    fn the_entry_stays_for_as_long_as_it_is_listed() {
        let listed @ [own, stranger, next] = addresses();
        let mut entry = OwnEntry::default();
        assert_eq!(entry.update(Some(own), &listed, true), Some(own));
        assert_eq!(entry.update(Some(stranger), &listed, true), Some(own));
        assert_eq!(entry.update(Some(next), &[next], false), None);
        assert_eq!(entry.update(None, &[next], true), Some(next));
    }
}
