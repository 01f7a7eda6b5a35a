//! The life of one server process: clients work, the disk fails, and each promise is checked as soon as possible.

use super::clients::{CLIENTS, Clients, FIRST_BLOCKING, NOTIFICATIONS, Outcome};
use super::contents::{Contents, compare, contents, shortened};
use super::node::{Disks, Node};
use super::replica::Replica;
use super::run::{BACKENDS, Run, TIERED_POLICIES};
use super::searcher::Searcher;
use super::workload::pick;
use super::{Kind, Storage};
use dovetail_base::{ConnId, Micros};
use dovetail_seam::machine::Machine;
use dovetail_tests::Info;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::{BlockFaults, SimBlocks, SimDisk};
use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

/// The number of times that a client sends or a fault begins, in one life.
const ACTIONS: u64 = 90;
/// A life with an index is shorter, because its actions cost more, and its beginning and end matter most.
const INDEXED_ACTIONS: u64 = 24;
/// A client sends nothing while this many of its units have no reply.
const PENDING_MAX: usize = 6;
/// The client that changes the configuration and begins snapshots.
const ADMIN: usize = 0;
/// The store tries a failed operation again within this time. Writers may wait for that while the server sleeps.
const RETRY_MAX: Micros = Micros::from_secs(1);
/// A wait that takes more steps counts as hanging, or as a loop that never sleeps. While a client searches, they last a second.
const STEPS_MAX: u32 = 50_000;
/// The memory of an idle server may exceed `maxmemory` by this many bytes, which INFO itself may need.
const EXCESS_BYTES_MAX: u64 = 32 << 10;

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Kill,
    PowerFailure,
    Shutdown,
}

/// The start of the command that gives database 1 its own policy. A space would end the argument.
const SET_SECOND_POLICY: &str = "CONFIG SET maxmemory-policy-db 1\t";

/// The keys that a process may have changed without telling a client.
#[derive(Debug, Default)]
pub(super) struct Uncertain(BTreeSet<String>);

impl Uncertain {
    pub(super) fn includes(&self, key: &str) -> bool {
        let words = [key, "SWAPDB", "FLUSHDB", "FLUSHALL", "evictions"];
        words.iter().any(|word| self.0.contains(*word))
    }
}

/// A running server, with its clients and its replica.
pub(super) struct Life {
    server: Node,
    cold: SimBlocks,
    clients: Clients,
    searcher: Searcher,
    replica: Option<Replica>,
    /// A client that waits for values, and disconnects with the next action.
    leaver: Option<ConnId>,
    /// The values of `maxmemory-policy` and `maxmemory`.
    policy: String,
    maxmemory: u64,
    /// The policy of database 1, once `maxmemory-policy-db` has set it.
    second_policy: Option<String>,
    /// The data and the time of each BGSAVE that has begun, until they are compared with its file.
    begun: VecDeque<(Contents, Micros)>,
    /// The file of each BGSAVE that has ended; `None` if it has failed.
    saved: VecDeque<Option<Vec<u8>>>,
    is_saving: bool,
    is_shutting_down: bool,
}

impl Life {
    pub(super) fn begin(run: &mut Run, lines: &str, twin: Node) -> Result<Self, String> {
        let lines = [lines, NOTIFICATIONS].concat();
        let mut server = Node::launch(&run.disks, &lines, run.rng.bits(), run.now);
        let searcher = Searcher::during_load(&mut server, run.has_index())?;
        let conn = server.connect();
        let meter = server.meter.clone();
        let maxmemory = server.engine.config().memory.maxmemory.bytes;
        // The memory of Lua does not count. No value may be spilled while it is left out.
        server.ask(conn, "CONFIG SET maxmemory 1gb");
        meter.ignore(|| server.ask(conn, "EVAL return(1) 0"));
        // A full server would refuse the subscriptions of the clients.
        let clients = Clients::connect(&mut server, twin);
        server.ask(conn, &format!("CONFIG SET maxmemory {maxmemory}"));
        run.now = server.now;
        let has_index = run.has_index();
        let mut replica = run.replica.take();
        if replica.is_none() && (has_index || run.rng.below(3) == 0) {
            replica = Some(Replica::start(run)?);
        }
        Ok(Self {
            cold: run.disks.cold.clone().expect("the server is tiered"),
            replica,
            searcher,
            server,
            clients,
            leaver: None,
            policy: "noeviction".to_owned(),
            second_policy: None,
            maxmemory,
            begun: VecDeque::new(),
            saved: VecDeque::new(),
            is_saving: false,
            is_shutting_down: false,
        })
    }

