//! Whatever a test does with the simulator, it gets an error, and neither a panic nor a hang.

use super::{MINUTE, Outcome, SECOND, kind, single};
use dovetail_base::rng::Rng;
use dovetail_simulator::{
    ClusterOptions, Connection, Error, ErrorKind, Group, GroupOptions, Interest, Mode, Node,
    Simulation, explore,
};
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::{SimDisk, SimProcess};
use std::io::Write;
use std::time::{Duration, SystemTime};

#[test]
fn calls_that_make_no_sense_are_refused() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let (_, stranger, _) = single(&[])?;

    let kinds = [
        kind(sim.restart(server)),
        kind(sim.resume(server)),
        kind(sim.restart(app)),
        kind(sim.kill(stranger)),
        kind(sim.call(app, stranger, &["PING"])),
        kind(sim.call::<&str>(app, server, &[])),
        kind(sim.connect(server, server, None)),
        kind(sim.add_client("app")),
        kind(sim.advance(Duration::MAX)),
        kind(sim.skew_clock(server, i64::MIN)),
        kind(sim.partition(&[app], &[app])),
        kind(sim.set_latency(app, server, Duration::ZERO..=SECOND)),
        kind(sim.set_start_date(SystemTime::UNIX_EPOCH)),
        kind(sim.add_group(&GroupOptions::new(Mode::Async).servers(0))),
        kind(sim.add_cluster(&ClusterOptions::new(Mode::Async).replicas(usize::MAX))),
    ];
    assert_eq!(kinds, [Some(ErrorKind::Misuse); 15]);
    Ok(())
}

#[test]
fn directives_that_cannot_take_effect_are_refused() {
    let sim = Simulation::new(1);
    for directive in [
        "nonsense 1",
        "port 7000",
        r#""\x70ort" 7000"#,
        "cluster-config-file other.conf",
        "tcp-keepalive 1",
        "bind-source-addr 10.0.0.9",
        "log-format json",
        "oom-score-adj yes",
        "SERVER_CPULIST 0",
        "io-threads 4",
        "maxmemory-policy nonsense",
        "busy-reply-threshold 0",
        "databases 2000000000",
    ] {
        assert_eq!(
            kind(sim.add_server(&[directive])),
            Some(ErrorKind::Config),
            "{directive}"
        );
    }

    let bad_sentinel = GroupOptions::new(Mode::Async)
        .sentinels(1)
        .directive("sentinel nonsense");
    assert_eq!(kind(sim.add_group(&bad_sentinel)), Some(ErrorKind::Config));
    let monitored_quorum = GroupOptions::new(Mode::Quorum).sentinels(3);
    assert_eq!(
        kind(sim.add_group(&monitored_quorum)),
        Some(ErrorKind::Config)
    );
    assert_eq!(
        kind(sim.add_group(&GroupOptions::new(Mode::Quorum).servers(2))),
        Some(ErrorKind::Config)
    );
}

#[test]
fn the_test_commands_are_refused_before_a_machine_starts() {
    let sim = Simulation::new(1);
    let server = sim.add_server(&["enable-test-commands yes"]);
    assert_eq!(kind(server), Some(ErrorKind::Config));
    assert_eq!(sim.timeline(), "");
}

#[test]
fn changes_that_cannot_take_effect_are_refused() -> Outcome {
    let (sim, server, app) = single(&["enable-protected-configs yes"])?;
    for (name, value) in [
        ("dir", "/tmp"),
        ("port", "7000"),
        ("bind", "10.0.0.9"),
        ("io-threads", "4"),
        ("tcp-keepalive", "1"),
        ("log-format", "json"),
        ("oom-score-adj", "yes"),
    ] {
        let reply = sim.call(app, server, &["CONFIG", "SET", name, value]);
        assert_eq!(kind(reply), Some(ErrorKind::Reply), "{name}");
    }

    sim.call(app, server, &["CONFIG", "SET", "maxmemory", "1gb"])?;
    sim.call(app, server, &["CONFIG", "REWRITE"])?;
    sim.kill(server)?;
    sim.restart(server)?;
    Ok(())
}

#[test]
fn a_read_that_nothing_will_end_gives_up() -> Outcome {
    let (sim, server, app) = single(&[])?;
    sim.pause(server)?;
    assert_eq!(
        kind(sim.connect(app, server, None)?.receive()),
        Some(ErrorKind::Stuck)
    );
    assert_eq!(kind(sim.wait(&[], None)), Some(ErrorKind::Stuck));
    Ok(())
}

#[test]
fn a_client_can_end_or_stall_only_the_simulated_process() -> Outcome {
    let (sim, server, app) = single(&["enable-debug-command yes"])?;
    for command in [["SHUTDOWN", "NOSAVE"], ["DEBUG", "SEGFAULT"]] {
        assert_eq!(
            kind(sim.call(app, server, &command)),
            Some(ErrorKind::Closed)
        );
        assert!(!sim.is_alive(server)?);
        sim.restart(server)?;
    }

    let before = sim.elapsed();
    sim.call(app, server, &["DEBUG", "SLEEP", "2"])?;
    assert_eq!((sim.elapsed() - before).as_secs(), 2);
    Ok(())
}

/// The opposite holds for the parts on which the simulations of Dovetail itself run.
#[test]
#[should_panic(expected = "the engine has crashed its process: segfault")]
fn a_crash_fails_a_test_of_the_engine() {
    SimProcess::new(SimDisk::new(1), 1).host().crash("segfault");
}

