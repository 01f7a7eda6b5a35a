//! Commands with random results, such as SPOP and SRANDMEMBER: the elements must exist, their number must be
//! right, and popped elements must be removed. The oracle must pass the same checks, which proves the checks.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use dovetail_tests::server_pair::ServerPair;
use dovetail_tests::{Client, Setup, Value, each_poller};

/// Sizes below and above the thresholds at which encodings change.
const SIZES: [usize; 5] = [1, 7, 128, 200, 700];

/// The count arguments. With a negative one, an element may be returned several times.
const COUNTS: [i64; 9] = [0, 1, 5, 60, 150, 5_000, -1, -40, -300];

/// Members of one kind: numbers, short strings or long strings.
fn members(kind: usize, size: usize) -> Vec<String> {
    let name = |number: usize| match kind {
        0 => number.to_string(),
        1 => format!("m{number}"),
        _ => format!("{number}:{}", "x".repeat(80)),
    };
    (0..size).map(name).collect()
}

fn texts(value: &Value) -> Vec<String> {
    let items = value.items().unwrap_or_default();
    items.iter().map(Value::text).collect()
}

/// Checks that the returned elements are in `all`, that their number is right, and that they are distinct
/// unless `count` is negative.
fn check_choice(drawn: &[String], all: &[String], count: i64) -> Result<()> {
    let all: BTreeSet<&String> = all.iter().collect();
    let unique: BTreeSet<&String> = drawn.iter().collect();
    let asked = usize::try_from(count.unsigned_abs())?;
    let wanted = if count < 0 {
        asked
    } else {
        asked.min(all.len())
    };
    ensure!(
        drawn.len() == wanted,
        "{} drawn, want {wanted}",
        drawn.len()
    );
    ensure!(unique.is_subset(&all), "drawn what is not there: {drawn:?}");
    if count >= 0 {
        ensure!(unique.len() == drawn.len(), "drawn twice: {drawn:?}");
    }
    Ok(())
}

/// Fills a set, a hash and a sorted set with the same members. The hash values are `v` and the member, the
/// scores are the indexes.
fn fill(client: &mut Client, all: &[String]) -> Result<()> {
    client.call(&["DEL", "s", "h", "z"])?;
    let mut commands = [vec!["SADD", "s"], vec!["HSET", "h"], vec!["ZADD", "z"]].map(|words| {
        words
            .iter()
            .map(|&word| word.to_owned())
            .collect::<Vec<_>>()
    });
    for (place, member) in all.iter().enumerate() {
        commands[0].push(member.clone());
        commands[1].extend([member.clone(), format!("v{member}")]);
        commands[2].extend([place.to_string(), member.clone()]);
    }
    for command in &commands {
        ensure!(client.call(command)?.integer().is_some(), "filling fails");
    }
    Ok(())
}

fn check_random_reads(client: &mut Client, all: &[String]) -> Result<()> {
    for count in COUNTS {
        let text = count.to_string();
        for command in ["SRANDMEMBER s", "HRANDFIELD h", "ZRANDMEMBER z"] {
            let reply = client.say(&format!("{command} {text}"))?;
            check_choice(&texts(&reply), all, count)?;
            let one = client.say(command)?;
            check_choice(&[one.text()], all, 1)?;
        }
        let pairs = texts(&client.say(&format!("HRANDFIELD h {text} WITHVALUES"))?);
        for pair in pairs.chunks(2) {
            ensure!(pair[1] == format!("v{}", pair[0]), "{pair:?}");
        }
        let fields: Vec<String> = pairs.into_iter().step_by(2).collect();
        check_choice(&fields, all, count)?;
        let pairs = texts(&client.say(&format!("ZRANDMEMBER z {text} WITHSCORES"))?);
        for pair in pairs.chunks(2) {
            let place: usize = pair[1].parse()?;
            ensure!(all.get(place) == Some(&pair[0]), "{pair:?}");
        }
        let drawn: Vec<String> = pairs.into_iter().step_by(2).collect();
        check_choice(&drawn, all, count)?;
    }
    Ok(())
}

/// Pops until the set is empty: every member must be returned once.
fn check_pops(client: &mut Client, all: &[String], count: usize) -> Result<()> {
    let mut left: Vec<String> = all.to_vec();
    while !left.is_empty() {
        let reply = client.say(&format!("SPOP s {count}"))?;
        let drawn = texts(&reply);
        check_choice(&drawn, &left, i64::try_from(count)?)?;
        left.retain(|member| !drawn.contains(member));
        let rest: BTreeSet<String> = texts(&client.say("SMEMBERS s")?).into_iter().collect();
        ensure!(
            rest == left.iter().cloned().collect(),
            "SPOP leaves {rest:?}"
        );
    }
    client.expect("EXISTS s", ":0\r\n")
}

fn random_commands_return_existing_elements(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let mut pair = servers.pair()?;
    for client in [&mut pair.subject, &mut pair.oracle] {
        for size in SIZES {
            for kind in 0..3 {
                let all = members(kind, size);
                fill(client, &all)?;
                check_random_reads(client, &all)?;
                check_pops(client, &all, size.div_ceil(4))?;
            }
        }
    }
    Ok(())
}

/// In a thousand choices among ten members, every member must occur: the probability of a miss is 1e-45.
fn every_member_can_be_chosen(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for kind in 0..3 {
        let all = members(kind, 10);
        fill(&mut client, &all)?;
        for command in ["SRANDMEMBER s", "HRANDFIELD h", "ZRANDMEMBER z"] {
            let drawn: BTreeSet<String> = texts(&client.say(&format!("{command} -1000"))?)
                .into_iter()
                .collect();
            if drawn.len() != all.len() {
                bail!("{command}: of ten, only {drawn:?} ever come up");
            }
        }
    }
    Ok(())
}

#[test]
fn the_check_finds_wrong_choices() {
    let all = members(1, 5);
    let drawn = |names: &[&str]| {
        names
            .iter()
            .map(|&name| name.to_owned())
            .collect::<Vec<_>>()
    };
    assert!(check_choice(&drawn(&["m1", "m4"]), &all, 2).is_ok());
    assert!(check_choice(&drawn(&["m1", "m1"]), &all, -2).is_ok());
    assert!(check_choice(&drawn(&["m1", "m1"]), &all, 2).is_err());
    assert!(check_choice(&drawn(&["m1"]), &all, 2).is_err());
    assert!(check_choice(&drawn(&["m9", "m1"]), &all, 2).is_err());
}

each_poller!(
    random_commands_return_existing_elements,
    every_member_can_be_chosen
);
