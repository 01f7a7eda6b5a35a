//! The state of one server, and what it does as a replica.

use crate::{Epoch, Marker, Members, Position, Report, Role, Rule, ServerId, ShardId};

/// No server misses this many epochs: at a thousand elections per second, they take 34 years.
const EPOCH_LEAD_MAX: u64 = 1 << 40;

/// The quorum state of one server. `id`, `promise` and `shard` must be on disk before it sends a
/// report.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Voter {
    id: ServerId,
    /// Never falls, not even in another shard: this server may return to the former one.
    promise: Epoch,
    /// Markers of other shards are left over from earlier times, and say nothing about the data.
    shard: Option<ShardId>,
    marker: Option<Marker>,
    is_complete: bool,
    /// At this position the server has everything again that it may have forgotten.
    complete_at: Option<Position>,
}

/// A replica's reaction to the report of the server that it was told to follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It asks again later.
    Wait,
    /// Its own state has changed. It stores that, and reports again.
    Report,
    /// It syncs from the other server.
    Sync,
    /// It keeps its data until an operator decides.
    Refuse(Refusal),
}

/// Why a replica does not follow a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Both have the same ID: one has a copy of the other's file.
    SameId,
    /// The other server has the data of another shard.
    OtherData,
}

impl Voter {
    /// A server that has never taken part.
    #[must_use]
    pub fn new(id: ServerId) -> Self {
        Self::restarted(id, Epoch::default(), None, None, false)
    }

    /// A server that has read its file, and has loaded data that end with `marker`. `was_durable` says that it has
    /// acknowledged only what was on its disk.
    #[must_use]
    pub fn restarted(
        id: ServerId,
        promise: Epoch,
        shard: Option<ShardId>,
        marker: Option<Marker>,
        was_durable: bool,
    ) -> Self {
        let marker = marker.filter(|marker| Some(marker.shard) == shard);
        Self {
            id,
            promise: if Rule::PromiseIsStored.holds() {
                promise
            } else {
                Epoch::default()
            },
            shard,
            is_complete: promise == Epoch::default() || (was_durable && marker.is_some()),
            marker,
            complete_at: None,
        }
    }

    /// The name of this server.
    #[must_use]
    pub const fn id(&self) -> ServerId {
        self.id
    }

    /// The highest epoch that this server has accepted.
    #[must_use]
    pub const fn promise(&self) -> Epoch {
        self.promise
    }

    /// The shard that this server has joined.
    #[must_use]
    pub const fn shard(&self) -> Option<ShardId> {
        self.shard
    }

    /// The last marker in the data.
    #[must_use]
    pub const fn marker(&self) -> Option<&Marker> {
        self.marker.as_ref()
    }

