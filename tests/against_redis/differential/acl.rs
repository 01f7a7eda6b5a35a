//! Compares what users may do: rules are read in the same way, and the same requests are allowed.

use std::fs;

use anyhow::{Context, Result, bail};
use dovetail_tests::generate::{Command, Family, Plan, Step, words};
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::process::TempDir;
use dovetail_tests::server_pair::{ClientPair, ServerPair};
use dovetail_tests::setup::{self, ShortError, is_long};
use dovetail_tests::value::shown;
use dovetail_tests::{Setup, Value, each_poller, one_poller};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// Rules of users who may do nothing, only read, only write, or both, with the key or channel `1` and those that
/// generated commands use.
const USERS: &[&str] = &[
    "-@all",
    "+@all %R~1 %R~*1 %R~a* %R~k*",
    "+@all %W~1 %W~*1 %W~b* &1",
    "+@all ~*2 ~c* ~1 &c*",
    "+@read -hget +config|get +select|1 ~* &*",
    "-@all (+@write %W~*1) (+@read ~*2)",
];

/// The rules of random users. Left out are those after which Redis shows rules that it does not read again.
const RULES: &[&str] = &[
    "on",
    "off",
    "nopass",
    "resetpass",
    ">p",
    ">q",
    "<p",
    "#148de9c5a7a44d19e56cd9ae1a554bf67847afb0c58f6e12fa29ac7ddfca9940",
    "!148de9c5a7a44d19e56cd9ae1a554bf67847afb0c58f6e12fa29ac7ddfca9940",
    "#12",
    "skip-sanitize-payload",
    "sanitize-payload",
    "~a",
    "~b*",
    "~*",
    "%R~a",
    "%W~a",
    "%R~*",
    "%rw~c?",
    "%X~a",
    "%~a",
    "allkeys",
    "resetkeys",
    "&a",
    "&b*",
    "&*",
    "allchannels",
    "resetchannels",
    "+get",
    "-get",
    "+GET",
    "+config",
    "-config",
    "+config|get",
    "-config|get",
    "+config|nosuch",
    "+config|get|x",
    "+select|0",
    "+Select|1",
    "-select",
    "-select|0",
    "+@read",
    "-@read",
    "+@write",
    "+@admin",
    "-@admin",
    "-@dangerous",
    "+@all",
    "-@all",
    "allcommands",
    "nocommands",
    "+nosuch",
    "+@nosuch",
    "foo",
    "",
    "(+get ~a)",
    "(+@read -get %R~b)",
    "(~* +@all)",
    "(on)",
    "()",
    "clearselectors",
    "reset",
];

/// Requests that tell users with different rules apart.
const PROBES: &[&str] = &[
    "get a",
    "get b1",
    "set a 1",
    "set c1 1 GET",
    "mget a b",
    "config get x",
    "config set x y",
    "config help",
    "select 0",
    "select 1",
    "publish a m",
    "subscribe b1 a",
    "psubscribe b*",
    "client kill x",
    "ping",
];

/// The answer to ACL DRYRUN, with a sign if it is an error.
fn normal(reply: &Value) -> String {
    let text = reply.text();
    if reply.is_error() {
        format!("-{text}")
    } else {
        text
    }
}

/// Asks both servers whether the user `u` may send a request. A server that does not know the command is not compared.
fn compare_permission(
    pair: &mut ClientPair,
    request: &[Vec<u8>],
    faults: &mut Vec<String>,
) -> Result<()> {
    let question = [words("ACL DRYRUN u"), request.to_vec()].concat();
    let (ours, theirs) = pair.both(&question)?;
    let is_unknown = |reply: &Value| reply.is_error() && reply.text().ends_with("' not found");
    let got = normal(&ours);
    let want = normal(&theirs);
    if got != want && !is_unknown(&ours) && !is_unknown(&theirs) {
        faults.push(format!("{}:\n got {got}\nwant {want}", shown(request)));
    }
    Ok(())
}

fn report(faults: &[String]) -> Result<()> {
    if !faults.is_empty() {
        let some: Vec<&str> = faults.iter().take(40).map(String::as_str).collect();
        bail!("{} differ:\n{}", faults.len(), some.join("\n"));
    }
    Ok(())
}

