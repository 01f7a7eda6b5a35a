//! Whole hash slots move between servers while clients write to them.

use super::sentinel_failover::split;
use super::slot_servers::{SlotServers, ask, owned_slots};
use super::{ensure_nothing_lost, run, run_more};
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const SECOND: Micros = Micros::from_secs(1);
const PACE: Micros = Micros::from_millis(20);
/// A killed server has all writes that it has acknowledged.
pub(super) const SAFE: [&str; 2] = ["appendonly yes", "appendfsync always"];
/// Keys that no client writes.
pub(super) const KEYS: usize = 100;

pub(super) fn draw(cluster: &mut Cluster, below: usize) -> usize {
    let number = cluster.rng().below(u64::try_from(below).expect("small"));
    usize::try_from(number).expect("small")
}

/// Writes keys of several types, each to the node that has its slot.
pub(super) fn fill(cluster: &mut Cluster, nodes: &[NodeId]) {
    let commands = (0..KEYS).map(|number| {
        let words = match number % 5 {
            0 => "SET k{} value EX 100000",
            1 => "RPUSH k{} a b c",
            2 => "ZADD k{} 1.5 a 2 b",
            3 => "XADD k{} 7-1 field value",
            _ => "HSET k{} a 1 b 2",
        };
        let words = words.replace("{}", &number.to_string());
        words.split(' ').map(str::to_owned).collect::<Vec<_>>()
    });
    let commands: Vec<_> = commands.collect();
    for node in nodes {
        cluster.ask_all(*node, &commands);
    }
}

/// The number of these keys that exist on each node.
pub(super) fn count(cluster: &mut Cluster, nodes: &[NodeId]) -> usize {
    let mut found = 0;
    for node in nodes {
        let keys = cluster.ask(*node, &["KEYS", "k*"]);
        found += keys
            .and_then(|keys| keys.items())
            .map_or(0, |keys| keys.len());
    }
    found
}

/// Asks a node to give all its slots but the first to another, so that it stays a primary. Returns whether it has accepted.
pub(super) fn begin(cluster: &mut Cluster, group: &SlotServers, from: usize, to: usize) -> bool {
    let nodes = ask(cluster, group.nodes[from], "NODES");
    let own = nodes.lines().find(|line| line.contains("myself,master"));
    let ranges = own.into_iter().flat_map(|line| line.split(' ').skip(8));
    let ranges = ranges.filter(|range| !range.starts_with('['));
    let mut slots = String::new();
    for range in ranges {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first: u16 = first.parse().expect("a slot");
        match (slots.is_empty(), first.to_string() == last) {
            // This one stays.
            (true, true) => slots.push(' '),
            (true, false) => slots.push_str(&format!(" {} {last}", first + 1)),
            _ => slots.push_str(&format!(" {first} {last}")),
        }
    }
    let target = ask(cluster, group.nodes[to], "MYID");
    let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slots} NODE {target}");
    let words: Vec<&str> = request.split_whitespace().collect();
    let answer = cluster.ask(group.nodes[from], &words);
    cluster.log_event(&format!("{request} from n{from} to n{to}: {answer:?}"));
    answer == Some(Value::ok())
}

/// The states of all jobs of a node, the latest first.
pub(crate) fn states(cluster: &mut Cluster, node: NodeId) -> Vec<String> {
    let jobs = cluster.ask(node, &["CLUSTER", "GETSLOTMIGRATIONS"]);
    let jobs = jobs.and_then(|jobs| jobs.items()).unwrap_or_default();
    let states = jobs.into_iter().filter_map(|job| {
        let fields: Vec<String> = job.items()?.iter().map(Value::text).collect();
        let mut fields = fields.chunks(2);
        Some(fields.find(|field| field[0] == "state")?[1].clone())
    });
    states.collect()
}

/// The state of the latest job of a node.
pub(super) fn state(cluster: &mut Cluster, node: NodeId) -> String {
    let mut states = states(cluster, node).into_iter();
    states.next().unwrap_or_default()
}

/// Lets the cluster live with a fault, ends it, and gives the nodes some time.
pub(super) fn outlive_fault(cluster: &mut Cluster) {
    let span = Micros(cluster.rng().below(8 * SECOND.0));
    cluster.run_for(span);
    cluster.repair_all();
    let span = Micros(cluster.rng().below(4 * SECOND.0));
    cluster.run_for(span);
}

/// Whether a job with this state has ended.
pub(crate) fn is_over(state: &str) -> bool {
    ["success", "failed", "cancelled"].contains(&state)
}

