//! Restores random seconds of a run with rewrites, kills and failovers, and compares each with Redis 8.8 after the same writes.

#![expect(
    clippy::print_stdout,
    reason = "the faults and the list explain a failure"
)]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use dovetail_tests::ballast::{counter, with_little_memory};
use dovetail_tests::durable::{contents, ensure_same, seed, setup, start_in_dir, stop};
use dovetail_tests::oracle::launch_redis88;
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::{run, run_any};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::setup::checker;
use dovetail_tests::{Client, Launch, Server};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::checkpoints::{checkpoint, kill};

const RESTORES: usize = 100;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Rewrite,
    KillPrimary,
    KillDuringRewrite,
    Failover,
    ReplicaOutage,
    FullResync,
    Flush,
}

/// A transaction that increments `steps`, so a dataset tells how many of them it has.
struct Step {
    commands: Vec<Vec<String>>,
    /// The unix second before it was sent, and the one in which all connected servers had it.
    sent: u64,
    confirmed: u64,
}

struct Traffic {
    random: SmallRng,
    steps: Vec<Step>,
}

fn now() -> Result<u64> {
    Ok(UNIX_EPOCH.elapsed()?.as_secs())
}

fn execute(client: &mut Client, commands: &[Vec<String>]) -> Result<()> {
    for reply in client.pipeline(commands)? {
        ensure!(!reply.is_error(), "{reply}");
    }
    Ok(())
}

impl Traffic {
    fn random_write(&mut self) -> String {
        let key = self.random.random_range(0..3000);
        let small = key % 20;
        let number: u32 = self.random.random();
        match self.random.random_range(0..12) {
            0 => format!("APPEND text:{key} {number}"),
            1 => format!("DEL text:{key}"),
            2 => format!("RPUSH list:{small} {number}"),
            3 => format!("HINCRBY hash:{small} {key} {number}"),
            4 => format!("ZINCRBY ranks:{small} 1 {key}"),
            5 => format!("PEXPIREAT text:{key} 9{number:012}"),
            _ => {
                // Compression halves it, and the rest is still too much for the memory.
                let token = |_| format!("{:032x}", self.random.random::<u128>());
                let half: String = (0..64).map(token).collect();
                format!("SET text:{key} {half}{half}")
            }
        }
    }

    fn step(&mut self, client: &mut Client, writes: &[String], replicas: u8) -> Result<()> {
        let select = format!("SELECT {}", self.random.random_range(0..2));
        let mut lines = vec!["MULTI", &select];
        lines.extend(writes.iter().map(String::as_str));
        lines.extend(["SELECT 2", "INCR steps", "EXEC"]);
        let words = |line: &str| line.split(' ').map(str::to_owned).collect();
        let commands: Vec<_> = lines.into_iter().map(words).collect();

        let sent = now()?;
        execute(client, &commands)?;
        client.say(&format!("WAIT {replicas} 0"))?;
        let confirmed = now()?;
        self.steps.push(Step {
            commands,
            sent,
            confirmed,
        });
        Ok(())
    }

    /// Writes for several seconds, to a primary with this many `replicas`.
    fn write(&mut self, primary: &Server, replicas: u8) -> Result<()> {
        let mut client = primary.client()?;
        let end = now()? + self.random.random_range(6..10);
        while now()? < end {
            let writes: Vec<_> = (0..6).map(|_| self.random_write()).collect();
            self.step(&mut client, &writes, replicas)?;
            thread::sleep(Duration::from_millis(40));
        }
        Ok(())
    }

    /// Returns the primary and the replica after the fault.
    fn suffer(
        &mut self,
        fault: Fault,
        servers: [Server; 2],
        launch: &Launch,
    ) -> Result<[Server; 2]> {
        let [mut primary, mut replica] = servers;
        match fault {
            Fault::Rewrite => {
                checkpoint(&primary)?;
                checkpoint(&replica)?;
            }
            Fault::KillPrimary => primary = start_in_dir(launch, kill(primary)?)?,
            Fault::KillDuringRewrite => {
                primary.client()?.say("BGREWRITEAOF")?;
                primary = start_in_dir(launch, kill(primary)?)?;
            }
            Fault::Failover => {
                let dir = kill(primary)?;
                primary = replica;
                primary.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
                replica = start_replica(launch, dir, &primary)?;
            }
            Fault::ReplicaOutage => {
                // Port 1 is closed, so the replica stays cut off. After the kill, only the replica can claim the last seconds.
                replicate_from(&replica, 1)?;
                self.write(&primary, 0)?;
                primary = start_in_dir(launch, kill(primary)?)?;
            }
            Fault::FullResync => {
                replicate_from(&replica, 1)?;
                primary
                    .client()?
                    .expect("DEBUG CHANGE-REPL-ID", "+OK\r\n")?;
                self.write(&primary, 0)?;
            }
            Fault::Flush => self.step(&mut primary.client()?, &["FLUSHDB".to_owned()], 1)?,
        }
        replicate_from(&replica, primary.port())?;
        await_same_offset(&[&primary, &replica])?;
        Ok([primary, replica])
    }
}

