//! Scripts: the steps that an operator, an application or bad luck can take, and how a seed chooses them.

use std::fmt;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::data;
use crate::layout::{Layout, Member, Name, Persistence, Settings};

/// The number of steps after which a script begins its last part, the look at the disks.
const STEPS: usize = 30;

/// Only the system's resolver understands this form of 127.0.0.1, so it counts as a host name, and needs no name server.
pub(crate) const HOST_NAME: &str = "127.1";
pub(crate) const IP_ADDRESS: &str = "127.0.0.1";

/// The servers as they are configured at first, and what happens to them.
#[derive(Debug)]
pub(crate) struct Script {
    pub(crate) layout: Layout,
    pub(crate) steps: Vec<Step>,
}

/// One thing that happens. All is quiet before and after it.
#[derive(Debug)]
pub(crate) enum Step {
    /// Starts a server on its folder, with its configuration file.
    Start {
        server: Name,
        /// The program in the mixed group. If it differs from that of the last start, this is a swap.
        in_mix: Program,
        /// Whether loading takes so long that a client can ask for the role meanwhile.
        loads_slowly: bool,
        /// Writes that the server gets before its replicas come back. With none, the replicas are not held up.
        early_writes: Vec<String>,
    },
    /// `SHUTDOWN`
    Stop(Name),
    /// `kill -9`
    Crash(Name),
    /// Deletes all files of a server that is down, except its configuration.
    LoseFiles(Name),
    /// Copies the files of a server that is down.
    BackUp(Name),
    /// Replaces the files of a server that is down with its last backup.
    Restore(Name),
    /// `CONFIG SET appendonly yes`, on a server with save points.
    TurnOnAof(Name),
    /// Commands that change no setting.
    Send(Name, Vec<String>),
    /// `REPLICAOF`
    Follow {
        server: Name,
        primary: Name,
        host: &'static str,
    },
    /// `MIGRATE` of some keys, between two primaries.
    Migrate {
        from: Name,
        to: Name,
        host: &'static str,
    },
    /// `REPLICAOF NO ONE`
    Promote(Name),
    /// `FAILOVER`
    Failover { from: Name, to: Name },
    /// `CONFIG REWRITE`
    RewriteConfig(Name),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Redis,
    Dovetail,
}

/// Chooses steps that are possible in the layout that the earlier steps have left.
struct Generator {
    rng: SmallRng,
    layout: Layout,
    steps: Vec<Step>,
}

impl Program {
    pub(crate) fn random(rng: &mut SmallRng) -> Self {
        if rng.random() {
            Self::Redis
        } else {
            Self::Dovetail
        }
    }
}

/// One of the ways to name a server.
pub(crate) fn random_host(rng: &mut SmallRng) -> &'static str {
    if rng.random() { HOST_NAME } else { IP_ADDRESS }
}

impl Script {
    pub(crate) fn generate(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let layout = random_layout(&mut rng);
        let mut generator = Generator {
            rng,
            layout: layout.clone(),
            steps: Vec::new(),
        };

        for server in layout.names() {
            generator.start(server);
            generator.write(server);
        }
        while generator.steps.len() < STEPS {
            generator.add_random_steps();
        }
        generator.look_at_disks();
        Self {
            layout,
            steps: generator.steps,
        }
    }

    /// The configuration and the first `count` steps, one per line.
    pub(crate) fn show(&self, count: usize) -> String {
        let mut lines = Vec::new();
        for name in self.layout.names() {
            let member = self.layout[name];
            let role = match member.file.primary {
                Some(primary) => format!("a replica of {primary}"),
                None => "a primary".to_owned(),
            };
            lines.push(format!(
                "     {name} is {role}, persistence: {:?}",
                member.file.persistence
            ));
        }
        for (number, step) in (1..=count).zip(&self.steps) {
            lines.push(format!("{number:3}. {step}"));
        }
        lines.join("\n")
    }
}

/// Two or three servers. Most follow the first one, and have its persistence.
fn random_layout(rng: &mut SmallRng) -> Layout {
    const PERSISTENCES: [Persistence; 5] = [
        Persistence::Off,
        Persistence::Snapshots,
        Persistence::Snapshots,
        Persistence::Aof,
        Persistence::AofAndSnapshots,
    ];

    let usual = PERSISTENCES[rng.random_range(0..PERSISTENCES.len())];
    let mut members = Vec::new();
    for index in 0..rng.random_range(2..=3) {
        let other = PERSISTENCES[rng.random_range(0..PERSISTENCES.len())];
        let is_replica = index > 0 && rng.random_bool(0.85);
        let settings = Settings {
            persistence: if rng.random_bool(0.7) { usual } else { other },
            primary: is_replica.then_some(Name(0)),
        };
        members.push(Member {
            is_running: false,
            has_backup: false,
            live: settings,
            file: settings,
        });
    }
    Layout(members)
}

impl Generator {
    /// Adds nothing if the choice is not possible for the chosen server.
    fn add_random_steps(&mut self) {
        let server = self.random_server();
        let member = self.layout[server];
        if !member.is_running {
            return self.start(server);
        }

        match self.rng.random_range(0..100) {
            0..25 => self.write(self.layout.source_of(server).unwrap_or(server)),
            25..50 => self.interrupt(server),
            50..60 => self.follow(server),
            60..68 if member.live.primary.is_some() => self.add(Step::Promote(server)),
            60..68 => self.migrate_from(server),
            68..80 => self.fail_over_to(server),
            80..86 => self.add(Step::RewriteConfig(server)),
            86..92 if member.live.persistence != Persistence::Off => self.send(server, "SAVE"),
            92..96 if member.live.persistence.has_aof() => self.send(server, "BGREWRITEAOF"),
            92..96 if member.live.persistence.has_save_points() => {
                self.add(Step::TurnOnAof(server));
                self.add(Step::RewriteConfig(server));
            }
            96..100 if self.layout.source_of(server).is_some() => {
                self.send(server, "CLIENT KILL TYPE replica");
            }
            _ => {}
        }
    }

