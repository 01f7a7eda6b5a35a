//! What the engine tells an eviction policy: its parameters, its capacity, and each key that comes or goes.

use super::evict::{LIMIT, MemoryHost};
use super::evict_by_database::evict;
use super::*;
use dovetail_base::rng::Rng;
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory,
    PolicySettings, Touch, Victim,
};
use dovetail_seam::parameters::Parameter;
use dovetail_test_depth::by_depth;
use std::cell::RefCell;
use std::collections::BTreeSet;

const OK: &str = "+OK\r\n";
const SHARE: Parameter = Parameter::real("share", 0.5, 0.0..=1.0, "");

#[derive(Clone, Copy, Debug, PartialEq)]
enum Notice {
    Opened { share: f64 },
    Capacity(u64),
    Entered,
    Removed,
}

thread_local! {
    static NOTICES: RefCell<Vec<Notice>> = RefCell::default();
}

fn note(notice: Notice) {
    NOTICES.with_borrow_mut(|notices| notices.push(notice));
}

/// Keeps an exact set of keys. It never cleans that up, and panics if it has a key that is gone.
struct Exact(BTreeSet<Locator>);

impl Exact {
    fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
        let share = settings.parameters.get(SHARE);
        note(Notice::Opened { share });
        Box::new(Self(BTreeSet::new()))
    }

    fn assert_all_exist(&self, keys: &dyn Candidates) {
        let exists = |key: &Locator| keys.find(*key).is_some();
        assert!(self.0.iter().all(exists), "a key has left without notice");
    }
}

impl EvictionPolicy for Exact {
    fn enter(&mut self, resident: Candidate) -> u16 {
        note(Notice::Entered);
        self.0.insert(resident.key);
        0
    }

    fn admit(&mut self, new: Candidate, _: &mut dyn Candidates) -> bool {
        new.key.bits().is_multiple_of(2)
    }

    fn remove(&mut self, key: Locator) {
        note(Notice::Removed);
        self.0.remove(&key);
    }

    fn set_capacity(&mut self, bytes: u64) {
        note(Notice::Capacity(bytes));
    }

    fn pick(&mut self, keys: &mut dyn Candidates, _: &mut u32) -> Pick {
        self.assert_all_exist(keys);
        let first = self.0.pop_first();
        first.map_or(Pick::Nothing, |key| Pick::Victim(Victim { key, rank: 0 }))
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, _: &mut u32) {
        self.assert_all_exist(keys);
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            ghosts: self.0.len(),
            ..PolicyMemory::default()
        }
    }
}

/// The engine asks the first policy for victims in advance, and the others only when it needs one.
static POLICIES: [PolicyEntry; 3] = [
    PolicyEntry::new("ahead", Exact::open)
        .removes()
        .with_parameters(&[SHARE]),
    PolicyEntry::new("called", Exact::open)
        .removes()
        .touch(Touch::Call),
    PolicyEntry::new("choosy", Exact::open).removes().admits(),
];

/// An engine with a limit, in which only the databases that `by_db` names evict keys.
fn rig(by_db: &str) -> (Rig, usize, MemoryHost) {
    let scale = MemoryHost::default();
    let mut parts = parts_with(&[(b"maxmemory-policy-db", by_db.as_bytes())]);
    parts.host = Box::new(scale.clone());
    parts.policies = &POLICIES;
    let mut rig = Rig::with(parts);
    let conn = rig.connect();
    rig.limit(conn, LIMIT);
    (rig, conn, scale)
}

fn random_command(rng: &mut Rng) -> String {
    const COMMANDS: [&str; 24] = [
        "SET KEY v",
        "SET KEY v",
        "SET KEY v EX 1000",
        "SET KEY v EX 1000",
        "SET KEY v PX 20",
        "SADD KEY a",
        "HSETEX KEY PX 20 FIELDS 1 f v",
        "GET KEY",
        "PEXPIRE KEY 20",
        "EXPIRE KEY 1000",
        "EXPIRE KEY -1",
        "PERSIST KEY",
        "GETEX KEY PERSIST",
        "DEL KEY",
        "UNLINK KEY",
        "GETDEL KEY",
        "SPOP KEY",
        "RENAME KEY OTHER",
        "COPY KEY OTHER REPLACE",
        "SINTERSTORE KEY OTHER",
        "MOVE KEY 0",
        "MOVE KEY 1",
        "SELECT 0",
        "SELECT 1",
    ];
    match rng.below(300) {
        0 => "FLUSHDB".to_owned(),
        1..4 => "SWAPDB 0 1".to_owned(),
        _ => COMMANDS[usize::try_from(rng.below(COMMANDS.len() as u64)).unwrap()]
            .replace("KEY", &format!("k{}", rng.below(12)))
            .replace("OTHER", &format!("k{}", rng.below(12))),
    }
}