fn start_replica(launch: &Launch, dir: TempDir, primary: &Server) -> Result<Server> {
    let address = format!("127.0.0.1 {}", primary.port());
    let replica = start_in_dir(&launch.clone().option("replicaof", &address), dir)?;
    await_replication(&replica)?;
    Ok(replica)
}

/// Runs two servers through each fault twice. Both keep their history, which ends up in `bucket`.
fn record(traffic: &mut Traffic, launch: &Launch, bucket: &Path) -> Result<()> {
    let launch = quick_replication(launch.clone())
        .option("appendfsync", "always")
        .option("history-retention", "1d 10gb");
    let primary = launch.start()?;
    let replica = start_replica(&launch, TempDir::new()?, &primary)?;
    let mut servers = [primary, replica];

    let mut faults = [
        Fault::Rewrite,
        Fault::KillPrimary,
        Fault::KillDuringRewrite,
        Fault::Failover,
        Fault::ReplicaOutage,
        Fault::FullResync,
        Fault::Flush,
    ]
    .repeat(2);
    faults.shuffle(&mut traffic.random);
    traffic.write(&servers[0], 1)?;
    let (mut has_spilled, mut has_compressed) = (false, false);
    for fault in faults {
        println!("{}: {fault:?}", now()?);
        servers = traffic.suffer(fault, servers, &launch)?;
        traffic.write(&servers[0], 1)?;
        has_spilled |= counter(&servers[0], "tiered_entries")? > 0;
        has_compressed |= counter(&servers[0], "compression_total_compressed")? > 0;
    }

    ensure!(has_spilled && has_compressed);
    for server in servers {
        let dir = stop(server)?;
        let history = dir.path().join("history/.");
        run(Command::new("cp").arg("-r").arg(history).arg(bucket), b"")?;
    }
    Ok(())
}

fn restorer(bucket: &Path) -> Result<Command> {
    let mut command = Command::new(checker()?);
    command.env("TZ", "UTC").arg("--restore").arg(bucket);
    Ok(command)
}

/// Whether one of the ranges in the checker's `list` has `second`.
fn is_listed(list: &str, second: u64) -> Result<bool> {
    let mut date = Command::new("date");
    let time = run(
        date.args(["-ud", &format!("@{second}"), "+%F %T +00:00"]),
        b"",
    )?;
    Ok(list.lines().any(|line| {
        let columns: Vec<_> = line.trim().split("  ").collect();
        matches!(columns[..], [first, "to", last, _] if (first..=last).contains(&time.trim()))
    }))
}

#[test]
#[ignore = "needs Redis 8.8, and runs for minutes"]
fn with_peers_random_seconds_equal_redis_after_the_same_writes() -> Result<()> {
    let launch = with_little_memory(setup(0)?.launch())
        .option("persistence-backend", "checkpoint")
        .option("maxmemory", "6mb")
        .option("value-compression", "lz4");
    let random = SmallRng::seed_from_u64(seed()?);
    let mut traffic = Traffic {
        random,
        steps: Vec::new(),
    };
    let bucket = TempDir::new()?;
    record(&mut traffic, &launch, bucket.path())?;
    let list = run(&mut restorer(bucket.path())?, b"")?;
    println!("{list}");

    let Traffic { mut random, steps } = traffic;
    let all_seconds = steps[0].sent..steps[steps.len() - 1].sent;
    let mut seconds = Vec::from_iter(all_seconds);
    seconds.shuffle(&mut random);
    seconds.truncate(RESTORES);
    seconds.sort_unstable();
    let redis = launch_redis88()?.start()?;
    let mut oracle = redis.client()?;
    let mut replayed = 0;
    let mut equal = 0;

    for second in seconds {
        let dir = TempDir::new()?;
        fs::remove_dir(dir.path())?;
        let mut restore = restorer(bucket.path())?;
        let (said, is_restored) = run_any(
            restore.args(["--to", &second.to_string()]).arg(dir.path()),
            b"",
        )?;
        ensure!(is_restored == is_listed(&list, second)?, "{second}: {said}");
        if !is_restored {
            ensure!(said.contains("The nearest time"), "{said}");
            continue;
        }

        let server = start_in_dir(&launch, dir)?;
        let mut client = server.client()?;
        let restored = contents(&mut client)?;
        client.say("SELECT 2")?;
        let count = client.say("GET steps")?.text().parse().unwrap_or(0);
        // Only a step that was under way at the end of the second may be on either side. A snapshot is from within the second.
        let complete = second - u64::from(said.contains("this is a snapshot"));
        let least = steps.partition_point(|step| step.confirmed <= complete);
        let most = steps.partition_point(|step| step.sent <= second);
        ensure!(
            (least.max(replayed)..=most).contains(&count),
            "{count} steps, not {least} to {most}: {said}"
        );

        for step in &steps[replayed..count] {
            execute(&mut oracle, &step.commands)?;
        }
        replayed = count;
        ensure_same(&contents(&mut oracle)?, &restored).context(said)?;
        equal += 1;
    }

    println!("{equal} of {RESTORES} restores equal Redis, and the others are in listed gaps");
    ensure!(equal >= RESTORES / 2, "the history is mostly gaps");
    Ok(())
}
