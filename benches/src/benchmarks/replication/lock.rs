//! A lock with a TTL (SET NX PX): how often its release deletes the lock of another client.
//!
//! Each holder works for a random time, checks its lock with GET, pauses, and releases the lock. Both kinds of release
//! reply with the token that they have deleted, so all counts come from the server's replies.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use dovetail_testkit::Value;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::benchmarks::common::{CORES, SECONDS};
use crate::load::Client;
use crate::parameters::choice;
use crate::parameters::{Millis, Parameter, parameters};
use crate::record::row::Span;
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Trial};
use crate::server::Server;

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "lock",
    title: "Releasing a lock that may have expired",
    text: "Two clients compete for each lock with SET NX PX, and sometimes work for longer than its TTL. The holder \
        checks its token with GET and pauses. Then it deletes the lock if the token was its own (get-del), or runs a \
        script that compares and deletes in one step (script).",
    examples: ["", "pause=0,1,2,4 ttl=10 work=12"],
    params: parameters![RELEASE, PAUSE, TTL, WORK, LOCKS, SECONDS, CORES,],
    rounds: 5,
    measure: |round| {
        round.split_systems_by(RELEASE.name)?;
        round.measure_on_new_servers(measure)
    },
    ..Benchmark::DEFAULT
};

const RELEASE: Parameter<Release> =
    Parameter::list("release", "all", "how a client releases its lock");
pub(crate) const PAUSE: Parameter<Millis> = Parameter::new(
    "pause",
    "0,1,2,4",
    "milliseconds between the GET and the release",
)
.within(0.0, 6e4);
pub(crate) const TTL: Parameter<u32> = Parameter::new("ttl", "10", "TTL of a lock in milliseconds");
const WORK: Parameter<Millis> = Parameter::new(
    "work",
    "12",
    "a holder works for a random time of up to this many milliseconds",
)
.within(0.0, 6e4);
const LOCKS: Parameter<usize> = Parameter::new("locks", "8", "number of locks").within(1.0, 500.0);

choice! {
    pub(crate) enum Release {
        GetThenDelete = "get-del",
        Script = "script",
    }
}

pub(crate) const WRONG: Metric =
    Metric::lower_is_better("deleted another client's lock", Unit::Percent)
        .labeled("deleted another client's lock, % of acquisitions");
pub(crate) const WRONG_COUNT: Metric = Metric::total("wrong deletes", Unit::Number);
pub(crate) const TWO_HOLDERS: Metric = Metric::detail("two holders", Unit::Percent);
pub(crate) const ACQUISITIONS: Metric = Metric::total("acquisitions", Unit::Number);

/// The texts of the spans in a row's episodes, each of which is one race between two clients.
pub(crate) const FIRST_WORKS: &str = "the first holder works";
pub(crate) const FIRST_PAUSES: &str = "the first holder pauses before its release";
pub(crate) const SECOND_WORKS: &str = "the second holder works";
pub(crate) const WRONG_DELETE: &str = "the release deletes the second holder's lock";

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

/// One acquisition of a lock, with the times at which its client got each reply.
#[derive(Clone, Copy, Debug)]
struct Holding {
    taken: Instant,
    checked: Instant,
    released: Instant,
    /// The GET found the holder's own token.
    was_still_own: bool,
    /// The release deleted the token of another client.
    deleted_other: bool,
}

fn is_race(plan: Plan, first: &Holding, second: &Holding) -> bool {
    let ttl = Duration::from_millis(plan.ttl_ms.into());
    first.was_still_own
        && (first.deleted_other || plan.uses_script)
        && (first.checked..first.released).contains(&second.taken)
        && (first.released..second.taken + ttl).contains(&second.checked)
}

/// How far the first holder's release is from both ends of the second holder's work.
fn margin_of_race(first: &Holding, second: &Holding) -> Duration {
    (first.released - second.taken).min(second.checked - first.released)
}

/// Finds a race among the holdings of one lock: the lock expires between the first holder's GET and its release, and a
/// second holder is at work when that release arrives. Of several, it returns the one that is easiest to see.
fn find_race(plan: Plan, holdings: &[Holding]) -> Option<Vec<Span>> {
    let pairs = holdings.windows(2).map(|pair| (pair[0], pair[1]));
    let races = pairs.filter(|(first, second)| is_race(plan, first, second));
    let (first, second) = races.max_by_key(|(first, second)| margin_of_race(first, second))?;

    let millis = |time: Instant| 1e3 * (time - first.taken).as_secs_f64();
    let span = |lane: &str, text: &str, from, to| Span {
        lane: lane.to_owned(),
        text: text.to_owned(),
        from: millis(from),
        to: millis(to),
    };
    let mut spans = vec![
        span("A", FIRST_WORKS, first.taken, first.checked),
        span("A", FIRST_PAUSES, first.checked, first.released),
        span("B", SECOND_WORKS, second.taken, second.checked),
    ];
    if first.deleted_other {
        spans.push(span("A", WRONG_DELETE, first.released, first.released));
    }
    Some(spans)
}