fn await_end(cluster: &mut Cluster, node: NodeId) -> String {
    let mut last = String::new();
    cluster.run_until(Micros::from_secs(30), PACE, &mut |cluster| {
        last = state(cluster, node);
        is_over(&last)
    });
    last
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn slots_move_with_all_keys_while_clients_write() {
    run(2, &|cluster| {
        let mut group = SlotServers::new(cluster, 3, 0, &[]);
        fill(cluster, &group.nodes);
        group.add_writers(cluster, 6);
        cluster.run_for(SECOND);
        for (from, to) in [(0, 1), (1, 2)] {
            assert!(begin(cluster, &group, from, to));
            let ended = await_end(cluster, group.nodes[from]);
            assert_eq!(ended, "success");
            cluster.run_for(SECOND);
            assert_eq!(count(cluster, &group.nodes), KEYS);
        }
        ensure_nothing_lost(&group.settle(cluster)?)
    });
}

/// Commands that add elements to a collection and count them.
const COLLECTIONS: [(&str, &str); 4] = [
    ("HSET", "HLEN"),
    ("SADD", "SCARD"),
    ("RPUSH", "LLEN"),
    ("ZADD", "ZCARD"),
];

/// Adds 2,000 long numbers to a collection of each type. The key has the name of the command.
fn add_numbers(cluster: &mut Cluster, node: NodeId) {
    for (add, _) in COLLECTIONS {
        for first in (0..2000).step_by(200) {
            let numbers = (first..first + 200).map(|number| format!("{number:0200}"));
            let words = [add.to_owned(), format!("{{a}}{add}")];
            let words: Vec<String> = words.into_iter().chain(numbers).collect();
            let answer = cluster.ask(node, &words);
            assert!(matches!(answer, Some(Value::Integer(_))), "{answer:?}");
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn large_collections_move_in_parts_while_clients_change_them() {
    run(2, &|cluster| {
        let mut group = SlotServers::new(cluster, 3, 0, &[]);
        // The last node has the slot of the tag.
        let source = group.nodes[2];
        let target = group.nodes[0];
        add_numbers(cluster, source);
        group.add_writers(cluster, 3);
        let counts = COLLECTIONS.map(|(add, count)| [count.to_owned(), format!("{{a}}{add}")]);
        let before = cluster.ask_all(source, &counts);
        assert!(begin(cluster, &group, 2, 0));
        let field = format!("{:0200}", 0);
        let mut written = 0;
        while state(cluster, source) != "success" {
            written += 1;
            let number = written.to_string();
            let change = ["HSET", "{a}HSET", &field, &number];
            if cluster.ask(source, &change) != Some(Value::Integer(0)) {
                written -= 1;
                break;
            }
        }
        assert_eq!(await_end(cluster, source), "success");
        cluster.run_for(SECOND);
        assert_eq!(cluster.ask_all(target, &counts), before);
        let found = cluster.ask(target, &["HGET", "{a}HSET", &field]);
        assert_eq!(found.map(|it| it.text()), Some(written.to_string()));
        ensure_nothing_lost(&group.settle(cluster)?)
    });
}

/// What describes the string and the stream of [`add_string_and_stream`].
const QUESTIONS: [&str; 8] = [
    "STRLEN {a}text",
    "DIGEST {a}text",
    "OBJECT ENCODING {a}text",
    "PEXPIRETIME {a}text",
    "XRANGE {a}stream - +",
    "XPENDING {a}stream readers",
    "XINFO GROUPS {a}stream",
    "XLEN {a}stream",
];

fn words_of(command: &str) -> Vec<String> {
    command.split(' ').map(str::to_owned).collect()
}

/// Adds a string of 600 KB, and a stream of which consumers have read some entries. Some of these are deleted.
fn add_string_and_stream(cluster: &mut Cluster, node: NodeId) {
    let number = |number: usize| format!("{number:0100}");
    for first in (0..6000).step_by(2000) {
        let text: String = (first..first + 2000).map(number).collect();
        cluster.ask(node, &["APPEND", "{a}text", &text]);
    }
    cluster.ask(node, &["EXPIRE", "{a}text", "100000"]);
    for first in (0..2000).step_by(200) {
        let add = |entry| {
            words_of(&format!(
                "XADD {{a}}stream 7-{entry} field {}",
                number(entry)
            ))
        };
        let entries: Vec<_> = (first + 1..=first + 200).map(add).collect();
        cluster.ask_all(node, &entries);
    }
    let reads = [
        "XGROUP CREATE {a}stream idle 7-5",
        "XGROUP CREATE {a}stream readers 0",
        "XREADGROUP GROUP readers one COUNT 500 STREAMS {a}stream >",
        "XREADGROUP GROUP readers two COUNT 300 STREAMS {a}stream >",
        "XDEL {a}stream 7-1 7-2 7-90 7-91 7-600",
        "XACK {a}stream readers 7-3 7-91",
    ];
    let answers = cluster.ask_all(node, &reads.map(words_of));
    assert_eq!(answers.map(|it| it[5].clone()), Some(Value::Integer(2)));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn long_strings_and_streams_move_in_parts() {
    run(2, &|cluster| {
        let mut group = SlotServers::new(cluster, 3, 0, &[]);
        let source = group.nodes[2];
        let target = group.nodes[0];
        add_string_and_stream(cluster, source);
        group.add_writers(cluster, 3);
        let questions = QUESTIONS.map(words_of);
        let before = cluster.ask_all(source, &questions);
        assert!(begin(cluster, &group, 2, 0));
        assert_eq!(await_end(cluster, source), "success");
        cluster.run_for(SECOND);
        assert!(before.is_some());
        assert_eq!(cluster.ask_all(target, &questions), before);
        ensure_nothing_lost(&group.settle(cluster)?)
    });
}

#[test]
fn large_collections_that_have_expired_do_not_come_back_by_a_move() {
    run(1, &|cluster| {
        let group = SlotServers::new(cluster, 3, 0, &[]);
        let source = group.nodes[2];
        let target = group.nodes[0];
        // So expired keys stay, as while other slots arrive.
        cluster.ask(source, &["CONFIG", "SET", "import-mode", "yes"]);
        add_numbers(cluster, source);
        for (add, _) in COLLECTIONS {
            let answer = cluster.ask(source, &["PEXPIRE", &format!("{{a}}{add}"), "10"]);
            assert_eq!(answer, Some(Value::Integer(1)));
        }
        cluster.run_for(SECOND);
        assert!(begin(cluster, &group, 2, 0));
        assert_eq!(await_end(cluster, source), "success");
        let counts = COLLECTIONS.map(|(add, count)| [count.to_owned(), format!("{{a}}{add}")]);
        let nothing = vec![Value::Integer(0); COLLECTIONS.len()];
        assert_eq!(cluster.ask_all(target, &counts), Some(nothing));
        Ok(())
    });
}

#[test]
fn a_cancelled_move_leaves_nothing_behind() {
    run(2, &|cluster| {
        let mut group = SlotServers::new(cluster, 3, 0, &[]);
        fill(cluster, &group.nodes);
        group.add_writers(cluster, 3);
        let before = owned_slots(&ask(cluster, group.nodes[0], "NODES"));
        assert!(begin(cluster, &group, 0, 1));
        let span = Micros(cluster.rng().below(3_000));
        cluster.run_for(span);
        let source = group.nodes[0];
        let answer = cluster.ask(source, &["CLUSTER", "CANCELSLOTMIGRATIONS"]);
        let ended = await_end(cluster, source);
        cluster.run_for(SECOND);
        let after = owned_slots(&ask(cluster, group.nodes[0], "NODES"));
        match answer {
            Some(Value::Error(_)) => assert_eq!(ended, "success", "it was over"),
            _ => assert_eq!((ended.as_str(), after), ("cancelled", before)),
        }
        assert_eq!(count(cluster, &group.nodes), KEYS);
        ensure_nothing_lost(&group.settle(cluster)?)
    });
}

#[test]
fn no_acknowledged_write_is_lost_whatever_fails_during_a_move() {
    run_more(3, 960, &|cluster| {
        let mut group = SlotServers::new(cluster, 3, 0, &SAFE);
        fill(cluster, &group.nodes);
        group.add_writers(cluster, 5);
        for _ in 0..by_depth(1, 4) {
            let from = draw(cluster, 3);
            let to = draw(cluster, 3);
            begin(cluster, &group, from, to);
            let span = Micros(cluster.rng().below(20_000));
            cluster.run_for(span);
            let victim = group.nodes[[from, to][draw(cluster, 2)]];
            match draw(cluster, 6) {
                0 => cluster.kill(victim, CrashKind::Process),
                1 => cluster.kill(victim, CrashKind::Power),
                2 => cluster.freeze(victim),
                3 => cluster.reset_connections(group.nodes[from], group.nodes[to]),
                4 => split(cluster),
                _ => {}
            }
            outlive_fault(cluster);
        }
        let lost = group.settle(cluster)?;
        ensure_nothing_lost(&lost)
    });
}