    /// Lets the clients work while faults come and go.
    pub(super) fn work(&mut self, run: &mut Run) -> Result<(), String> {
        let actions = if run.has_index() {
            INDEXED_ACTIONS
        } else {
            ACTIONS
        };
        for _ in 0..by_depth(actions / 3, actions) {
            self.act(run);
            if run.rng.below(actions / 2) == 0 {
                self.restart_replica(run)?;
            }
            let most = pick(
                &mut run.rng,
                &[30, 30, 300, 300, 1_000, 3_000, 3_000, 30_000],
            );
            let until = run.now.plus(Micros(1 + run.rng.below(most)));
            while run.now < until && !run.disks.files.is_dead() {
                self.step(run, until)?;
            }
            if run.disks.files.is_dead() {
                break;
            }
        }
        Ok(())
    }

    fn act(&mut self, run: &mut Run) {
        if let Some(conn) = self.leaver.take() {
            self.server.close(conn);
        }
        match run.rng.below(100) {
            0..7 => self.administer(run),
            7..13 => self.disturb(run),
            13..18 => {
                let queue = run.rng.below(2);
                let client = FIRST_BLOCKING + usize::from(queue == 1);
                let pop = match run.rng.below(2) {
                    0 => format!("BLPOP queue:{queue} 0.05"),
                    _ => format!("BLMOVE queue:{queue} done:{queue} LEFT RIGHT 0.05"),
                };
                if self.clients.pending(client) == 0 {
                    self.send(run, client, vec![vec![pop]]);
                }
            }
            18..21 => {
                let conn = self.server.connect();
                let reads = ["MGET * @s", "HGETALL @h"].map(|it| run.workload.expand(it));
                self.server.send(conn, &reads);
                self.leaver = Some(conn);
            }
            21..26 => self.search_again(),
            26..34 if run.storage == Storage::Checkpoints => {
                let command = match run.rng.below(4) {
                    0 => format!(
                        "CONFIG SET persistence-backend {}",
                        pick(&mut run.rng, &BACKENDS)
                    ),
                    _ => "BGREWRITEAOF FAST".to_owned(),
                };
                self.send(run, ADMIN, vec![vec![command]]);
            }
            _ => {
                let client = pick(&mut run.rng, &[1, 2, 3, 4]);
                if self.clients.pending(client) < PENDING_MAX {
                    let count = pick(&mut run.rng, &[1, 1, 2, 4, 8]);
                    let units = (0..count).map(|_| run.workload.unit()).collect();
                    self.send(run, client, units);
                }
            }
        }
    }

    fn search_again(&mut self) {
        self.searcher.search_again();
        self.replica
            .iter_mut()
            .for_each(|it| it.searcher.search_again());
    }

    fn restart_replica(&mut self, run: &mut Run) -> Result<(), String> {
        if let Some(replica) = self.replica.take() {
            let shutdowns = [None, Some("NOSAVE FORCE"), Some("SAVE FORCE")];
            let shutdown = pick(&mut run.rng, &shutdowns);
            let seed = run.rng.bits();
            run.note(&format!("the replica restarts: {shutdown:?}"));
            let restarted = replica.restart(&mut self.server, shutdown, seed, run.has_index());
            self.replica = Some(restarted.map_err(|why| format!("on the replica, {why}"))?);
        }
        Ok(())
    }

    fn send(&mut self, run: &mut Run, client: usize, units: Vec<Vec<String>>) {
        for unit in &units {
            run.note(&format!("{client} sends {}", shortened(&unit.join(" ; "))));
        }
        self.clients.send(&mut self.server, client, units);
    }