/// Lets clients compete for the locks, and reports how often one deletes the lock of another.
fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let clients = (0..CLIENTS_PER_LOCK * scenario.get(LOCKS)).map(|_| server.client());
    let clients = clients.collect::<Result<Vec<_>>>()?;
    let plan = Plan {
        uses_script: trial.system.settings.get(RELEASE) == Release::Script,
        ttl_ms: scenario.get(TTL),
        work: scenario.get(WORK),
        pause: scenario.get(PAUSE),
        end: Instant::now() + scenario.get(SECONDS),
    };

    let mut seeds = SmallRng::seed_from_u64(trial.seed);
    let start = |(number, client)| {
        let rng = SmallRng::from_rng(&mut seeds);
        thread::spawn(move || compete(plan, number, client, rng))
    };
    let threads: Vec<_> = clients.into_iter().enumerate().map(start).collect();
    let mut all = Vec::new();
    let mut locks = vec![Vec::new(); scenario.get(LOCKS)];
    for (number, thread) in threads.into_iter().enumerate() {
        let ended = thread.join();
        let (counts, holdings) = ended.map_err(|_| anyhow!("a client has panicked"))??;
        all.push(counts);
        locks[number / CLIENTS_PER_LOCK].extend(holdings);
    }

    for holdings in &mut locks {
        holdings.sort_by_key(|holding: &Holding| holding.taken);
    }
    let race = locks.iter().find_map(|holdings| find_race(plan, holdings));
    row.episodes.extend(race);

    let sum = |count: fn(&Counts) -> u32| f64::from(all.iter().map(count).sum::<u32>());
    let acquisitions = sum(|counts| counts.acquisitions);
    ensure!(acquisitions > 0.0, "no client has got a lock");
    let wrong_deletes = sum(|counts| counts.wrong_deletes);
    row.put(WRONG, 100.0 * wrong_deletes / acquisitions);
    row.put(WRONG_COUNT, wrong_deletes);
    row.put(ACQUISITIONS, acquisitions);
    row.put(
        TWO_HOLDERS,
        100.0 * sum(|counts| counts.two_holders) / acquisitions,
    );
    Ok(())
}

/// Takes and releases a lock again and again, as the client with this number.
fn compete(
    plan: Plan,
    number: usize,
    mut client: Client,
    mut rng: SmallRng,
) -> Result<(Counts, Vec<Holding>)> {
    let key = format!("lock:{}", number / CLIENTS_PER_LOCK);
    let ttl = plan.ttl_ms.to_string();
    let mut counts = Counts::default();
    let mut holdings = Vec::new();

    // Each client tries at least once, however late its thread begins.
    let mut is_first = true;
    while std::mem::take(&mut is_first) || Instant::now() < plan.end {
        let token = format!("{number}:{}", counts.acquisitions);
        let reply = client.call(&["SET", &key, &token, "NX", "PX", &ttl])?;
        if !reply.is_null() {
            let taken = Instant::now();
            thread::sleep(plan.work.mul_f64(rng.random()));
            // The script needs no GET. It is sent anyway, so that the variants differ only in their last command.
            let found = client.call(&["GET", &key])?;
            let checked = Instant::now();
            let was_still_own = found.bytes() == Some(token.as_bytes());

            thread::sleep(plan.pause);
            let deleted = if plan.uses_script {
                client.call(&["EVAL", COMPARE_AND_DELETE, "1", &key, &token])?
            } else if was_still_own {
                client.call(&["GETDEL", &key])?
            } else {
                Value::NullBulk
            };

            counts.count(&token, &found, &deleted);
            holdings.push(Holding {
                taken,
                checked,
                released: Instant::now(),
                was_still_own,
                deleted_other: deleted
                    .bytes()
                    .is_some_and(|holder| holder != token.as_bytes()),
            });
        }
        thread::sleep(RETRY);
    }
    Ok((counts, holdings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn race_needs_a_second_holder_between_the_check_and_the_release() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let holding = |taken, checked| Holding {
            taken: at(taken),
            checked: at(checked),
            released: at(checked + 4),
            was_still_own: true,
            deleted_other: false,
        };
        let plan = Plan {
            uses_script: true,
            ttl_ms: 10,
            work: Duration::ZERO,
            pause: Duration::ZERO,
            end: start,
        };
        assert_eq!(find_race(plan, &[holding(0, 5), holding(11, 19)]), None);
        let race = find_race(plan, &[holding(0, 9), holding(11, 19)]).unwrap();
        let texts = Vec::from_iter(race.iter().map(|span| span.text.as_str()));
        assert_eq!(texts, [FIRST_WORKS, FIRST_PAUSES, SECOND_WORKS]);
    }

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
