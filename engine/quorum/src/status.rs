//! The status that the members of a shard send each other in heartbeats, to elect a primary.

use crate::{Members, Report, ServerId};
use std::fmt;

/// Whether a member works, by its own judgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// It can lead and vote.
    Good,
    /// It can vote, but as a primary it would not serve all requests.
    Degraded,
    /// It cannot change its role at the moment, for example because it is loading a snapshot.
    Busy,
    /// It cannot store votes or writes.
    DiskFailed,
}

/// How good a candidate a member is, from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// It cannot be elected.
    #[default]
    Unfit,
    /// It is connected to a majority, but it or a part of that majority has a problem.
    Impaired,
    /// It is healthy, and connected to a healthy majority.
    Fit,
}

/// A member's own pre-vote, and the pre-votes that it has received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoteState {
    /// The server that it wants as the primary, which can be itself. This is its pre-vote.
    pub choice: Option<ServerId>,
    /// The other members whose choice it is, as far as it knows.
    pub supporters: Vec<ServerId>,
    /// Whether it is the choice of a majority.
    pub is_elected: bool,
    /// How good a candidate it is.
    pub fitness: Fitness,
}

/// Everything that a member tells the others about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Its ID, its promise and the position of its data.
    pub report: Report,
    /// The members in the last marker of its data.
    pub members: Option<Members>,
    /// The servers that have answered its recent heartbeats.
    pub reaches: Vec<ServerId>,
    /// Whether it works.
    pub health: Health,
    /// Its `replica-priority`. Lower numbers are preferred, but 0 means that it is no candidate.
    pub priority: u32,
    /// Whether it has data that a new shard must start from. This only matters before the shard exists.
    pub has_keys: bool,
    /// Whether an operator has asked it to take over.
    pub is_claiming: bool,
    /// Whether it is a confirmed primary that answers clients.
    pub is_serving: bool,
    /// Its state in the election.
    pub vote: VoteState,
    /// Whether it answers the reads of all clients while it is a replica (`quorum-replica-reads`).
    pub allows_replica_reads: bool,
    /// Its `quorum-discovery-port`; 0 if it has none.
    pub discovery_port: u16,
}

impl Status {
    /// The member.
    #[must_use]
    pub const fn id(&self) -> ServerId {
        self.report.id
    }

    /// Parses the `name=value` words that [`fmt::Display`] writes. It skips unknown words, which a later version can add.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let field = |name| {
            let mut words = text.split(' ');
            words.find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
        };
        let ids = |name| ServerId::parse_list(field(name)?);

        Some(Self {
            report: Report::parse(field("report")?)?,
            members: field("members").and_then(Members::parse),
            reaches: ids("reaches")?,
            health: Health::parse(field("health")?)?,
            priority: field("priority")?.parse().ok()?,
            has_keys: field("keys")?.parse().ok()?,
            is_claiming: field("claiming")?.parse().ok()?,
            is_serving: field("serving")?.parse().ok()?,
            vote: VoteState {
                choice: field("choice").and_then(ServerId::parse),
                supporters: ids("supporters")?,
                is_elected: field("elected")?.parse().ok()?,
                fitness: Fitness::parse(field("fitness")?)?,
            },
            allows_replica_reads: field("reads") == Some("true"),
            discovery_port: field("discovery").unwrap_or("0").parse().ok()?,
        })
    }
}

impl fmt::Display for Status {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "report={}", self.report)?;
        for (name, ids) in [
            ("reaches", &self.reaches),
            ("supporters", &self.vote.supporters),
        ] {
            write!(out, " {name}=")?;
            ids.iter().try_for_each(|id| write!(out, "{id},"))?;
        }
        if let Some(members) = &self.members {
            write!(out, " members={members}")?;
        }

        write!(out, " health={}", self.health.name())?;
        write!(out, " priority={} keys={}", self.priority, self.has_keys)?;
        write!(out, " claiming={}", self.is_claiming)?;
        write!(out, " serving={}", self.is_serving)?;

        if self.allows_replica_reads {
            write!(out, " reads=true")?;
        }
        if self.discovery_port != 0 {
            write!(out, " discovery={}", self.discovery_port)?;
        }

        if let Some(choice) = self.vote.choice {
            write!(out, " choice={choice}")?;
        }
        write!(out, " elected={}", self.vote.is_elected)?;
        write!(out, " fitness={}", self.vote.fitness.name())
    }
}

impl Health {
    /// The name in heartbeats and in INFO.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Degraded => "degraded",
            Self::Busy => "busy",
            Self::DiskFailed => "disk-failed",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let all = [Self::Good, Self::Degraded, Self::Busy, Self::DiskFailed];
        all.into_iter().find(|health| health.name() == name)
    }
}

impl Fitness {
    const fn name(self) -> &'static str {
        match self {
            Self::Unfit => "unfit",
            Self::Impaired => "impaired",
            Self::Fit => "fit",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let all = [Self::Unfit, Self::Impaired, Self::Fit];
        all.into_iter().find(|fitness| fitness.name() == name)
    }
}