    fn administer(&mut self, run: &mut Run) {
        const POLICIES: [&str; 6] = [
            "noeviction",
            "volatile-lru",
            "volatile-ttl",
            "allkeys-lru",
            "allkeys-lfu",
            "allkeys-sieve",
        ];
        // The fixed documents of an index have no deadlines, and must not be evicted.
        let policies = &POLICIES[..if run.has_index() { 3 } else { POLICIES.len() }];
        let maxmemory = run.draw_maxmemory();
        let rng = &mut run.rng;
        let command = match rng.below(12) {
            0 => format!("CONFIG SET maxmemory {maxmemory}"),
            1 => format!("CONFIG SET tiered-policy {}", pick(rng, &TIERED_POLICIES)),
            2..4 => format!("CONFIG SET maxmemory-policy {}", pick(rng, policies)),
            4 => format!("{SET_SECOND_POLICY}{}", pick(rng, policies)),
            5..7 => "BGREWRITEAOF FAST".to_owned(),
            7 => pick(rng, &["SAVE", "DEBUG RELOAD"]).to_owned(),
            _ => "BGSAVE".to_owned(),
        };
        self.send(run, ADMIN, vec![vec![command]]);
    }

    /// Begins or ends a fault.
    fn disturb(&mut self, run: &mut Run) {
        let rng = &mut run.rng;
        let mut cold = self.cold.clone();
        let mut who = "the server";
        if let Some(replica) = self.replica.as_mut().filter(|_| rng.below(3) == 0) {
            if rng.below(3) == 0 {
                replica.disconnect(&mut self.server);
                return run.note("the replica is disconnected");
            }
            cold = replica.node.disks.cold.clone().expect("it is tiered");
            who = "the replica";
        }
        let chance = pick(rng, &[8, 40, 256]);
        let mut faults = BlockFaults::default();
        match (run.kind, rng.below(9)) {
            (_, 0) => cold.set_delay(Micros(pick(rng, &[10, 500, 5_000]))),
            (_, 1) | (Kind::Slow | Kind::Indexed, 2..5) => {
                cold.stall(run.now.plus(Micros(rng.below(40_000))))
            }
            (Kind::Failing, 2) => faults.failed_reads = chance,
            (Kind::Failing, 3) => faults.damaged_reads = chance,
            (Kind::Failing, 4) => faults.failed_writes = chance,
            (Kind::Failing, 5 | 6) => faults.capacity = Some(cold.used() + rng.below(50_000)),
            (Kind::Failing, 7) => faults.failed_syncs = chance,
            (Kind::Limited, 2..8) => {
                let limit = pick(rng, &[1, 50, 100, 200, 400, 0]);
                let command = format!("CONFIG SET tiered-max-disk {limit}kb");
                self.send(run, ADMIN, vec![vec![command]]);
            }
            _ => {}
        }
        cold.set_faults(faults);
        run.note(&format!("the disk of {who} has {faults:?}"));
    }

    /// Lets time pass until the next event, but not beyond `until`, and checks what has happened.
    fn step(&mut self, run: &mut Run, until: Micros) -> Result<(), String> {
        let replica = self.replica.as_ref().map(|it| it.node.next_event());
        run.now = until.min(
            replica
                .into_iter()
                .fold(self.server.next_event(), Micros::min),
        );
        self.server.advance(run.now);
        if run.disks.files.is_dead() {
            // The process has died within this iteration, so it has sent nothing.
            return Ok(());
        }
        self.read_log(run);
        self.clients.receive(&mut self.server);
        while let Some(outcome) = self.clients.follow()? {
            self.judge(run, outcome)?;
        }
        self.compare_snapshots()?;
        self.searcher.exchange(&mut self.server)?;
        let waits = (0..FIRST_BLOCKING).find(|client| self.clients.pending(*client) > 0);
        // Only the periodic work of the server notices that a snapshot which holds back writes has ended.
        let tier = self.server.engine.keyspace().tier();
        let may_wait = self.is_shutting_down
            || tier.is_some_and(|it| it.waits_for_snapshot())
            || run.now < self.cold.last_failure().plus(RETRY_MAX);
        if let Some(client) = waits.filter(|_| self.server.is_idle() && !may_wait) {
            return Err(format!(
                "client {client} waits, but the server has nothing to do"
            ));
        }
        if let Some(replica) = &mut self.replica {
            replica.node.advance(run.now);
            replica.exchange(&mut self.server);
            for (_, line) in replica.node.process.take_lines() {
                run.note(&format!("replica: {line}"));
                replica.searcher.search_again();
            }
            let searched = replica.searcher.exchange(&mut replica.node);
            searched.map_err(|why| format!("on the replica, {why}"))?;
        }
        Ok(())
    }