    /// The position of the data.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        self.marker.as_ref().map(|marker| marker.position)
    }

    /// Whether this server still has everything that it has acknowledged.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// The report of this server, without any lease.
    #[must_use]
    pub fn report(&self, role: Role) -> Report {
        Report {
            id: self.id,
            role,
            promise: self.promise,
            data: self
                .marker
                .as_ref()
                .map(|marker| (marker.shard, marker.position)),
            is_complete: self.is_complete,
            is_leased: false,
            lease_ms: 0,
        }
    }

    /// Decides as a replica about the report of the `other` server. `may_leave` says that an operator wants this server to
    /// follow it even if it is in another shard.
    pub fn answer(&mut self, other: &Report, may_leave: bool) -> Answer {
        if other.id == self.id {
            return Answer::Refuse(Refusal::SameId);
        }

        if !self.is_plausible(other) {
            return Answer::Wait;
        }

        // First settle which shard this server is in.
        let other_shard = other.data.map(|(shard, _)| shard);
        if self.marker.is_some() && other_shard != self.shard {
            if other_shard.is_none() {
                // It may have lost its data in a restart. As a nominee it gets them from its replicas.
                return Answer::Wait;
            }
            if !may_leave {
                return Answer::Refuse(Refusal::OtherData);
            }
            self.leave_shard();
            return Answer::Report;
        }

        if other_shard.is_some() && other_shard != self.shard {
            self.leave_shard();
            self.shard = other_shard;
            return Answer::Report;
        }

        // A newer epoch gets this server's promise, which must be on disk before the next report.
        let is_candidate = other.role != Role::Replica && other.promise.primary == other.id;
        if is_candidate && other.data.is_some() && other.promise > self.promise {
            self.promise = other.promise;
            return Answer::Report;
        }

        // Never sync from a server that is behind, nor from a primary of another epoch than the
        // promised one. `Rule::holds` is always true, except in tests that leave a rule out.
        match other.role {
            _ if other.position() < self.position() && Rule::PositionNeverFalls.holds() => {
                Answer::Wait
            }
            Role::Replica => Answer::Sync,
            Role::Primary if other.promise == self.promise || !Rule::PromiseBinds.holds() => {
                self.complete_at = other.position();
                self.check_completeness();
                Answer::Sync
            }
            Role::Primary | Role::Nominee => Answer::Wait,
        }
    }

    /// Whether elections can have led to the epoch of the `other` server. A promise never falls, so a single wrong report
    /// could otherwise use up all epochs for good. A new server has nothing to compare with.
    pub(crate) fn is_plausible(&self, other: &Report) -> bool {
        let own = self.promise.number;
        own == 0 || other.highest_epoch().number.saturating_sub(own) <= EPOCH_LEAD_MAX
    }

    /// Notes a marker that has arrived in the stream.
    pub fn read_marker(&mut self, text: &[u8]) {
        let before = self.position();
        let marker = Marker::read(text, self.marker.take());
        self.move_from(before, marker);
    }

    /// Notes that the data were replaced by some that end with `marker`. `None` if their position is unknown.
    pub fn replace_data(&mut self, marker: Option<Marker>) {
        self.move_from(self.position(), marker);
    }

    /// Notes that a repair begins to change the data. Returns the marker that must precede its changes.
    pub fn diverge(&mut self) -> Option<&Marker> {
        let marker = self.marker.as_mut()?;
        marker.is_diverged = true;
        Some(marker)
    }

    fn move_from(&mut self, before: Option<Position>, marker: Option<Marker>) {
        self.marker = marker.filter(|marker| Some(marker.shard) == self.shard);
        if self.position() < before {
            self.forget();
        }
        self.check_completeness();
    }

    /// Leaves the shard: the data may change without markers from now on.
    pub fn leave_shard(&mut self) {
        self.shard = None;
        self.marker = None;
        self.forget();
    }

    /// Leaves the shard for another one. Unlike the data of a server in no shard, those here may then be replaced.
    pub fn change_shard(&mut self) {
        self.leave_shard();
        self.shard = Some(ShardId::UNKNOWN);
    }

    /// Notes that this server may have lost something that it has acknowledged.
    pub fn forget(&mut self) {
        // Without a promise, the server has never acknowledged anything.
        self.is_complete = self.promise == Epoch::default();
        self.complete_at = None;
    }

    fn check_completeness(&mut self) {
        self.is_complete |= self.complete_at.is_some() && self.position() >= self.complete_at;
        self.complete_at.take_if(|_| self.is_complete);
    }

    /// Promises this nominee's own `epoch`, for [`crate::CampaignAction::Begin`].
    pub fn begin_epoch(&mut self, epoch: Epoch) {
        debug_assert!(epoch > self.promise && epoch.primary == self.id);
        self.promise = epoch;
    }

    /// Founds a shard, for [`crate::CampaignAction::Found`]. This server is its primary.
    pub fn found(&mut self, shard: ShardId, epoch: Epoch, members: Members) {
        self.begin_epoch(epoch);
        self.shard = Some(shard);
        self.marker = Some(Marker {
            shard,
            position: Position { epoch, index: 0 },
            members,
            state: String::new(),
            is_diverged: false,
        });
        self.is_complete = true;
    }

    /// Makes this nominee the primary of its epoch, for [`crate::CampaignAction::Win`].
    pub fn win(&mut self) {
        let epoch = self.promise;
        if let Some(marker) = &mut self.marker {
            marker.position = Position { epoch, index: 0 };
        }
        self.is_complete = true;
    }

    /// Advances the marker of this primary, and returns it. The caller may change members and state, and must append it to
    /// the data.
    pub fn next_marker(&mut self) -> Option<&mut Marker> {
        let marker = self.marker.as_mut()?;
        debug_assert_eq!(marker.position.epoch, self.promise, "not the primary");
        marker.position.index += 1;
        Some(marker)
    }
}
