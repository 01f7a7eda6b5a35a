//! The script of an outage: writes and saves, a crash of one or two servers, the order in which they return, and a reboot.

use std::fmt;
use std::ops::Range;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::layout::{Name, Persistence};
use crate::script::{HOST_NAME, IP_ADDRESS, Program, random_host};

/// The primary at the start of each script.
pub(super) const FIRST_PRIMARY: Name = Name(0);

const KEYS_PER_WRITE: usize = 8;

#[derive(Debug)]
pub(super) struct Script {
    pub(super) mode: Mode,
    /// The program of the watcher in the mixed deployment.
    pub(super) watcher_in_mix: Program,
    /// How the servers and the watcher name each other's machine.
    pub(super) host: &'static str,
    /// The persistence of each server.
    pub(super) servers: Vec<Persistence>,
    pub(super) steps: Vec<Step>,
}

/// Who replaces a failed primary.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mode {
    Sentinel,
    Cluster(Validity),
}

/// Which replicas of a cluster may take over, according to `cluster-replica-validity-factor`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Validity {
    /// Those that have synced since their start.
    RecentData,
    AnyData,
}

#[derive(Debug)]
pub(super) enum Step {
    /// Starts a server on its folder. `in_mix` is its program in the mixed deployment.
    Start { server: Name, in_mix: Program },
    /// Starts the watcher, and makes the first primary serve.
    Watch,
    /// Makes all other servers replicas of the first primary.
    Replicate,
    /// A replica stops for good, and nobody tells the watcher.
    Remove(Name),
    /// A replica restarts without its data at another address, like a pod. `in_mix` is its program in the mixed deployment.
    Move { server: Name, in_mix: Program },
    /// Adds the keys with these numbers, and waits until all servers have them.
    Write(Range<usize>),
    /// Waits until all agree on the roles.
    Settle,
    /// `SAVE`
    Save(Name),
    /// A command that saves in the background, and takes seconds. The next steps do not wait for its end.
    SaveSlowly(Name, &'static str),
    /// `kill -9`, also of their child processes
    Crash(Vec<Name>),
    /// Deletes all files of a server that is down, except its configuration.
    LoseFiles(Name),
    /// The watcher notices that the first primary is down, and replaces it if it can.
    Detect,
    /// Kills the watcher and all servers. The servers forget what `CONFIG REWRITE` has saved since `Replicate`, as if they
    /// had only a command line.
    CrashAll,
    /// The watcher starts again, and must name a working primary.
    Recover,
}

struct Generator {
    rng: SmallRng,
    script: Script,
    /// The number of servers that run now or will run again. They come first.
    server_count: usize,
    key_count: usize,
    /// Whether the dataset has no keys until the last step.
    stays_empty: bool,
}

impl Script {
    pub(super) fn generate(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let count = if rng.random_bool(0.6) { 2 } else { 3 };
        let first_count = count + usize::from(rng.random_bool(0.25));
        let script = Self {
            mode: random_mode(&mut rng, count),
            watcher_in_mix: Program::random(&mut rng),
            host: random_host(&mut rng),
            servers: (0..first_count)
                .map(|_| random_persistence(&mut rng))
                .collect(),
            steps: Vec::new(),
        };
        let has_reboot = rng.random();
        let mut generator = Generator {
            stays_empty: rng.random_bool(0.3),
            rng,
            script,
            server_count: count,
            key_count: 0,
        };

        generator.set_up();
        generator.age_the_snapshots();
        generator.begin_slow_saves();
        // A reboot changes roles only after a failover, which is likelier if all replicas survive.
        let victims = generator.crash(if has_reboot { 0.25 } else { 0.8 });
        generator.bring_back(victims);
        if has_reboot {
            generator.write();
            generator.reboot();
        }
        generator.stays_empty = false;
        generator.write();
        generator.script
    }

    /// A replica syncs while the primary is empty, and restarts from that snapshot. Few seeds would lead to this.
    pub(super) fn with_empty_snapshot() -> Self {
        let replica = Name(1);
        Self {
            mode: Mode::Sentinel,
            watcher_in_mix: Program::Dovetail,
            host: IP_ADDRESS,
            servers: vec![Persistence::Aof, Persistence::Snapshots],
            steps: vec![
                start(FIRST_PRIMARY),
                Step::Watch,
                start(replica),
                Step::Replicate,
                Step::Write(0..KEYS_PER_WRITE),
                Step::Crash(vec![FIRST_PRIMARY, replica]),
                start(replica),
                Step::Detect,
                start(FIRST_PRIMARY),
                Step::Write(KEYS_PER_WRITE..2 * KEYS_PER_WRITE),
            ],
        }
    }

