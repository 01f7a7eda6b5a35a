//! The checker accepts what a single server does, and refuses and explains each kind of anomaly.

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::model::{self, Keys};
use crate::{Generator, Operation, Reply, Step, Workload};

const TIMEOUT: Duration = Duration::from_secs(120);

fn text(text: &str) -> Outcome {
    Outcome::Ok(vec![Reply::Text(text.to_owned())])
}

fn integer(number: i64) -> Outcome {
    Outcome::Ok(vec![Reply::Integer(number)])
}

fn nil() -> Outcome {
    Outcome::Ok(vec![Reply::Nil])
}

fn set(value: &str) -> Action {
    Action::Set(value.to_owned())
}

/// A history in which each operation ends before the next one begins.
fn sequence(operations: impl IntoIterator<Item = (Action, Outcome)>) -> History {
    let mut history = History::default();
    for (action, outcome) in operations {
        let id = history.invoke(0, 0, Operation::single(0, 0, action), 0);
        history.complete(id, outcome, 0);
    }
    history
}

/// The only anomaly and its operations, with the culprit at the end.
fn explanation(history: &History) -> String {
    let Verdict::Refused(violations) = history.check(TIMEOUT) else {
        panic!("not refused");
    };
    let [violation] = violations.as_slice() else {
        panic!("{violations:?}");
    };
    let records = violation.context.iter().chain([&violation.culprit]);
    let lines = records.map(|record| format!(" | {} -> {}", record.operation, record.outcome));
    violation.anomaly.to_string() + &lines.collect::<String>()
}

#[test]
fn stale_read_is_refused_and_reduced_to_three_operations() {
    let history = sequence([
        (set("a;"), text("OK")),
        (set("b;"), text("OK")),
        (Action::Get, text("b;")),
        (set("c;"), text("OK")),
        (set("d;"), text("OK")),
        (Action::Get, text("b;")),
        (Action::Get, text("d;")),
    ]);
    let expected = "stale read | SET x b; -> OK | SET x d; -> OK | GET x -> b;";
    assert_eq!(explanation(&history), expected);
}

#[test]
fn lost_increment_is_refused() {
    let history = sequence([(Action::Incr, integer(1)), (Action::Incr, integer(1))]);
    assert_eq!(
        explanation(&history),
        "lost write | INCR x -> 1 | INCR x -> 1"
    );
}

#[test]
fn second_holder_of_a_lock_is_refused() {
    let history = sequence([
        (Action::Acquire("a;".into()), text("OK")),
        (Action::Release("a;".into()), integer(1)),
        (Action::Acquire("b;".into()), text("OK")),
        (Action::Release("a;".into()), integer(0)),
        (Action::Acquire("c;".into()), text("OK")),
    ]);
    let expected = "two holders of a lock | SET x b; NX -> OK | SET x c; NX -> OK";
    assert_eq!(explanation(&history), expected);
}

#[test]
fn unknown_write_may_run_late_or_never_but_is_not_undone() {
    let mut operations = vec![
        (set("a;"), Outcome::Unknown),
        (set("b;"), Outcome::Unknown),
        (Action::Get, nil()),
        (Action::Get, text("a;")),
    ];
    assert_eq!(
        sequence(operations.clone()).check(TIMEOUT),
        Verdict::Linearizable
    );
    operations.push((Action::Get, nil()));
    let expected = "dirty read | SET x a; -> unknown | GET x -> a; | GET x -> nil";
    assert_eq!(explanation(&sequence(operations)), expected);
}

#[test]
fn unknown_write_that_no_reply_shows_may_have_run() {
    let history = sequence([
        (Action::Acquire("a;".into()), Outcome::Unknown),
        (Action::Acquire("b;".into()), nil()),
    ]);
    assert_eq!(history.check(TIMEOUT), Verdict::Linearizable);
}

#[test]
fn refused_write_must_not_be_seen() {
    let history = sequence([(set("a;"), Outcome::NotRun), (Action::Get, text("a;"))]);
    assert!(matches!(history.check(TIMEOUT), Verdict::Refused(_)));
}

#[test]
fn key_with_a_ttl_may_expire_but_never_comes_back() {
    let mut operations = vec![
        (Action::SetExpiring("a;".into(), 5), text("OK")),
        (Action::Get, text("a;")),
        (Action::Get, nil()),
    ];
    assert_eq!(
        sequence(operations.clone()).check(TIMEOUT),
        Verdict::Linearizable
    );
    operations.extend([(Action::Get, text("a;")), (Action::Get, nil())]);
    let expected = "stale read | SET x a; PX 5 -> OK | GET x -> nil | GET x -> a;";
    assert_eq!(explanation(&sequence(operations)), expected);
}

#[test]
fn half_of_a_transaction_is_refused() {
    let mut history = History::default();
    let steps = [(0, set("a;")), (1, set("b;"))].map(|(key, action)| Step { key, action });
    let steps = steps.to_vec();
    history.invoke(0, 0, Operation { group: 0, steps }, 0);
    let read = history.invoke(1, 0, Operation::read_all(0), 1);
    history.complete(
        read,
        Outcome::Ok(vec![Reply::Text("a;".into()), Reply::Nil]),
        2,
    );
    assert!(matches!(history.check(TIMEOUT), Verdict::Refused(_)));
}

#[test]
fn timeout_is_not_a_pass() {
    let appends = (0..30).map(|n| (Action::Append(format!("{n};")), Outcome::Unknown));
    let history = sequence(appends.chain([(Action::Get, text("other;"))]));
    assert_eq!(
        history.check(Duration::from_millis(1)),
        Verdict::Undecided(vec![0])
    );
}

/// Eight concurrent clients of the model. It loses a tenth of the requests and replies, and forgets writes if it `is_faulty`.
fn generated(seed: u64, workloads: &[Workload], is_faulty: bool) -> History {
    let mut random = SmallRng::seed_from_u64(seed);
    let (mut generator, mut history) = (Generator::new(seed, workloads), History::default());
    let mut server = BTreeMap::<u32, Keys>::new();
    let mut pending = BTreeMap::<u32, (usize, Option<Outcome>)>::new();
    for now in 0..3000 {
        let client = random.random_range(0..8);
        let Some((id, outcome)) = pending.remove(&client) else {
            let id = history.invoke(client, 0, generator.next(client), now);
            pending.insert(client, (id, None));
            continue;
        };
        let operation = history.records()[id].operation.clone();
        let is_lost = random.random_bool(0.05);
        if let Some(outcome) = outcome.or(is_lost.then_some(Outcome::Unknown)) {
            let outcome = if is_lost { Outcome::Unknown } else { outcome };
            generator.observe(client, &operation, &outcome);
            history.complete(id, outcome, now);
        } else {
            let keys = server.entry(operation.group).or_default();
            let before = keys.clone();
            pending.insert(
                client,
                (id, Some(Outcome::Ok(model::run(keys, &operation.steps)))),
            );
            if is_faulty && random.random_bool(0.2) {
                *keys = before;
            }
        }
    }
    history
}

#[test]
fn generated_histories_of_a_single_server_are_accepted() {
    for seed in 0..10 {
        let verdict = generated(seed, &Workload::ALL, false).check(TIMEOUT);
        assert_eq!(verdict, Verdict::Linearizable, "seed {seed}");
    }
}

#[test]
fn each_workload_finds_a_server_that_forgets_writes() {
    for workload in Workload::ALL {
        let verdict = generated(1, &[workload; 3], true).check(TIMEOUT);
        assert!(
            matches!(verdict, Verdict::Refused(_)),
            "{workload:?}: {verdict}"
        );
    }
}