#[test]
fn an_endless_script_makes_the_server_busy_until_it_is_killed() -> Outcome {
    let (sim, server, app) = single(&["busy-reply-threshold 10"])?;
    assert_eq!(
        kind(sim.call(app, server, &["CONFIG", "SET", "busy-reply-threshold", "0"])),
        Some(ErrorKind::Reply)
    );

    assert_eq!(
        kind(sim.call(app, server, &["EVAL", "while true do end", "0"])),
        Some(ErrorKind::TimedOut)
    );
    assert!(
        sim.call(app, server, &["PING"])
            .is_err_and(|error| error.to_string().starts_with("BUSY"))
    );
    sim.call(app, server, &["SCRIPT", "KILL"])?;
    sim.run_until(MINUTE, || sim.call(app, server, &["PING"]).ok())?;
    Ok(())
}

#[test]
fn calls_in_a_random_order_never_panic() -> Outcome {
    explore(0..by_depth(2, 40), |sim| {
        let mut monkey = Monkey {
            sim,
            rng: Rng::new(sim.seed()),
            nodes: vec![single(&[])?.1],
            clients: vec![sim.add_client("app")?],
            groups: Vec::new(),
            connections: Vec::new(),
        };
        monkey.nodes.extend(&monkey.clients);
        monkey.add_topology()?;

        for _ in 0..200 {
            // Most of these calls fail, and any error is fine.
            let _ignored = monkey.act();
        }
        Ok(())
    })?;
    Ok(())
}

/// Calls the API at random.
struct Monkey<'a> {
    sim: &'a Simulation,
    rng: Rng,
    /// All machines, and one of another simulation.
    nodes: Vec<Node>,
    clients: Vec<Node>,
    groups: Vec<Group>,
    connections: Vec<Connection>,
}

const DURATIONS: &[Duration] = &[
    Duration::ZERO,
    Duration::from_nanos(1),
    Duration::from_millis(30),
    SECOND,
    Duration::MAX,
];
const COMMANDS: &[&str] = &[
    "INCR n",
    "BLPOP jobs 0",
    "SUBSCRIBE news",
    "HELLO 3",
    "MULTI",
    "EXEC",
    "WAIT 2 0",
    "MONITOR",
    "SYNC",
    "QUIT",
    "SHUTDOWN",
    "BGSAVE",
    "BGREWRITEAOF",
    "FAILOVER",
    "REPLICAOF NO ONE",
    "REPLICAOF localhost 6379",
    "CLUSTER FAILOVER TAKEOVER",
    "SENTINEL FAILOVER mymaster",
    "CONFIG REWRITE",
    "CONFIG SET port 1",
    "CONFIG SET appendonly yes",
    "CLIENT KILL TYPE normal",
    "CLIENT REPLY OFF",
    "DEBUG SLEEP 0.5",
    "DEBUG RELOAD",
    "DEBUG RESTART",
    "DEBUG PANIC",
];

fn pick<'a, T>(rng: &mut Rng, all: &'a [T]) -> &'a T {
    &all[usize::try_from(rng.below(all.len() as u64)).expect("an index")]
}

impl Monkey<'_> {
    fn add_topology(&mut self) -> Result<(), Error> {
        let mode = *pick(&mut self.rng, &[Mode::Async, Mode::Quorum]);
        let debug = "enable-debug-command yes";
        if self.rng.below(3) == 0 {
            let cluster = self
                .sim
                .add_cluster(&ClusterOptions::new(mode).shards(2).directive(debug))?;
            self.groups.extend_from_slice(cluster.shards());
        } else {
            let sentinels = *pick(&mut self.rng, &[0, 1, 3]);
            let sentinels = if mode == Mode::Async { sentinels } else { 0 };
            let options = GroupOptions::new(mode).sentinels(sentinels);
            self.groups
                .push(self.sim.add_group(&options.directive(debug))?);
        }

        for group in &self.groups {
            self.nodes
                .extend([group.servers(), group.sentinels()].concat());
        }
        Ok(())
    }

    fn act(&mut self) -> Outcome {
        let (sim, rng) = (self.sim, &mut self.rng);
        let [one, other] = [(); 2].map(|()| *pick(rng, &self.nodes));
        let [short, long] = [(); 2].map(|()| *pick(rng, DURATIONS));
        let client = *pick(rng, &self.clients);
        let command: Vec<&str> = pick(rng, COMMANDS).split(' ').collect();

        match rng.below(24) {
            0 => sim.kill(one)?,
            1 => sim.cut_power(one)?,
            2..=4 => sim.restart(one)?,
            5 => sim.pause(one)?,
            6 | 7 => sim.resume(one)?,
            8 => sim.partition(&[one], &[other])?,
            9 => sim.isolate(&[one, other])?,
            10 | 11 => sim.heal(),
            12 => sim.set_latency(one, other, short..=long)?,
            13 => sim.reset_connections(one, other)?,
            14 => sim.lose_next_reply(one, None)?,
            15 => sim.skew_clock(one, rng.bits().cast_signed() >> rng.below(64))?,
            16 => sim.advance(short)?,
            17 => _ = pick(rng, &self.groups).wait_for_failover(one, short)?,
            18 => self
                .clients
                .push(sim.add_client(&rng.below(3).to_string())?),
            19 => self.connections.push(sim.start_connect(client, one)?),
            20 => drop(sim.connect(client, one, Some(SECOND))?.call(&command)?),
            _ => {
                let mut connection = self.connections.pop().ok_or("no connection")?;
                connection.set_timeout(Some(short))?;
                connection.write_all(format!("{}\r\n", command.join(" ")).as_bytes())?;
                sim.wait(&[(&connection, Interest::Readable)], Some(long))?;
                connection.call(&command)?;
                self.connections.push(connection);
            }
        }
        Ok(())
    }
}