#[test]
fn a_policy_knows_exactly_the_keys_that_it_may_evict() {
    const PAIRS: [[&str; 2]; 4] = [
        ["allkeys-ahead", "allkeys-ahead"],
        ["volatile-ahead", "allkeys-called"],
        ["volatile-called", "noeviction"],
        ["allkeys-choosy", "volatile-choosy"],
    ];
    for (seed, names) in (0..by_depth(4, 12)).zip(PAIRS.into_iter().cycle()) {
        let (mut rig, conn, _scale) = rig(&format!("0 {} 1 {}", names[0], names[1]));
        let evictable = |rig: &Rig| -> usize {
            let dbs = rig.engine.server.keyspace.iter().zip(names);
            dbs.map(|(db, name)| match name.split_once('-') {
                Some(("allkeys", _)) => db.len(),
                Some(_) => db.with_ttl(),
                None => 0,
            })
            .sum()
        };

        let mut rng = Rng::new(seed);
        for round in 1..=300 {
            // The policy hears of the commands of one iteration together, so they must arrive in order.
            let commands: Vec<_> = (0..12).map(|_| random_command(&mut rng)).collect();
            let commands: Vec<_> = commands.iter().map(String::as_str).collect();
            rig.run(conn, &commands);
            rig.advance_ms(rng.below(15));
            evict(&mut rig, usize::from(rng.below(3) == 0));

            // The policy has no key that is gone. This shows that it misses none either.
            if round % 10 == 0 {
                evict(&mut rig, usize::MAX);
                assert_eq!(evictable(&rig), 0, "seed {seed}, round {round}");
                assert_eq!(rig.engine.server.keyspace.policy_memory().ghosts, 0);
            }
        }
        assert!(NOTICES.take().contains(&Notice::Removed));
    }
}

#[test]
fn a_key_that_is_created_again_leaves_before_it_enters_and_a_victim_is_not_removed() {
    let (mut rig, conn, _scale) = rig("0 allkeys-ahead");
    rig.run(conn, &["SET a 1", "SET b 1"]);
    rig.engine.server.keyspace.active_expire = false;
    NOTICES.take();

    rig.run(conn, &["DEL a", "SET a 2 PX 5"]);
    assert_eq!(NOTICES.take(), [Notice::Removed, Notice::Entered]);

    // This write reuses the record of the expired key.
    rig.advance_ms(10);
    rig.run(conn, &["SET a 3"]);
    assert_eq!(NOTICES.take(), [Notice::Removed, Notice::Entered]);

    evict(&mut rig, usize::MAX);
    assert_eq!(NOTICES.take(), []);
}

#[test]
fn the_capacity_precedes_the_first_key_and_follows_the_memory() {
    let (mut rig, conn, scale) = rig("0 allkeys-ahead");
    let value = "v".repeat(1000);
    rig.run_many(conn, (0..100).map(|n| format!("SET k{n} {value}")), OK);
    assert_eq!(
        NOTICES.take()[1..3],
        [Notice::Capacity(LIMIT), Notice::Entered]
    );

    // Memory is full, so the keys may take what they have.
    rig.set_excess(&scale, 0);
    rig.advance_ms(1000);
    let notices = NOTICES.take();
    assert!(
        matches!(notices[..], [Notice::Capacity(100_000..105_000)]),
        "{notices:?}"
    );

    scale.held.set(scale.held.get() - 1000);
    rig.advance_ms(1000);
    assert_eq!(NOTICES.take(), [], "the change is too small");

    rig.limit(conn, LIMIT + 100_000);
    let notices = NOTICES.take();
    assert!(
        matches!(notices[..], [Notice::Capacity(195_000..205_000)]),
        "{notices:?}"
    );
}

fn set_parameters(rig: &mut Rig, conn: usize, value: &str) -> String {
    rig.run(
        conn,
        &[&format!("CONFIG SET backend-parameters \"{value}\"")],
    )
}

#[test]
fn a_parameter_takes_effect_at_once_and_stays_with_its_policy() {
    let (mut rig, conn, _scale) = rig("0 allkeys-ahead 1 allkeys-called");
    let opened = || {
        let mut notices = NOTICES.take();
        notices.retain(|notice| matches!(notice, Notice::Opened { .. }));
        notices
    };
    opened();

    assert_eq!(set_parameters(&mut rig, conn, "share=0.25"), OK);
    assert_eq!(opened(), [Notice::Opened { share: 0.25 }]);
    let stored = rig.run(conn, &["CONFIG GET backend-parameters"]);
    assert!(stored.ends_with("\r\nahead.share=0.25\r\n"), "{stored}");

    assert_eq!(rig.run(conn, &["CONFIG SET maxmemory-policy-db \"\""]), OK);
    assert_eq!(
        rig.run(
            conn,
            &["CONFIG SET maxmemory-policy-db \"2 volatile-ahead\""]
        ),
        OK
    );
    assert_eq!(opened(), [Notice::Opened { share: 0.25 }]);

    assert_eq!(set_parameters(&mut rig, conn, ""), OK);
    assert_eq!(opened(), [Notice::Opened { share: 0.5 }]);
}

#[test]
fn a_parameter_that_cannot_take_effect_is_refused() {
    let (mut rig, conn, _scale) = rig("0 allkeys-called");
    assert_eq!(set_parameters(&mut rig, conn, "ahead.share=1"), OK);
    for (value, reason) in [
        (
            "ahead.share=2",
            "ahead: 'share' must be a number from 0 to 1",
        ),
        (
            "ahead.share=much",
            "ahead: 'share' must be a number from 0 to 1",
        ),
        (
            "ahead.share=nan",
            "ahead: 'share' must be a number from 0 to 1",
        ),
        (
            "ahead.kin=1",
            "ahead: unknown parameter 'kin': the backend has share",
        ),
        (
            "2q.kin=1",
            "'2q' is not among the backends with parameters: ahead",
        ),
        (
            "share=1",
            "no backend in use has parameters. For a backend that is not in use, write BACKEND.share=1",
        ),
    ] {
        let reply = set_parameters(&mut rig, conn, value);
        assert!(
            reply.starts_with("-ERR") && reply.contains(reason),
            "{reply}"
        );
    }
    let kept = rig.run(conn, &["CONFIG GET backend-parameters"]);
    assert!(kept.ends_with("\r\nahead.share=1\r\n"), "{kept}");
}
