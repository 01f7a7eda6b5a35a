//! A lock with a TTL (SET NX PX): how often its release deletes the lock of another client.
//!
//! Each holder works for a random time, checks its lock with GET, pauses, and releases the lock. Both kinds of release
//! reply with the token that they have deleted, so all counts come from the server's replies.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use dovetail_testkit::Value;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use crate::benchmarks::common::{CORES, SECONDS};
use crate::load::Client;
use crate::parameters::{Parameter, Role};
use crate::record::Row;
use crate::round::{Benchmark, Trial};
use crate::server::Server;

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "lock",
    title: "Releasing a lock that may have expired",
    text: "Two clients compete for each lock with SET NX PX, and sometimes work for longer than its TTL. The holder \
        checks its token with GET and pauses. Then it deletes the lock if the token was its own (get-del), or runs a \
        script that compares and deletes in one step (script).",
    params: &[
        Parameter::text("release", "all", "how a client releases its lock")
            .one_of(|| vec![GET_DEL, SCRIPT])
            .with_role(Role::List),
        Parameter::text(
            "pause",
            "0,1,2,4",
            "milliseconds between the GET and the release",
        )
        .within(0.0, 6e4),
        Parameter::integer("ttl", "10", "TTL of a lock in milliseconds"),
        Parameter::text(
            "work",
            "12",
            "a holder works for a random time of up to this many milliseconds",
        )
        .within(0.0, 6e4),
        Parameter::integer("locks", "8", "number of locks").within(1.0, 500.0),
        SECONDS,
        CORES,
    ],
    has_servers: true,
    rounds: 5,
    measure: |round| {
        round.split_systems_by("release");
        round.measure_on_new_servers(measure)
    },
};

pub(crate) const GET_DEL: &str = "get-del";
pub(crate) const SCRIPT: &str = "script";

pub(crate) const WRONG: &str = "deleted another client's lock, % of acquisitions";
pub(crate) const WRONG_COUNT: &str = "wrong deletes";
pub(crate) const TWO_HOLDERS: &str = "two holders %";
pub(crate) const ACQUISITIONS: &str = "acquisitions";

/// The usual compare-and-delete script, with GETDEL for DEL.
const COMPARE_AND_DELETE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('getdel', KEYS[1]) end";

const CLIENTS_PER_LOCK: usize = 2;
/// The pause of a client before its next attempt to take the lock.
const RETRY: Duration = Duration::from_millis(1);

/// The parameters of the clients' workload.
#[derive(Clone, Copy, Debug)]
struct Plan {
    uses_script: bool,
    ttl_ms: u32,
    work: Duration,
    pause: Duration,
    end: Instant,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    acquisitions: u32,
    /// At the end of its work, the holder found the token of another client in the lock.
    two_holders: u32,
    /// The release deleted the token of another client.
    wrong_deletes: u32,
}

impl Counts {
    /// Counts an acquisition with `token`, from the replies to its GET and to its release.
    fn count(&mut self, token: &str, found: &Value, deleted: &Value) {
        let is_other = |reply: &Value| {
            reply
                .bytes()
                .is_some_and(|holder| holder != token.as_bytes())
        };
        self.acquisitions += 1;
        self.two_holders += u32::from(is_other(found));
        self.wrong_deletes += u32::from(is_other(deleted));
    }
}

/// Lets clients compete for the locks, and reports how often one deletes the lock of another.
fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let clients = (0..CLIENTS_PER_LOCK * scenario.usize_of("locks")).map(|_| server.client());
    let clients = clients.collect::<Result<Vec<_>>>()?;
    let plan = Plan {
        uses_script: trial.system.variant == SCRIPT,
        ttl_ms: scenario.u32_of("ttl"),
        work: scenario.duration_of("work") / 1000,
        pause: scenario.duration_of("pause") / 1000,
        end: Instant::now() + scenario.duration_of("seconds"),
    };

    let mut seeds = SmallRng::seed_from_u64(trial.seed);
    let start = |(number, client)| {
        let rng = SmallRng::from_rng(&mut seeds);
        thread::spawn(move || compete(plan, number, client, rng))
    };
    let threads: Vec<_> = clients.into_iter().enumerate().map(start).collect();
    let mut all = Vec::new();
    for thread in threads {
        let ended = thread.join();
        all.push(ended.map_err(|_| anyhow!("a client has panicked"))??);
    }

    let sum = |count: fn(&Counts) -> u32| f64::from(all.iter().map(count).sum::<u32>());
    let acquisitions = sum(|counts| counts.acquisitions);
    ensure!(acquisitions > 0.0, "no client has got a lock");
    let wrong_deletes = sum(|counts| counts.wrong_deletes);
    row.lower_is_better(WRONG, 100.0 * wrong_deletes / acquisitions);
    row.total(WRONG_COUNT, wrong_deletes);
    row.total(ACQUISITIONS, acquisitions);
    row.detail(
        TWO_HOLDERS,
        100.0 * sum(|counts| counts.two_holders) / acquisitions,
    );
    Ok(())
}

/// Takes and releases a lock again and again, as the client with this number.
fn compete(plan: Plan, number: usize, mut client: Client, mut rng: SmallRng) -> Result<Counts> {
    let key = format!("lock:{}", number / CLIENTS_PER_LOCK);
    let ttl = plan.ttl_ms.to_string();
    let mut counts = Counts::default();

    // Each client tries at least once, however late its thread begins.
    let mut is_first = true;
    while std::mem::take(&mut is_first) || Instant::now() < plan.end {
        let token = format!("{number}:{}", counts.acquisitions);
        let taken = client.call(&["SET", &key, &token, "NX", "PX", &ttl])?;
        if !taken.is_null() {
            thread::sleep(plan.work.mul_f64(rng.random()));
            // The script needs no GET. It is sent anyway, so that the variants differ only in their last command.
            let found = client.call(&["GET", &key])?;
            thread::sleep(plan.pause);
            let deleted = if plan.uses_script {
                client.call(&["EVAL", COMPARE_AND_DELETE, "1", &key, &token])?
            } else if found.bytes() == Some(token.as_bytes()) {
                client.call(&["GETDEL", &key])?
            } else {
                Value::NullBulk
            };
            counts.count(&token, &found, &deleted);
        }
        thread::sleep(RETRY);
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_token_of_another_client_counts_as_a_fault() {
        let (own, other, none) = (Value::bulk("1:0"), Value::bulk("2:0"), Value::NullBulk);
        let mut counts = Counts::default();
        for (found, deleted) in [
            (&own, &own),
            (&own, &none),
            (&none, &none),
            (&own, &other),
            (&other, &none),
        ] {
            counts.count("1:0", found, deleted);
        }
        let expected = Counts {
            acquisitions: 5,
            two_holders: 1,
            wrong_deletes: 1,
        };
        assert_eq!(counts, expected);
    }
}