    fn read_log(&mut self, run: &mut Run) {
        for (_, line) in self.server.process.take_lines() {
            run.note(&line);
            if line.starts_with("Background saving started") {
                self.is_saving = true;
            } else if self.is_saving && line == "Background saving terminated with success" {
                self.is_saving = false;
                let path = Path::new(SimDisk::HOME).join("dump.rdb");
                self.saved.push_back(run.disks.files.peek(&path));
            } else if self.is_saving
                && (line.starts_with("Background saving") || line.starts_with("Cancelling"))
            {
                self.is_saving = false;
                self.saved.push_back(None);
            }
        }
    }

    /// Checks that errors and evictions have a reason.
    fn judge(&mut self, run: &mut Run, outcome: Outcome) -> Result<(), String> {
        match outcome {
            Outcome::Ran(unit, reply) => {
                let command = &unit[0];
                let text = reply.to_string();
                run.note(&shortened(&format!("ran: {command:.40} -> {text:.200}")));
                if unit
                    .iter()
                    .any(|it| it.starts_with("SWAPDB") || it == "DEBUG RELOAD")
                {
                    self.search_again();
                } else if let Some(policy) = command.strip_prefix("CONFIG SET maxmemory-policy ") {
                    policy.clone_into(&mut self.policy);
                } else if let Some(policy) = command.strip_prefix(SET_SECOND_POLICY) {
                    self.second_policy = Some(policy.to_owned());
                } else if let Some(bytes) = command.strip_prefix("CONFIG SET maxmemory ") {
                    self.maxmemory = bytes.parse().expect("a number");
                } else if reply == Value::Simple(b"Background saving started".to_vec()) {
                    let twin = &mut self.clients.twin;
                    self.begun.push_back((contents(twin), twin.now));
                }
                Ok(())
            }
            Outcome::Refused(error, info, is_transaction) => {
                run.note(&error);
                let has_reason = if error.contains("IOERR") {
                    run.kind == Kind::Failing
                } else if error.contains("SWAPDB") {
                    self.second_policy
                        .as_ref()
                        .is_some_and(|second| *second != self.policy)
                } else {
                    let tiered = Info::new(info.as_str());
                    let number = |name| tiered.number(name).expect("a number");
                    // A script may have fetched values since it began without memory.
                    error.contains("script")
                        // A long value may not fit although the store is not full.
                        || number("tiered_max_disk") > 0
                        // EXEC fetches the values of the queued commands, also if one of them was refused.
                        || is_transaction
                        // A value with pages counts as hot, also if only its directory is left.
                        || number("tiered_pages") > 0
                        || tiered.get("tiered_state") == Some("failed")
                        || number("tiered_hot_entries") == 0
                };
                if has_reason {
                    Ok(())
                } else {
                    Err(format!("{info}an error without a reason: {error}"))
                }
            }
            Outcome::Evicted(db, key, had_no_deadline) => {
                run.note(&format!("evicted: {key}"));
                let own_policy = self.second_policy.as_ref().filter(|_| db == 1);
                let policy = own_policy.unwrap_or(&self.policy);
                let is_allowed = policy.starts_with("allkeys")
                    || (policy.starts_with("volatile") && !had_no_deadline);
                if is_allowed {
                    Ok(())
                } else {
                    Err(format!("{key} is evicted under {policy}"))
                }
            }
        }
    }

    /// Checks that each finished snapshot has the data of the moment at which it was begun.
    fn compare_snapshots(&mut self) -> Result<(), String> {
        while !self.saved.is_empty()
            && let Some((expected, begun)) = self.begun.pop_front()
        {
            if let Some(file) = self.saved.pop_front().flatten() {
                let disk = SimDisk::new(1);
                disk.put_file(&Path::new(SimDisk::HOME).join("dump.rdb"), &file);
                let mut loaded = Node::start(&Disks::untiered(disk), "", 1, begun);
                compare(
                    "in the snapshot",
                    (&contents(&mut loaded), &expected),
                    |_| true,
                )?;
            }
        }
        Ok(())
    }