    /// Crashes all servers, and starts each one alone, so that it shows what is on its own disk.
    fn look_at_disks(&mut self) {
        let running: Vec<Name> = self.layout.running().collect();
        for server in running {
            self.add(Step::Crash(server));
        }
        for server in self.layout.names() {
            if self.layout[server].live.persistence != Persistence::Off {
                self.start(server);
                self.add(Step::Crash(server));
            }
        }
    }

    fn start(&mut self, server: Name) {
        let is_awaited = self.layout[server].file.primary.is_none()
            && self.layout.replicas_of(server).next().is_some();
        let early_writes = if is_awaited && self.rng.random_bool(0.7) {
            data::random_early_writes(&mut self.rng)
        } else {
            Vec::new()
        };
        let in_mix = Program::random(&mut self.rng);
        let loads_slowly = self.rng.random_bool(0.3);
        self.add(Step::Start {
            server,
            in_mix,
            loads_slowly,
            early_writes,
        });
    }

    /// Ends a server, and mostly starts it again at once.
    fn interrupt(&mut self, server: Name) {
        if self.rng.random_bool(0.6) {
            self.add(Step::Crash(server));
        } else {
            self.add(Step::Stop(server));
        }
        let member = self.layout[server];
        match self.rng.random_range(0..100) {
            _ if member.live.persistence == Persistence::Off => self.add(Step::LoseFiles(server)),
            0..15 => self.add(Step::LoseFiles(server)),
            15..55 if member.has_backup => self.add(Step::Restore(server)),
            15..55 => self.add(Step::BackUp(server)),
            _ => {}
        }
        if self.rng.random_bool(0.7) {
            self.start(server);
        }
    }

    fn write(&mut self, server: Name) {
        if self.layout[server].live.primary.is_none() {
            let count = self.rng.random_range(1..=8);
            let writes = data::random_writes(&mut self.rng, count);
            self.add(Step::Send(server, writes));
        }
    }

    fn follow(&mut self, server: Name) {
        let primary = self.random_server();
        if primary != server && self.layout[primary].live.primary != Some(server) {
            let host = random_host(&mut self.rng);
            self.add(Step::Follow {
                server,
                primary,
                host,
            });
        }
    }

    fn migrate_from(&mut self, from: Name) {
        let is_target = |to: &Name| *to != from && self.layout[*to].live.primary.is_none();
        let target = self.layout.running().find(is_target);
        if let Some(to) = target {
            let host = random_host(&mut self.rng);
            self.add(Step::Migrate { from, to, host });
        }
    }

    fn fail_over_to(&mut self, to: Name) {
        if let Some(from) = self.layout[to].live.primary
            && self.layout.source_of(to) == Some(from)
        {
            self.add(Step::Failover { from, to });
        }
    }

    fn send(&mut self, server: Name, command: &str) {
        self.add(Step::Send(server, vec![command.to_owned()]));
    }

    fn random_server(&mut self) -> Name {
        Name(self.rng.random_range(0..self.layout.0.len()))
    }

    /// Leaves the step out if it would close a circle of three replicas.
    fn add(&mut self, step: Step) {
        let mut after = self.layout.clone();
        after.apply(&step);
        if !after.is_circle_of_three() {
            self.layout = after;
            self.steps.push(step);
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start {
                server,
                in_mix,
                loads_slowly,
                early_writes,
            } => {
                write!(f, "{server} starts (in the mix: as {in_mix:?})")?;
                if *loads_slowly {
                    write!(f, ", and loads slowly")?;
                }
                if !early_writes.is_empty() {
                    write!(f, "; before its replicas are back: {}", shown(early_writes))?;
                }
                Ok(())
            }
            Self::Stop(server) => write!(f, "{server}: SHUTDOWN"),
            Self::Crash(server) => write!(f, "{server} crashes"),
            Self::LoseFiles(server) => write!(f, "{server} loses its files"),
            Self::BackUp(server) => write!(f, "{server} is backed up"),
            Self::Restore(server) => write!(f, "{server} gets the files of its backup"),
            Self::TurnOnAof(server) => write!(f, "{server}: CONFIG SET appendonly yes"),
            Self::Send(server, commands) => write!(f, "{server}: {}", shown(commands)),
            Self::Follow {
                server,
                primary,
                host,
            } => write!(f, "{server}: REPLICAOF {primary} at {host}"),
            Self::Migrate { from, to, host } => write!(f, "{from}: MIGRATE to {to} at {host}"),
            Self::Promote(server) => write!(f, "{server}: REPLICAOF NO ONE"),
            Self::Failover { from, to } => write!(f, "{from}: FAILOVER TO {to}"),
            Self::RewriteConfig(server) => write!(f, "{server}: CONFIG REWRITE"),
        }
    }
}

/// The commands on one line, without the ends of long values.
fn shown(commands: &[String]) -> String {
    let shortened: Vec<String> = commands.iter().map(|line| format!("{line:.60}")).collect();
    shortened.join("; ")
}