fn define_user(pair: &mut ClientPair, rules: &str) -> Result<()> {
    pair.both(&words("ACL DELUSER u"))?;
    let line = format!("ACL SETUSER u on nopass {rules}");
    // Selectors contain spaces, and may be spread over several words.
    pair.expect_same(&words(&line)).map(drop)
}

/// The names of all commands and subcommands of the oracle, with the least number of words.
fn all_commands(info: &Value, out: &mut Vec<(String, usize)>) -> Result<()> {
    for entry in info.items().context("COMMAND returns an array")? {
        let fields = entry.items().context("an entry is an array")?;
        let arity = fields[1].integer().context("the arity is a number")?;
        out.push((fields[0].text(), usize::try_from(arity.abs())?));
        all_commands(&fields[9], out)?;
    }
    Ok(())
}

fn every_command_needs_the_same_permissions(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    compare_all_commands(&mut servers.pair()?)
}

fn compare_all_commands(pair: &mut ClientPair) -> Result<()> {
    let mut commands = Vec::new();
    let info = pair.oracle.call(&["COMMAND"])?;
    all_commands(&info, &mut commands)?;
    // Redis asks for the rights to read and to write a vector set, whatever the command does.
    commands.retain(|(name, _)| !name.starts_with('V'));
    let mut faults = Vec::new();
    for rules in USERS {
        define_user(pair, rules)?;
        for (name, arity) in &commands {
            if name == "delifeq" {
                // Its reply tells what a key holds. Dovetail asks for the right to read it, Valkey does not.
                continue;
            }
            let mut request = words(&name.replace('|', " "));
            // The oracle does not find the only key of PFMERGE.
            let least = if name == "pfmerge" { 3 } else { *arity };
            // `1` is a key, a channel, and a valid number of keys.
            request.resize(request.len().max(least), b"1".to_vec());
            compare_permission(pair, &request, &mut faults)?;
        }
    }
    report(&faults)
}

fn generated_commands_need_the_same_permissions(setup: &Setup) -> Result<()> {
    use Family::{
        Bitmaps, Hashes, HyperLogLogs, Keys, Lists, Mixed, Places, Scripts, Sets, SortedSets,
        Sorting, Streams, Strings,
    };
    let servers = ServerPair::start(setup, &[])?;
    let mut pair = servers.pair()?;
    let plan = Plan {
        seed: 7,
        families: vec![
            Bitmaps,
            Hashes,
            HyperLogLogs,
            Keys,
            Lists,
            Mixed,
            Places,
            Scripts,
            Sets,
            SortedSets,
            Sorting,
            Streams,
            Strings,
        ],
        commands: if is_long() { 20_000 } else { 1_000 },
        senders: 1,
        listeners: 0,
    };
    let mut requests: Vec<Command> = Vec::new();
    for step in plan.stream() {
        if let Step::Send { commands, .. } = step {
            requests.extend(commands);
        }
    }
    // Without valid keys the oracle allows a request, because the command refuses it anyway.
    let mut valid = Vec::new();
    for request in requests {
        // The oracle would cut the key that it names there.
        if request.iter().any(|word| word.contains(&0)) {
            continue;
        }
        let question = [words("COMMAND GETKEYS"), request.clone()].concat();
        if !pair.oracle.call(&question)?.is_error() {
            valid.push(request);
        }
    }
    let mut faults = Vec::new();
    for rules in USERS {
        define_user(&mut pair, rules)?;
        for request in &valid {
            compare_permission(&mut pair, request, &mut faults)?;
        }
    }
    report(&faults)
}

/// What ACL GETUSER returns.
fn rules_of(reply: &Value) -> String {
    let fields = reply.items().unwrap_or_default();
    let mut all = String::new();
    for pair in fields.as_chunks::<2>().0 {
        let name = pair[0].text();
        let value = &pair[1];
        let items = value.items().unwrap_or_default();
        let words: Vec<String> = match name.as_str() {
            "selectors" => items.iter().map(rules_of).collect(),
            "flags" | "passwords" => items.iter().map(Value::text).collect(),
            _ => vec![value.text()],
        };
        all.push_str(&format!("{name}: {}; ", words.join(", ")));
    }
    all
}

