//! After a restart, a primary checks whether its former replicas have data that it has lost.
//!
//! Shape: the check begins at startup, and ends when enough replicas have connected, or after some seconds. During
//! the check, a replica that has such data offers them ([`RestartCheck::add_offer`]). Later offers are refused,
//! because this server may have accepted new writes by then.

use super::history::ReplicationId;
use dovetail_base::Micros;
use dovetail_config::Text;

/// How long a restarted primary waits for replicas to connect, and for a connection to one that has more data.
pub(crate) const REPLICA_WAIT: Micros = Micros::from_secs(5);
/// After one replica has offered lost data, how long to wait for replicas with more. They try to connect every
/// second.
const WAIT_FOR_OTHERS: Micros = Micros::from_millis(1500);
/// How long a restarted primary waits for the log between the servers (a link) to report its data. After a crash,
/// that log may still hold the connection of the old process.
const WAIT_FOR_LOG: Micros = Micros::from_secs(60);
/// The maximum number of offers kept from replicas that have data which this server has lost.
const OFFERS_MAX: usize = 64;

/// Another server's report that it has data which this server has lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    /// The replication ID of the data.
    pub(super) id: ReplicationId,
    /// The offset up to which the other server has the data.
    pub(super) offset: u64,
    /// The address of the server that has the data.
    pub(super) host: Text,
    /// The port of the server that has the data.
    pub(super) port: u16,
}

/// The state of a restarted primary while it checks whether its replicas have data that it has lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RestartCheck {
    /// When the check began.
    since: Micros,
    /// The dataset's change counter when the check began, to tell whether clients have written since.
    pub(super) changes: u64,
    /// Whether writes wait until the check is over. A server that started empty accepts writes, because it cannot
    /// know whether it ever had data.
    pub(super) holds_writes: bool,
    /// Since when this server has refused commands, so that a replica with more data is promoted in its place.
    pub(super) gives_way_since: Option<Micros>,
    offers: Vec<Offer>,
    /// After the first offer: until when other servers can make a better one.
    others_due: Option<Micros>,
}

impl RestartCheck {
    /// Begins the check.
    #[must_use]
    pub(crate) const fn new(now: Micros, changes: u64, holds_writes: bool) -> Self {
        Self {
            since: now,
            changes,
            holds_writes,
            gives_way_since: None,
            offers: Vec::new(),
            others_due: None,
        }
    }

    /// Records that another server has data that this one has lost.
    pub(super) fn add_offer(&mut self, now: Micros, offer: Offer) {
        self.others_due.get_or_insert(now.plus(WAIT_FOR_OTHERS));
        let is_same = |known: &Offer| (&known.host, known.port) == (&offer.host, offer.port);
        self.offers.retain(|known| !is_same(known));
        if self.offers.len() < OFFERS_MAX {
            self.offers.push(offer);
        }
    }

    /// Whether the wait is over: the time is up, or the `missing` number of servers have made an offer. While this
    /// server `awaits_log`, only the time counts. After the first offer, other servers get some time for theirs.
    #[must_use]
    pub(super) fn has_heard_enough(&self, now: Micros, missing: usize, awaits_log: bool) -> bool {
        let waited = now.minus(self.since);
        let is_over = if awaits_log {
            waited >= WAIT_FOR_LOG
        } else {
            waited >= REPLICA_WAIT || self.offers.len() >= missing
        };
        is_over && self.others_due.is_none_or(|due| now >= due)
    }

    /// The next time after `now` at which [`Self::has_heard_enough`] can change without an event.
    #[must_use]
    pub(crate) fn next_deadline(&self, now: Micros) -> Micros {
        let ends = [REPLICA_WAIT, WAIT_FOR_LOG].map(|wait| self.since.plus(wait));
        let ends = ends.into_iter().chain(self.others_due);
        // No timer is needed while waiting for a replica to take over: the cluster bus causes iterations often enough.
        let ends = ends.filter(|end| *end > now && self.gives_way_since.is_none());
        ends.min().unwrap_or(Micros::NEVER)
    }

    /// Whether the server at `host` has reported that it has data which this server has lost.
    #[must_use]
    pub(super) fn has_offer_of(&self, host: &str) -> bool {
        let mut offers = self.offers.iter();
        offers.any(|offer| offer.host.as_bytes() == host.as_bytes())
    }

    /// The offer with the most data.
    #[must_use]
    pub(super) fn best_offer(&self) -> Option<&Offer> {
        self.offers.iter().max_by_key(|offer| offer.offset)
    }
}