    /// A primary loses its files. In the mix, only one of its replicas can be asked to take over.
    pub(super) fn with_deaf_replica() -> Self {
        let (deaf, willing) = (Name(1), Name(2));
        let start_dovetail = |server| Step::Start {
            server,
            in_mix: Program::Dovetail,
        };
        Self {
            mode: Mode::Cluster(Validity::RecentData),
            watcher_in_mix: Program::Redis,
            host: IP_ADDRESS,
            servers: vec![Persistence::Aof, Persistence::Aof, Persistence::Snapshots],
            steps: vec![
                start_dovetail(FIRST_PRIMARY),
                Step::Watch,
                start(deaf),
                start_dovetail(willing),
                Step::Replicate,
                Step::Write(0..KEYS_PER_WRITE),
                Step::Crash(vec![FIRST_PRIMARY, deaf]),
                Step::LoseFiles(FIRST_PRIMARY),
                start(deaf),
                start_dovetail(FIRST_PRIMARY),
                Step::Write(KEYS_PER_WRITE..2 * KEYS_PER_WRITE),
            ],
        }
    }

    /// The sentinel remembers a failover that two servers without persistence have forgotten.
    pub(super) fn with_rebooted_cache() -> Self {
        let replica = Name(1);
        Self {
            mode: Mode::Sentinel,
            watcher_in_mix: Program::Dovetail,
            host: IP_ADDRESS,
            servers: vec![Persistence::Off; 2],
            steps: vec![
                start(FIRST_PRIMARY),
                Step::Watch,
                start(replica),
                Step::Replicate,
                Step::Write(0..KEYS_PER_WRITE),
                Step::Crash(vec![FIRST_PRIMARY]),
                Step::Detect,
                start(FIRST_PRIMARY),
                Step::Settle,
                Step::CrashAll,
                Step::LoseFiles(FIRST_PRIMARY),
                Step::LoseFiles(replica),
                start(FIRST_PRIMARY),
                start(replica),
                Step::Recover,
                Step::Write(KEYS_PER_WRITE..2 * KEYS_PER_WRITE),
            ],
        }
    }

    /// Like [`Self::with_rebooted_cache`], but the sentinel also remembers two addresses at which no server will answer again.
    pub(super) fn with_former_replicas() -> Self {
        let (moved, removed) = (Name(1), Name(2));
        let mut script = Self::with_rebooted_cache();
        script.host = HOST_NAME;
        script.servers.push(Persistence::Aof);

        let move_replica = Step::Move {
            server: moved,
            in_mix: Program::Redis,
        };
        let changes = [
            start(removed),
            Step::Replicate,
            move_replica,
            Step::Remove(removed),
        ];
        let is_replicate = |step: &Step| matches!(step, Step::Replicate);
        let at = script.steps.iter().position(is_replicate);
        let at = at.expect("each script has replicas");
        script.steps.splice(at..=at, changes);
        script
    }

    fn names(&self) -> impl Iterator<Item = Name> + use<> {
        (0..self.servers.len()).map(Name)
    }
}

/// A start in a fixed script.
const fn start(server: Name) -> Step {
    Step::Start {
        server,
        in_mix: Program::Redis,
    }
}

fn random_mode(rng: &mut SmallRng, server_count: usize) -> Mode {
    if rng.random() {
        return Mode::Sentinel;
    }
    // Between two replicas that may both take over, only a head start decides.
    if server_count == 2 && rng.random() {
        Mode::Cluster(Validity::AnyData)
    } else {
        Mode::Cluster(Validity::RecentData)
    }
}

fn random_persistence(rng: &mut SmallRng) -> Persistence {
    let choices = [Persistence::Off, Persistence::Snapshots, Persistence::Aof];
    *choices.choose(rng).expect("there are choices")
}

impl Generator {
    /// The replicas get the first keys by a full sync, and later ones as commands.
    fn set_up(&mut self) {
        self.start(FIRST_PRIMARY);
        self.add(Step::Watch);
        self.write();
        if self.persistence(FIRST_PRIMARY).has_save_points() {
            self.add(Step::Save(FIRST_PRIMARY));
        }

        for replica in self.script.names().skip(1) {
            self.start(replica);
        }
        self.add(Step::Replicate);
        self.change_replicas();
        self.write();
    }

    /// Leaves the watcher with addresses at which no server will answer again.
    fn change_replicas(&mut self) {
        if self.rng.random_bool(0.25) {
            let server = Name(self.rng.random_range(1..self.server_count));
            let in_mix = self.program_in_mix(server);
            self.add(Step::Move { server, in_mix });
        }
        for server in self.script.names().skip(self.server_count) {
            self.add(Step::Remove(server));
        }
    }

    /// Leaves snapshots of different ages on the disks.
    fn age_the_snapshots(&mut self) {
        for server in self.names() {
            if self.persistence(server).has_save_points() && self.rng.random() {
                self.add(Step::Save(server));
                self.write();
            }
        }
    }

    fn begin_slow_saves(&mut self) {
        for server in self.names() {
            if !self.rng.random_bool(0.3) {
                continue;
            }
            if self.persistence(server).has_aof() {
                self.add(Step::SaveSlowly(server, "BGREWRITEAOF"));
            } else {
                // With this snapshot on the disk, it does not matter whether the next one is finished before a crash.
                self.add(Step::Save(server));
                self.add(Step::SaveSlowly(server, "BGSAVE"));
            }
        }
    }