    fn until(
        &mut self,
        run: &mut Run,
        what: &str,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), String> {
        for _ in 0..STEPS_MAX {
            if is_done(self) {
                return Ok(());
            }
            self.step(run, Micros::NEVER)?;
        }
        Err(format!("this never happens: {what}"))
    }

    /// Checks that all clients get their replies and that the server comes to rest, whatever faults the disk has.
    fn come_to_rest(&mut self, run: &mut Run) -> Result<(), String> {
        self.until(run, "the server answers all clients and sleeps", |life| {
            (0..CLIENTS).all(|client| life.clients.pending(client) == 0) && life.server.is_idle()
        })
    }

    fn repair(&mut self, run: &mut Run) {
        run.note("all faults end");
        let replica = self
            .replica
            .as_ref()
            .and_then(|it| it.node.disks.cold.as_ref());
        for cold in replica.into_iter().chain([&self.cold]) {
            cold.set_faults(BlockFaults::default());
            cold.set_delay(Micros(100));
        }
    }

    /// Stops the server cleanly, in the middle of other work.
    fn shut_down(&mut self, run: &mut Run) -> Result<(), String> {
        self.repair(run);
        self.is_shutting_down = true;
        let save = pick(&mut run.rng, &["PING", "BGSAVE", "BGREWRITEAOF FAST"]);
        self.send(run, ADMIN, vec![vec![save.to_owned()]]);
        for _ in 0..run.rng.below(4) {
            self.act(run);
            self.step(run, run.now.plus(Micros(100)))?;
        }
        self.repair(run);
        let removal = vec![run.workload.expand("DEL * @any")];
        self.send(run, 1, vec![removal]);
        let request = match run.fsync {
            Some(_) => pick(&mut run.rng, &["SAVE", "NOSAVE", "NOSAVE NOW"]),
            None => pick(&mut run.rng, &["SAVE", "SAVE NOW"]),
        };
        run.note(&format!("SHUTDOWN {request}"));
        let conn = self.server.connect();
        self.server.send(conn, &[format!("SHUTDOWN {request}")]);
        self.until(run, "the server exits", |life| {
            life.server.engine.is_finished()
        })
    }

    /// Promotes the replica of a primary that has died. If it had received all changes, it must have all data.
    fn promote(
        run: &mut Run,
        mut replica: Replica,
        twin: &mut Node,
        uncertain: &Uncertain,
    ) -> Result<(), String> {
        let has_all = replica.has_received_all();
        replica.lose_primary();
        if !has_all {
            return Ok(());
        }
        run.note("the replica is promoted");
        let Replica { node, searcher, .. } = &mut replica;
        let conn = node.connect();
        node.send(conn, &["REPLICAOF NO ONE", "CONFIG SET maxmemory 4mb"]);
        searcher.search_again();
        // Short deadlines pass, so that no key expires while the servers are compared.
        let end = node.now.plus(Micros::from_millis(400));
        let mut searched = Ok(());
        node.until("time passes", |node| {
            searched = searcher.exchange(node);
            searched.is_err() || node.now >= end
        });
        searched.map_err(|why| format!("on the promoted replica, {why}"))?;
        let found = contents(node);
        run.now = node.now;
        twin.now = node.now;
        let both = (&found, &contents(twin));
        compare("in the promoted replica", both, |key| {
            !uncertain.includes(key)
        })
    }

    /// Ends the process. Returns the twin, which has all acknowledged writes.
    pub(super) fn end(
        mut self,
        run: &mut Run,
        ending: Ending,
    ) -> Result<(Node, Uncertain), String> {
        run.note(&format!("the process will end: {ending:?}"));
        if ending == Ending::Shutdown {
            self.shut_down(run)?;
        } else if run.rng.below(2) == 0 {
            let calls = run.disks.files.stats().calls;
            run.disks
                .files
                .crash_at_call(Some(calls + run.rng.below(40)));
            self.work(run)?;
        }
        self.repair(run);
        let words = self.clients.unanswered().flat_map(|it| it.split(' '));
        let mut uncertain = Uncertain(words.map(str::to_owned).collect());
        // A request of the last iteration may have evicted keys, and the process exits before it sends the notifications.
        if ending != Ending::Shutdown || !uncertain.0.is_empty() {
            let memory = &self.server.engine.config().memory;
            let mut own_policies = memory.maxmemory_policy_db.0.values();
            let evicts = memory.maxmemory_policy != "noeviction"
                || own_policies.any(|it| it != "noeviction");
            uncertain.0.extend(evicts.then(|| "evictions".to_owned()));
        }
        self.server.kill();
        if ending == Ending::PowerFailure {
            run.disks.files.crash_power();
            self.cold.lose_power();
        }
        match self.replica {
            Some(mut replica) if ending == Ending::Shutdown => {
                replica.lose_primary();
                run.replica = Some(replica);
            }
            Some(replica) => Self::promote(run, replica, &mut self.clients.twin, &uncertain)?,
            None => {}
        }
        Ok((self.clients.twin, uncertain))
    }