/// Changes a user with random rules, and compares the replies, the rules that both servers show, and some permissions.
fn compare_random_rules(pair: &mut ClientPair) -> Result<()> {
    let mut rng = SmallRng::seed_from_u64(11);
    let rounds = if is_long() { 4_000 } else { 300 };
    for round in 0..rounds {
        if rng.random_bool(0.1) {
            pair.both(&words("ACL DELUSER u"))?;
        }
        let mut request = words("ACL SETUSER u");
        for _ in 0..rng.random_range(1..6) {
            let rule = RULES.choose(&mut rng).copied().unwrap_or_default();
            request.push(rule.as_bytes().to_vec());
        }
        pair.expect_same(&request)
            .with_context(|| format!("round {round}"))?;
        let (ours, theirs) = pair.both(&words("ACL GETUSER u"))?;
        let got = rules_of(&ours);
        let want = rules_of(&theirs);
        if got != want {
            bail!(
                "round {round}: {}\n got {got}\nwant {want}",
                shown(&request)
            );
        }
        let mut faults = Vec::new();
        if !theirs.is_null() {
            for probe in PROBES {
                compare_permission(pair, &words(probe), &mut faults)?;
            }
        }
        report(&faults).with_context(|| format!("round {round}: {}", shown(&request)))?;
    }
    Ok(())
}

fn random_rules_are_read_as_by_the_oracle(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    compare_random_rules(&mut servers.pair()?)
}

/// Loads files of random users, with the lines that people and tools put between them.
fn random_files_are_loaded_as_by_the_oracle(setup: &Setup) -> Result<()> {
    const OTHER_LINES: [&str; 6] = ["", "  ", "# a comment", "user", "user u", "users w on"];
    let folder = TempDir::new()?;
    let file = folder.path().join("users.acl");
    fs::write(&file, "")?;
    let servers = ServerPair::start(setup, &[("aclfile", &file.to_string_lossy())])?;
    let mut pair = servers.pair()?;

    let mut rng = SmallRng::seed_from_u64(13);
    for _ in 0..300 {
        let mut lines = Vec::new();
        for user in ["u", "v"] {
            let count = rng.random_range(0..4);
            let rules: Vec<&str> = (0..count)
                .map(|_| RULES[rng.random_range(0..RULES.len())])
                .collect();
            lines.push(format!("user {user} {}", rules.join(" ")));
        }
        if rng.random_bool(0.4) {
            lines.insert(
                1,
                OTHER_LINES[rng.random_range(0..OTHER_LINES.len())].to_owned(),
            );
        }
        let text = lines.join(if rng.random_bool(0.8) { "\n" } else { "\r\n" });
        fs::write(&file, &text)?;

        let (ours, theirs) = pair.both(&words("ACL LOAD"))?;
        if ours.is_error() != theirs.is_error() {
            bail!("{text:?}\n got {ours}\nwant {theirs}");
        }
        pair.expect_same(&words("ACL LIST")).context(text)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_valkey_9_allows_the_same_commands_in_the_same_databases() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let servers = ServerPair::start_with(setup, NewerServer::Valkey9.launch()?, &[])?;
        let mut pair = servers.pair()?;
        compare_all_commands(&mut pair)?;
        let mut faults = Vec::new();
        for rules in [
            "+@all ~* &* db=0,1",
            "+@all ~* &* resetdbs",
            "(+@read ~* db=0)",
        ] {
            define_user(&mut pair, rules)?;
            for db in ["SELECT 0", "SELECT 2"] {
                pair.expect_same(&words(db))?;
                for request in [
                    "get a",
                    "select 0",
                    "select 2",
                    "move a 1",
                    "move a 2",
                    "copy a b",
                    "copy a b db 2",
                    "swapdb 0 2",
                    "swapdb 0 1",
                    "flushall",
                    "flushdb",
                    "dbsize",
                    "ping",
                    "publish a b",
                ] {
                    compare_permission(&mut pair, &words(request), &mut faults)?;
                }
            }
        }
        report(&faults)
    })
}

one_poller!(random_files_are_loaded_as_by_the_oracle);

each_poller!(
    every_command_needs_the_same_permissions,
    generated_commands_need_the_same_permissions,
    random_rules_are_read_as_by_the_oracle,
);
