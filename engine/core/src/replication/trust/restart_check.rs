//! After a restart, a primary checks whether its former replicas have data that it has lost.
//!
//! Shape: the check begins at startup, and ends when enough replicas have connected, or after some seconds. During
//! the check, a replica that has such data offers them ([`RestartCheck::add_offer`]). Later offers are refused,
//! unless this server has started empty and has accepted no write: then they begin a new check. A server with a
//! replication log also waits for the answer of that log ([`LogWait`]).

use crate::replication::stream::history::ReplicationId;
use dovetail_base::Micros;
use dovetail_config::Text;
use dovetail_seam::replication::LINK_HOST;

/// How long a restarted primary waits for replicas to connect, and for a connection to one that has more data.
pub(crate) const REPLICA_WAIT: Micros = Micros::from_secs(5);
/// After one replica has offered lost data, how long to wait for replicas with more. They try to connect every
/// second.
const WAIT_FOR_OTHERS: Micros = Micros::from_millis(1500);
/// How long a primary waits for its replication log, if it has another reason to trust its data. After a crash, that
/// log may still hold the connection of the old process.
const WAIT_FOR_LOG: Micros = Micros::from_secs(60);
/// How long requests wait for the answer of the log. After that clients get errors, which tell them why.
const HOLD_REQUESTS_FOR: Micros = Micros::from_secs(15);
/// The maximum number of offers kept from replicas that have data which this server has lost.
const OFFERS_MAX: usize = 64;

/// How a primary waits for its replication log to confirm that its data are current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogWait {
    /// There is no log, or it has confirmed the data.
    Over,
    /// An operator has promoted this follower. Only writes wait, until the log refuses or a minute has passed.
    AfterPromotion,
    /// A node of a cluster has loaded an intact AOF. It serves no data for up to a minute.
    Limited,
    /// The data may be old or missing. The server serves none until the log or an operator decides.
    Unlimited,
}

/// Another server's report that it has data which this server has lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    /// The replication ID of the data.
    pub(in crate::replication) id: ReplicationId,
    /// The offset up to which the other server has the data.
    pub(in crate::replication) offset: u64,
    /// The address of the server that has the data.
    pub(in crate::replication) host: Text,
    /// The port of the server that has the data.
    pub(in crate::replication) port: u16,
}

impl Offer {
    /// Whether the replication log has the data, and not a server.
    pub(in crate::replication) fn is_of_log(&self) -> bool {
        self.host.as_bytes() == LINK_HOST.as_bytes()
    }
}

/// The state of a restarted primary while it checks whether its replicas have data that it has lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RestartCheck {
    /// When the check began.
    since: Micros,
    /// The dataset's change counter when the check began, to tell whether clients have written since.
    pub(in crate::replication) changes: u64,
    /// Whether writes wait until the check is over. A server that started empty and has no log accepts writes until
    /// the first offer, because it cannot know whether it ever had data.
    pub(in crate::replication) holds_writes: bool,
    log: LogWait,
    /// Whether the log has refused this server, at the last call of [`Self::note_log`].
    is_refused_by_log: bool,
    /// Since when this server has refused commands, so that a replica with more data is promoted in its place.
    pub(in crate::replication) steps_down_since: Option<Micros>,
    offers: Vec<Offer>,
    /// After the first offer: until when other servers can make a better one.
    others_due: Option<Micros>,
}

impl RestartCheck {
    /// Begins the check.
    #[must_use]
    pub(in crate::replication) fn new(now: Micros, changes: u64, log: LogWait) -> Self {
        Self {
            since: now,
            changes,
            holds_writes: true,
            log,
            is_refused_by_log: false,
            steps_down_since: None,
            offers: Vec::new(),
            others_due: None,
        }
    }

    /// Records that another server has data that this one has lost.
    pub(in crate::replication) fn add_offer(&mut self, now: Micros, offer: Offer) {
        // A write from now on would be discarded, or would keep this server from taking its data back.
        self.holds_writes = true;
        self.others_due.get_or_insert(now.plus(WAIT_FOR_OTHERS));

        let is_same = |known: &Offer| (&known.host, known.port) == (&offer.host, offer.port);
        self.offers.retain(|known| !is_same(known));
        if self.offers.len() < OFFERS_MAX {
            self.offers.push(offer);
        }
    }

    /// Records what the log has said. It asks for changes only if it has found the data of this server current.
    pub(in crate::replication) fn note_log(&mut self, has_asked: bool, is_refused: bool) {
        self.is_refused_by_log = is_refused;

        if has_asked {
            self.log = LogWait::Over;
        } else if is_refused && self.log == LogWait::Limited {
            self.log = LogWait::Unlimited;
        }
    }

    /// Whether reads wait like writes, because the log has not confirmed the data.
    #[must_use]
    pub(in crate::replication) const fn holds_reads(&self) -> bool {
        matches!(self.log, LogWait::Limited | LogWait::Unlimited)
    }

    /// Whether requests for data get an error instead of waiting, because the log will not confirm the data soon.
    #[must_use]
    pub(in crate::replication) fn refuses_requests(&self, now: Micros) -> bool {
        let is_late = now.minus(self.since) >= HOLD_REQUESTS_FOR;
        self.holds_reads() && self.awaits_log(now) && (is_late || self.is_refused_by_log)
    }

    /// Whether the check cannot end before the log has answered.
    fn awaits_log(&self, now: Micros) -> bool {
        if self.offer_of_log().is_some() {
            return false;
        }

        let may_answer_soon = now.minus(self.since) < WAIT_FOR_LOG && !self.is_refused_by_log;
        match self.log {
            LogWait::Over => false,
            LogWait::AfterPromotion | LogWait::Limited => may_answer_soon,
            // The data of a replica are better than none.
            LogWait::Unlimited => may_answer_soon || self.offers.is_empty(),
        }
    }

    /// Whether the wait is over: the log is not awaited, and the time is up or the `missing` number of servers have
    /// made an offer. After the first offer, other servers get some time for theirs.
    #[must_use]
    pub(in crate::replication) fn has_heard_enough(&self, now: Micros, missing: usize) -> bool {
        let has_heard_replicas =
            now.minus(self.since) >= REPLICA_WAIT || self.offers.len() >= missing;

        has_heard_replicas && !self.awaits_log(now) && self.others_due.is_none_or(|due| now >= due)
    }

    /// The next time after `now` at which an answer of this check can change without an event.
    #[must_use]
    pub(crate) fn next_deadline(&self, now: Micros) -> Micros {
        let ends =
            [REPLICA_WAIT, HOLD_REQUESTS_FOR, WAIT_FOR_LOG].map(|wait| self.since.plus(wait));
        let ends = ends.into_iter().chain(self.others_due);
        // No timer is needed while waiting for a replica to take over: the cluster bus causes iterations often enough.
        let ends = ends.filter(|end| *end > now && self.steps_down_since.is_none());
        ends.min().unwrap_or(Micros::NEVER)
    }

    /// The offer of the replication log, if it has data which this server has lost.
    #[must_use]
    pub(in crate::replication) fn offer_of_log(&self) -> Option<&Offer> {
        self.offers.iter().find(|offer| offer.is_of_log())
    }

    /// The offer with the most data.
    #[must_use]
    pub(in crate::replication) fn best_offer(&self) -> Option<&Offer> {
        self.offers.iter().max_by_key(|offer| offer.offset)
    }
}
