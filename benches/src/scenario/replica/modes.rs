//! The latency of a write by replication mode, which decides how many copies must have the write
//! before it is acknowledged.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use dovetail_backends::poller::epoll::Epoll;
use serde::{Serialize, Serializer};

use super::super::wire::WARM_UP;
use super::RunContext;
use super::group::{Group, GroupOptions};
use crate::load::writers::{Acknowledged, Writers};
use crate::measure::latency::Percentiles;
use crate::own;
use crate::scenario::SystemRounds;
use crate::server::systems::System;

/// Replicas of each primary. With the primary there are three copies.
pub(super) const REPLICAS: usize = 2;

/// Error messages for a directive that the server does not have.
const UNKNOWN_DIRECTIVE: &[&str] = &["Bad directive", "Module Configuration detected"];

/// The condition under which a write counts as acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The primary has the write
    Async,
    /// The primary has the write, and a WAIT 1 after it has reported a replica
    Wait,
    /// Two of three copies have the write (replication-mode quorum)
    Quorum,
    /// All three copies have the write (replication-mode all)
    All,
    /// The policy of another crate with this name decides
    Own(&'static str),
}

impl Serialize for Mode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl Mode {
    /// The modes that need no other crate.
    pub(crate) const BUILT_IN: [Self; 4] = [Self::Async, Self::Wait, Self::Quorum, Self::All];

    /// The mode with this name.
    ///
    /// # Errors
    /// With the known names.
    pub(crate) fn parse(name: &str) -> Result<Self, String> {
        let added = own::added().acks.iter().map(|row| Self::Own(row.name));
        let mut all = Self::BUILT_IN.into_iter().chain(added);
        let known: Vec<&str> = all.clone().map(Self::name).collect();
        let found = all.find(|mode| mode.name() == name);
        found.ok_or_else(|| format!("known are {}", known.join(", ")))
    }

    /// The name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Async => "async",
            Self::Wait => "wait",
            Self::Quorum => "quorum",
            Self::All => "all",
            Self::Own(name) => name,
        }
    }

    /// Whether the mode is a value of Dovetail's `replication-mode`. The others work on every
    /// server.
    pub(super) fn is_directive(self) -> bool {
        matches!(self, Self::Quorum | Self::All | Self::Own(_))
    }

    /// The options for the server's command.
    pub(super) fn options(self) -> Vec<String> {
        if !self.is_directive() {
            return Vec::new();
        }
        let copies = (REPLICAS + 1).to_string();
        let mode: &[&str] = match self {
            Self::Own(name) => &[own::ACK_PLACE, own::ACK_OPTION, name],
            _ => &[self.name()],
        };
        let words = [
            &["--replication-mode"],
            mode,
            &["--replication-copies", &copies],
        ];
        words.concat().into_iter().map(str::to_owned).collect()
    }

    /// How a client recognises an acknowledged write.
    pub(super) fn acknowledged(self) -> Acknowledged {
        match self {
            Self::Wait => Acknowledged::ByWait,
            _ => Acknowledged::ByReply,
        }
    }
}

/// A system under one mode.
#[derive(Clone, Debug)]
pub(super) struct Participant {
    pub(super) system: System,
    pub(super) mode: Mode,
}

impl Participant {
    /// Combines every system with every mode, and appends the mode to its name.
    pub(super) fn all(systems: &[System], modes: &[Mode]) -> Vec<Self> {
        let of = |system: &System, mode: Mode| {
            let mut system = system.clone();
            system.name = format!("{} {}", system.name, mode.name());
            Self { system, mode }
        };
        systems
            .iter()
            .flat_map(|system| modes.iter().map(move |&mode| of(system, mode)))
            .collect()
    }