    /// Crashes one server or two. Returns them.
    fn crash(&mut self, chance_of_two: f64) -> Vec<Name> {
        let mut victims: Vec<Name> = self.names().collect();
        if self.rng.random_bool(0.1) {
            victims.retain(|server| *server != FIRST_PRIMARY);
        }
        victims.truncate(if self.rng.random_bool(chance_of_two) {
            2
        } else {
            1
        });
        self.add(Step::Crash(victims.clone()));

        let mut has_primary_saved = self.persistence(FIRST_PRIMARY) != Persistence::Off;
        for &server in &victims {
            let must_lose_files =
                self.persistence(server) == Persistence::Off && !has_primary_saved;
            if must_lose_files || self.rng.random_bool(0.2) {
                self.add(Step::LoseFiles(server));
                has_primary_saved &= server != FIRST_PRIMARY;
            }
        }
        victims
    }

    /// Starts the servers again. The primary is mostly the last, and often so late that the watcher notices.
    fn bring_back(&mut self, mut down: Vec<Name>) {
        if self.rng.random_bool(0.3) {
            down.reverse();
        }
        while let Some(server) = down.pop() {
            let is_any_replica_up = down.len() + 1 < self.server_count;
            if server == FIRST_PRIMARY && is_any_replica_up && self.rng.random_bool(0.8) {
                self.add(Step::Detect);
            }
            self.start(server);
        }
    }

    /// Restarts everything. Under Sentinel, the first primary is then the primary again.
    fn reboot(&mut self) {
        // Whether a server has had a full sync, which leaves a snapshot, depends on its program.
        for server in self.names() {
            if self.persistence(server).has_save_points() {
                self.add(Step::Save(server));
            }
        }
        self.add(Step::CrashAll);

        // A cluster keeps its roles, and they can differ between the deployments. So all of its disks must be alike.
        let is_cache = matches!(self.script.mode, Mode::Cluster(_))
            && self.script.servers.contains(&Persistence::Off);
        let mut servers: Vec<Name> = self.names().collect();
        servers.shuffle(&mut self.rng);
        for server in servers {
            if is_cache || self.persistence(server) == Persistence::Off {
                self.add(Step::LoseFiles(server));
            }
            self.start(server);
        }
        self.add(Step::Recover);
    }

    fn start(&mut self, server: Name) {
        let in_mix = self.program_in_mix(server);
        self.add(Step::Start { server, in_mix });
    }

    fn program_in_mix(&mut self, server: Name) -> Program {
        match self.persistence(server) {
            Persistence::Off => Program::Redis,
            _ => Program::random(&mut self.rng),
        }
    }

    /// The servers that are not removed.
    fn names(&self) -> impl Iterator<Item = Name> + use<> {
        (0..self.server_count).map(Name)
    }

    fn write(&mut self) {
        if self.stays_empty {
            return self.add(Step::Settle);
        }
        let first = self.key_count;
        self.key_count += KEYS_PER_WRITE;
        self.add(Step::Write(first..self.key_count));
    }

    fn persistence(&self, server: Name) -> Persistence {
        self.script.servers[server.0]
    }

    fn add(&mut self, step: Step) {
        self.script.steps.push(step);
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mode, host, in_mix) = (self.mode, self.host, self.watcher_in_mix);
        write!(f, "     {mode:?} at {host} (in the mix: as {in_mix:?})")?;
        for (name, persistence) in self.names().zip(&self.servers) {
            write!(f, "\n     {name} has persistence: {persistence:?}")?;
        }
        for (number, step) in (1..).zip(&self.steps) {
            write!(f, "\n{number:3}. {step}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start { server, in_mix } => {
                write!(f, "{server} starts (in the mix: as {in_mix:?})")
            }
            Self::Watch => write!(f, "the watcher starts"),
            Self::Replicate => write!(f, "the other servers follow {FIRST_PRIMARY}"),
            Self::Remove(server) => write!(f, "{server} is removed"),
            Self::Move { server, in_mix } => {
                write!(
                    f,
                    "{server} moves to a new port (in the mix: as {in_mix:?})"
                )
            }
            Self::Write(numbers) => write!(f, "the primary gets the keys {numbers:?}"),
            Self::Settle => write!(f, "all agree on the roles"),
            Self::Save(server) => write!(f, "{server}: SAVE"),
            Self::SaveSlowly(server, command) => write!(f, "{server}: a slow {command}"),
            Self::Crash(servers) => {
                let names: Vec<String> = servers.iter().map(Name::to_string).collect();
                write!(f, "a crash of {}", names.join(" and "))
            }
            Self::LoseFiles(server) => write!(f, "{server} loses its files"),
            Self::Detect => write!(f, "the watcher notices that {FIRST_PRIMARY} is down"),
            Self::CrashAll => write!(
                f,
                "everything crashes, and the servers get their first configuration"
            ),
            Self::Recover => write!(f, "the watcher starts again, and finds the primary"),
        }
    }
}