    /// Checks that the store takes values, and that memory is within its limit unless all values are cold.
    fn check_memory(&mut self, run: &mut Run) -> Result<(), String> {
        let conn = self.server.connect();
        let used_by = |server: &mut Node| {
            let used = server.metric(conn, "used_memory");
            used.saturating_sub(server.metric(conn, "mem_not_counted_for_evict"))
        };
        let used = used_by(&mut self.server);
        let mut limit = self.maxmemory;
        if used > limit + EXCESS_BYTES_MAX && self.server.metric(conn, "tiered_pages") > 0 {
            // The directories of tiny pages may fill the memory: find out how much must stay.
            self.server.ask(conn, "CONFIG SET tiered-spill-all yes");
            (0..200).for_each(|_| self.server.tick_at_once());
            self.server.ask(conn, "CONFIG SET tiered-spill-all no");
            limit = limit.max(used_by(&mut self.server));
        }
        let mut metric = |name| self.server.metric(conn, name);
        if used > limit + EXCESS_BYTES_MAX && metric("tiered_hot_entries") > 0 {
            return Err(format!("{used} bytes are used of {limit}"));
        }
        // The memory of the new connection may have spilled values, which keep the store busy until they are written.
        self.come_to_rest(run)?;
        let info = Info::new(self.server.ask(conn, "INFO tiered").text());
        if info.get("tiered_state") == Some("ok") {
            Ok(())
        } else {
            Err(format!("{info}the store takes no values"))
        }
    }

    /// Ends all faults. Then writes must work, memory must be within its limit, and all servers must have all data.
    pub(super) fn settle(mut self, run: &mut Run) -> Result<(), String> {
        self.come_to_rest(run)?;
        self.repair(run);
        let lift = "CONFIG SET tiered-max-disk 0".to_owned();
        self.send(run, ADMIN, vec![vec![lift]]);
        // The store tries failed writes again within a second, and short deadlines pass.
        let recovered = run.now.plus(Micros::from_millis(1_200));
        self.until(run, "time passes", |life| life.server.now >= recovered)?;
        self.come_to_rest(run)?;
        self.check_memory(run)?;
        // With this much memory, no key is evicted any more.
        let raise = "CONFIG SET maxmemory 4000000".to_owned();
        self.send(run, ADMIN, vec![vec![raise]]);
        let write = run.workload.expand("SET last @value");
        self.send(run, ADMIN, vec![vec![write]]);
        self.come_to_rest(run)?;
        if let Some(conn) = self.replica.as_mut().map(|it| it.node.connect()) {
            self.until(run, "the replica catches up", |life| {
                let replica = &mut life.replica.as_mut().expect("it has started").node;
                replica.send(conn, &["EXISTS last"]);
                replica.tick();
                replica.take_replies(conn) == [Value::Integer(1)]
            })?;
        }
        self.search_again();
        self.until(run, "both servers answer searches", |life| {
            life.searcher.is_content() && life.replica.iter().all(|it| it.searcher.is_content())
        })?;
        self.clients.twin.now = run.now;
        let expected = contents(&mut self.clients.twin);
        let replica = self
            .replica
            .as_mut()
            .map(|it| ("in the replica", &mut it.node));
        for (name, node) in [("at the end", &mut self.server)]
            .into_iter()
            .chain(replica)
        {
            compare(name, (&contents(node), &expected), |_| true)?;
            node.engine.check();
        }
        Ok(())
    }
}
