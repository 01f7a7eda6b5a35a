//! After a restart, a primary checks whether its former replicas have data that it has lost.
//!
//! Shape: the check begins at startup, and ends when enough replicas have connected, or after some seconds. During
//! the check, a replica that has such data offers them ([`RestartCheck::add_offer`]). Later offers are refused,
//! because this server may have accepted new writes by then.

use super::ReplicationId;
use dovetail_base::Micros;
use dovetail_config::Text;

/// The maximum number of offers kept from replicas that have data which this server has lost.
const OFFERS_MAX: usize = 64;

/// Another server's report that it has data which this server has lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The replication ID of the data.
    pub id: ReplicationId,
    /// The offset up to which the other server has the data.
    pub offset: u64,
    /// The address of the server that has the data.
    pub host: Text,
    /// The port of the server that has the data.
    pub port: u16,
}

/// The state of a restarted primary while it checks whether its replicas have data that it has lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestartCheck {
    /// When the check began.
    pub since: Micros,
    /// The dataset's change counter when the check began, to tell whether clients have written since.
    pub changes: u64,
    /// Whether writes wait until the check is over. A server that started empty accepts writes, because it cannot
    /// know whether it ever had data.
    pub holds_writes: bool,
    /// Since when this server has refused commands, so that a replica with more data is promoted in its place.
    pub gives_way_since: Option<Micros>,
    offers: Vec<Offer>,
    first_offer_at: Option<Micros>,
}

impl RestartCheck {
    /// Begins the check.
    #[must_use]
    pub const fn new(now: Micros, changes: u64, holds_writes: bool) -> Self {
        Self {
            since: now,
            changes,
            holds_writes,
            gives_way_since: None,
            offers: Vec::new(),
            first_offer_at: None,
        }
    }

    /// Records that another server has data that this one has lost.
    pub fn add_offer(&mut self, now: Micros, offer: Offer) {
        self.first_offer_at.get_or_insert(now);
        let is_same = |known: &Offer| (&known.host, known.port) == (&offer.host, offer.port);
        self.offers.retain(|known| !is_same(known));
        if self.offers.len() < OFFERS_MAX {
            self.offers.push(offer);
        }
    }

    /// How many servers have reported that they have data which this server has lost.
    #[must_use]
    pub const fn offers(&self) -> usize {
        self.offers.len()
    }

    /// Whether the server at `host` has reported that it has data which this server has lost.
    #[must_use]
    pub fn has_offer_of(&self, host: &str) -> bool {
        let mut offers = self.offers.iter();
        offers.any(|offer| offer.host.as_bytes() == host.as_bytes())
    }

    /// When another server first reported that it has data which this server has lost.
    #[must_use]
    pub const fn first_offer_at(&self) -> Option<Micros> {
        self.first_offer_at
    }

    /// The offer with the most data.
    #[must_use]
    pub fn best_offer(&self) -> Option<&Offer> {
        self.offers.iter().max_by_key(|offer| offer.offset)
    }
}