    /// Starts a primary and its replicas under this mode.
    pub(super) fn start(&self, context: &RunContext<'_>, delay: Option<Duration>) -> Result<Group> {
        let group_options = GroupOptions {
            replicas: REPLICAS,
            options: self.mode.options(),
            delay,
            ..GroupOptions::default()
        };
        Group::start(context, &self.system, &group_options).map_err(|error| {
            let said = format!("{error:#}");
            if self.mode.is_directive()
                && UNKNOWN_DIRECTIVE.iter().any(|words| said.contains(words))
            {
                return anyhow!("not supported");
            }
            error
        })
    }
}

/// The results of one system under one mode.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ByMode<R> {
    /// The replication mode.
    pub(crate) mode: Mode,
    /// The measurements.
    #[serde(flatten)]
    pub(crate) entry: SystemRounds<R>,
}

/// Measures every system under every mode.
pub(super) fn interleave<R>(
    context: &RunContext<'_>,
    part: &str,
    measure: &dyn Fn(&Participant) -> Result<R>,
) -> Vec<ByMode<R>> {
    let participants = Participant::all(&context.systems, &context.plan.modes);
    let systems: Vec<System> = participants.iter().map(|one| one.system.clone()).collect();
    let entries = context.interleave(part, &systems, &|index| measure(&participants[index]));
    participants
        .iter()
        .zip(entries)
        .map(|(participant, entry)| ByMode {
            mode: participant.mode,
            entry,
        })
        .collect()
}

/// The results of writes with a number of connections.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Writes {
    /// Time from sending a write to its acknowledgement, in microseconds.
    pub(crate) latency_us: Percentiles,
    /// Acknowledged writes per second.
    pub(crate) rate: f64,
}

/// One measurement.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct ModeRound {
    /// With one connection.
    pub(crate) one: Writes,
    /// With the plan's number of connections.
    pub(crate) many: Writes,
}

/// Measures the latency of writes in all modes.
pub(super) fn run(context: &RunContext<'_>) -> Vec<ByMode<ModeRound>> {
    interleave(context, "modes", &|participant| {
        let group = participant.start(context, None)?;
        let write = |connections| write(context, &group, participant.mode, connections);
        Ok(ModeRound {
            one: write(1)?,
            many: write(context.plan.connections)?,
        })
    })
}

fn write(
    context: &RunContext<'_>,
    group: &Group,
    mode: Mode,
    connections: usize,
) -> Result<Writes> {
    let addr = group.primary.addr();
    let mut writers = Writers::<Epoll>::connect(addr, connections, mode.acknowledged())?;
    let mut write = |span: Duration| {
        let begin = Instant::now();
        writers.run(&|| begin.elapsed() >= span)
    };
    write(WARM_UP)?;
    let written = write(context.plan.span)?;
    if written.closed_connections > 0 {
        bail!("the server closed a connection");
    }
    if let Some(refusal) = written.first_refusal {
        bail!(
            "{} writes were not acknowledged: {refusal}",
            written.refused
        );
    }
    Ok(Writes {
        latency_us: written.latencies.percentiles(),
        rate: written.count as f64 / written.elapsed.as_secs_f64(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::systems::Kind;

    #[test]
    fn every_system_is_measured_in_every_mode() {
        let system = System {
            name: "old".to_owned(),
            kind: Kind::Peer,
            words: vec!["server".to_owned()],
            options: Vec::new(),
        };
        let participants = Participant::all(&[system], &[Mode::Async, Mode::Quorum]);
        let names: Vec<_> = participants.iter().map(|one| &one.system.name).collect();
        assert_eq!(names, ["old async", "old quorum"]);
    }

    #[test]
    fn only_dovetail_modes_need_options() {
        assert!(Mode::Async.options().is_empty() && Mode::Wait.options().is_empty());
        let words = Mode::All.options().join(" ");
        assert_eq!(words, "--replication-mode all --replication-copies 3");
        assert_eq!(
            Mode::Own("mine").options().join(" "),
            "--replication-mode quorum --own-ack mine --replication-copies 3"
        );
        assert_eq!(Mode::Wait.acknowledged(), Acknowledged::ByWait);
        assert_eq!(Mode::All.acknowledged(), Acknowledged::ByReply);
    }
}
