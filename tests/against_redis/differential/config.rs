//! Gives CONFIG SET the same values for every directive of the oracle, and compares what is accepted and read back.

use anyhow::{Result, ensure};
use dovetail_tests::server_pair::ServerPair;
use dovetail_tests::value::request;
use dovetail_tests::{Client, Setup, Value, one_poller};

/// Values of all kinds, at the usual limits.
const VALUES: [&str; 18] = [
    "",
    "junk",
    "yes",
    "NO",
    "-1",
    "0",
    "1",
    "7",
    "101",
    "1kb",
    "2M",
    "10%",
    "1.5",
    "+1",
    "01",
    "65536",
    "2147483648",
    "9223372036854775807",
];

/// Directives that would cut the connection of the test, start other processes, or change the machine.
const UNSAFE: &[&str] = &[
    "appendonly",
    "bind",
    "cluster-port",
    "dir",
    "maxclients",
    "maxmemory",
    "maxmemory-clients",
    "oom-score-adj",
    "port",
    "requirepass",
    "tls-port",
];

/// Directives that accept other values on purpose. `docs/reference/compatibility.md` gives the reasons.
const DIFFERENT: &[&str] = &[
    // Dovetail accepts more.
    "array-sparse-kmax",
    "array-sparse-kmin",
    "cluster-announce-human-nodename",
    "cluster-slot-migration-handoff-max-lag-bytes",
    "cluster-slot-stats-enabled",
    "io-threads",
    "key-memory-histograms",
    "maxmemory-samples",
    "repl-backlog-size",
    // Dovetail refuses what it cannot carry out.
    "bind-source-addr",
    "cluster-announce-ip",
    "locale-collate",
    "rdb-del-sync-files",
    "replica-ignore-disk-write-errors",
    // Dovetail does not read this file.
    "tls-dh-params-file",
];

/// The value that the server shows after CONFIG SET; `None` if it refuses. Restores the old value.
fn try_value(client: &mut Client, name: &str, value: &str) -> Result<Option<String>> {
    let old = value_of(&client.call(&["CONFIG", "GET", name])?, name)?;

    // All in one write, so that a short `timeout` has no time to close the connection.
    let commands = [
        request(&["CONFIG", "SET", name, value]),
        request(&["CONFIG", "GET", name]),
        request(&["CONFIG", "SET", name, &old]),
    ];
    client.send_raw(&commands.concat())?;
    let is_accepted = !client.read()?.is_error();
    let new = value_of(&client.read()?, name)?;
    client.read()?;
    Ok(is_accepted.then_some(new))
}

fn value_of(reply: &Value, name: &str) -> Result<String> {
    let reply = reply.items().unwrap_or_default();
    ensure!(reply.len() == 2, "CONFIG GET does not know {name}");
    Ok(reply[1].text())
}

fn directives_accept_and_show_the_same_values(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let mut pair = servers.pair()?;
    let all = pair
        .oracle
        .call(&["CONFIG", "GET", "*"])?
        .items()
        .unwrap_or_default();
    let mut names: Vec<String> = all.iter().step_by(2).map(Value::text).collect();
    names.retain(|name| !UNSAFE.contains(&name.as_str()) && !DIFFERENT.contains(&name.as_str()));
    names.sort();

    let mut faults = Vec::new();
    for name in &names {
        for value in VALUES {
            let got = try_value(&mut pair.subject, name, value)?;
            let want = try_value(&mut pair.oracle, name, value)?;
            if got != want {
                faults.push(format!("{name} {value:?}: got {got:?}, want {want:?}"));
                break;
            }
        }
    }
    ensure!(
        faults.is_empty(),
        "{} directives differ:\n{}",
        faults.len(),
        faults.join("\n")
    );
    Ok(())
}

one_poller!(directives_accept_and_show_the_same_values);
