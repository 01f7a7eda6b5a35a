//! Random commands of all families, with and without faults of the broker.

use super::server::Server;
use crate::seeds;
use dovetail_base::rng::Rng;
use dovetail_tests::generate::{Family, Plan};
use dovetail_tests::setup::by_depth;

const COLLECTIONS: [Family; 9] = [
    Family::Lists,
    Family::Hashes,
    Family::Sets,
    Family::SortedSets,
    Family::Streams,
    Family::Arrays,
    Family::Newer,
    Family::Sorting,
    Family::Places,
];
const OTHERS: [Family; 6] = [
    Family::Strings,
    Family::Bitmaps,
    Family::HyperLogLogs,
    Family::Keys,
    Family::Mixed,
    Family::Server,
];
/// Makes every collection large, so that each command must describe its change correctly.
const IN_PARTS: [&str; 2] = ["cdc-max-whole-size 0", "cdc-interval-ms 3"];
pub(super) const COLD: [&str; 4] = [
    "tiered-store memory",
    "tiered-spill-all yes",
    "tiered-min-value-size 0",
    "tiered-page-size 64",
];
/// The topic is compared with the dataset after this many commands.
const COMMANDS_PER_CHECK: usize = 60;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Faults {
    None,
    OfBroker,
}

/// Whether a command can make the only client wait, or would change the settings of the test.
fn is_unsuitable(command: &[Vec<u8>]) -> bool {
    let name = command[0].to_ascii_uppercase();
    let blocks = [&b"BL"[..], b"BR", b"BZ"]
        .iter()
        .any(|prefix| name.starts_with(prefix));
    blocks
        || name == b"CONFIG"
        || name == b"HELLO"
        || command.iter().any(|arg| arg.eq_ignore_ascii_case(b"BLOCK"))
}

fn run(families: &[Family], lines: &[&str], faults: Faults) {
    seeds::hold(2, 100, &|seed| {
        let plan = Plan {
            seed,
            families: families.to_vec(),
            commands: by_depth(600, 1_200),
            senders: 1,
            listeners: 0,
        };
        let mut server = Server::new(seed, lines);
        let mut rng = Rng::new(seed);
        let commands = plan
            .commands()
            .into_iter()
            .filter(|command| !is_unsuitable(command));

        let mut is_in_transaction = false;
        let mut next_check = COMMANDS_PER_CHECK;
        for (count, command) in commands.enumerate() {
            server.call(&command);
            if command[0].eq_ignore_ascii_case(b"MULTI") {
                is_in_transaction = true;
            } else if [&b"EXEC"[..], b"DISCARD"]
                .iter()
                .any(|end| command[0].eq_ignore_ascii_case(end))
            {
                is_in_transaction = false;
            }

            match rng.below(100) {
                0 if faults == Faults::OfBroker => server.topic.fail_sessions(),
                1 | 2 if faults == Faults::OfBroker => server.topic.set_stalled(rng.below(2) == 0),
                3 => server.wait(1_100),
                _ => server.wait(1),
            }

            if count >= next_check && !is_in_transaction {
                next_check = count + COMMANDS_PER_CHECK;
                server.topic.set_stalled(false);
                server
                    .verify()
                    .map_err(|why| format!("after {count} commands: {why}"))?;
            }
        }
        Ok(())
    });
}

#[test]
fn whole_values_follow_any_command() {
    run(
        &[&COLLECTIONS[..], &OTHERS, &Family::MODULES].concat(),
        &[],
        Faults::None,
    );
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn changed_elements_follow_any_command() {
    // One family at a time, so that its few keys get long histories.
    for family in COLLECTIONS {
        run(&[family], &IN_PARTS, Faults::None);
    }
}

/// No family has LMOVEM. Each move is checked on its own, because a later rewrite would hide a wrong description.
#[test]
fn changed_elements_follow_moves_within_and_between_lists() {
    seeds::hold(2, 20, &|seed| {
        let mut server = Server::new(seed, &IN_PARTS);
        let mut rng = Rng::new(seed);
        let elements: String = (0..100).map(|number| format!(" {number}")).collect();
        server.say(&format!("RPUSH l{elements}"));
        server.say(&format!("RPUSH m{elements}"));
        server.catch_up();

        for keys in ["l l", "l m", "m l"] {
            for ends in ["LEFT LEFT", "LEFT RIGHT", "RIGHT LEFT", "RIGHT RIGHT"] {
                for order in ["OBO", "BULK"] {
                    let count = 2 + rng.below(4);
                    let line = format!("LMOVEM {keys} {ends} COUNT {count} {order}");
                    server.say(&line);
                    server.verify().map_err(|why| format!("{line}: {why}"))?;
                }
            }
        }
        Ok(())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn cold_values_and_pages_are_published() {
    run(
        &[&COLLECTIONS[..], &OTHERS, &[Family::Json]].concat(),
        &[&IN_PARTS[..], &COLD].concat(),
        Faults::OfBroker,
    );
}

#[test]
fn the_topic_recovers_from_faults_and_overflows() {
    let lines = ["cdc-max-whole-size 24", "cdc-buffer-size 16kb"];
    run(
        &[&COLLECTIONS[..], &OTHERS].concat(),
        &lines,
        Faults::OfBroker,
    );
}

/// The other tests have small collections. These take many steps to read, while clients change them.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn large_collections_can_change_while_they_are_read() {
    const WRITES: [&str; 19] = [
        "HSET h {} {v}",
        "HDEL h {}",
        "HPEXPIRE h 40 FIELDS 1 {}",
        "SADD s {}",
        "SPOP s",
        "ZADD z {} {}",
        "ZPOPMIN z 2",
        "ZREMRANGEBYRANK z 3 4",
        "LPUSH l {v}",
        "RPOP l 2",
        "LTRIM l 1 -2",
        "LSET l 5 {}",
        "LMOVEM l l LEFT LEFT COUNT 3 OBO",
        "LINSERT l BEFORE 0 x",
        "LREM l 1 {}",
        "LREM l -2 {v}",
        "XADD x MAXLEN 290 * f {v}",
        "ARSET a {} {v}",
        "PEXPIRE h 100000",
    ];
    let value = "v".repeat(100);

    for lines in [&[][..], &COLD] {
        seeds::hold(4, 50, &|seed| {
            // With room for one batch only, each iteration takes one step.
            let mut server = Server::new(
                seed,
                &[&["cdc-buffer-size 16kb", "cdc-interval-ms 0"], lines].concat(),
            );
            let mut rng = Rng::new(seed);
            let pairs: String = (0..300)
                .map(|number| format!(" {number} {value}{number}"))
                .collect();
            for fill in ["HSET h", "SADD s", "ZADD z", "RPUSH l", "ARMSET a"] {
                server.say(&format!("{fill}{pairs}"));
            }
            for _ in 0..300 {
                server.say(&format!("XADD x * f {value}"));
            }

            for count in 1..=by_depth(300, 600) {
                let write = WRITES[usize::try_from(rng.below(WRITES.len() as u64)).expect("small")];
                server.say(
                    &write
                        .replace("{}", &rng.below(400).to_string())
                        .replace("{v}", &value),
                );
                server.wait(1);
                if count % 150 == 0 {
                    server.verify()?;
                    server.topic.fail_sessions();
                    server.wait(1);
                    server.wait(1_000);
                }
            }
            Ok(())
        });
    }
}
