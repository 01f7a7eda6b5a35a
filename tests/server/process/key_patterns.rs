//! Key patterns also hold for the commands that name no keys.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use dovetail_tests::{Client, Node, Server, Setup, one_poller, until};

const OK: &str = "+OK\r\n";
const SHOP: &str = "~shop:* +@all";

/// A server with a key of the shop and one of another application, and a client that may do everything.
fn shared(setup: &Setup) -> Result<(Server, Client)> {
    let server = setup.start()?;
    let mut admin = server.client()?;
    admin.expect("MSET login:9f3a ann shop:1 open", OK)?;
    Ok((server, admin))
}

/// A client of the user `shop`, who has only these `rules`.
fn log_in(server: &Server, rules: &str) -> Result<Client> {
    let mut client = server.client()?;
    client.expect(&format!("ACL SETUSER shop reset on >secret {rules}"), OK)?;
    client.expect("AUTH shop secret", OK)?;
    Ok(client)
}

/// Whether the reply to `request` names the shop's key, and whether it names the other one.
fn named(client: &mut Client, request: &str) -> Result<(bool, bool)> {
    let reply = client.say(request)?;
    ensure!(!reply.is_error(), "{request}: {reply}");
    let text = reply.to_string();
    Ok((text.contains("shop:1"), text.contains("login:9f3a")))
}

fn ensure_refused(client: &mut Client, request: &str) -> Result<()> {
    let text = client.say(request)?.to_string();
    let is_refused = text.contains("NOPERM") && text.contains("may not write");
    ensure!(is_refused && !text.contains("9f3a"), "{request}: {text}");
    Ok(())
}

fn a_user_with_patterns_lists_only_its_keys(setup: &Setup) -> Result<()> {
    let (server, _admin) = shared(setup)?;
    for (rules, sees_all) in [
        (SHOP, false),
        ("%R~shop:* +@all", false),
        ("+@all (~shop:* +get)", false),
        ("~shop:* +@all (~login:* +set)", false),
        ("~shop:* +@all (~login:* +@all)", true),
        ("%R~* +@all", true),
        // An exporter.
        ("+scan +keys +eval", true),
    ] {
        let mut shop = log_in(&server, rules)?;
        for request in [
            "SCAN 0 COUNT 100",
            "KEYS *",
            "EVAL return(redis.call('keys','*')) 0",
        ] {
            let found = named(&mut shop, request)?;
            ensure!(found == (true, sees_all), "{rules}: {request}");
        }
        ensure!(named(&mut shop, "KEYS login:9f3a")? == (false, sees_all));
    }
    Ok(())
}

fn randomkey_finds_the_few_keys_of_a_user(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut admin = server.client()?;
    admin.expect("DEBUG POPULATE 3000", OK)?;
    let mut shop = log_in(&server, SHOP)?;
    shop.expect("RANDOMKEY", "$-1\r\n")?;

    shop.expect("MSET shop:1 a shop:2 b", OK)?;
    let mut drawn = BTreeSet::new();
    until("both keys to be drawn", || {
        let key = shop.say("RANDOMKEY")?.text();
        ensure!(key.starts_with("shop:"), "{key}");
        drawn.insert(key);
        Ok((drawn.len() == 2).then_some(()))
    })
}

fn a_flush_or_swap_spares_the_keys_of_others(setup: &Setup) -> Result<()> {
    let (server, mut admin) = shared(setup)?;
    for rules in ["+@all", "~shop:* %R~* +@all", SHOP] {
        let mut shop = log_in(&server, rules)?;
        for request in [
            "FLUSHDB",
            "FLUSHALL ASYNC",
            "SWAPDB 0 1",
            "SWAPDB 1 0",
            "EVAL return(redis.call('flushdb')) 0",
        ] {
            ensure_refused(&mut shop, request)?;
        }
        shop.expect("MULTI", OK)?;
        shop.expect("FLUSHDB", "+QUEUED\r\n")?;
        ensure_refused(&mut shop, "EXEC")?;
        admin.expect("DBSIZE", ":2\r\n")?;
    }
    ensure!(named(&mut admin, "ACL LOG 1")? == (false, true));

    // The advice of the error works.
    let mut shop = server.client()?;
    shop.expect("AUTH shop secret", OK)?;
    admin.expect("ACL SETUSER shop %W~*", OK)?;
    shop.expect("FLUSHALL", OK)
}

fn an_application_that_is_alone_in_its_database_flushes_it(setup: &Setup) -> Result<()> {
    let (server, mut admin) = shared(setup)?;
    let mut shop = log_in(&server, SHOP)?;
    for request in ["SELECT 1", "SET shop:2 a", "SWAPDB 1 2", "SWAPDB 1 2"] {
        shop.expect(request, OK)?;
    }
    ensure_refused(&mut shop, "FLUSHALL")?;
    shop.expect("FLUSHDB", OK)?;
    shop.expect("DBSIZE", ":0\r\n")?;

    admin.expect("DEL login:9f3a", ":1\r\n")?;
    shop.expect("FLUSHALL", OK)?;
    admin.expect("DBSIZE", ":0\r\n")
}

fn the_commands_of_a_cluster_keep_to_the_patterns(setup: &Setup) -> Result<()> {
    let mut node = Node::new(&setup.launch())?;
    node.enable_cluster()?;
    node.restart()?;
    node.run("CLUSTER ADDSLOTSRANGE 0 16383")?;
    until("the cluster to serve", || {
        Ok(node.run("MSET login:9f3a{a} ann shop:1{a} open").ok())
    })?;

    let mut shop = log_in(node.server()?, SHOP)?;
    for request in ["CLUSTER GETKEYSINSLOT 15495 1", "CLUSTERSCAN 0-{a}-0"] {
        ensure!(named(&mut shop, request)? == (true, false), "{request}");
    }
    ensure_refused(&mut shop, "CLUSTER FLUSHSLOT 15495")?;
    shop.expect("CLUSTER FLUSHSLOT 1", OK)?;
    node.client()?.expect("DBSIZE", ":2\r\n")
}

fn a_flush_spares_the_indexes_of_others(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut admin = server.client()?;
    let mut shop = log_in(&server, SHOP)?;
    shop.expect("FT.CREATE own PREFIX 1 shop: SCHEMA name TEXT", OK)?;
    admin.expect("FT.CREATE foreign PREFIX 1 login: SCHEMA name TEXT", OK)?;
    for request in ["FLUSHDB", "FLUSHALL"] {
        ensure_refused(&mut shop, request)?;
    }

    admin.expect("FT.DROPINDEX foreign", OK)?;
    shop.expect("FLUSHDB", OK)
}

fn the_requests_of_others_stay_hidden(setup: &Setup) -> Result<()> {
    let (server, mut admin) = shared(setup)?;
    let mut monitor = log_in(&server, SHOP)?;
    let mut shop = log_in(&server, SHOP)?;
    admin.expect("CONFIG SET slowlog-log-slower-than 0", OK)?;
    admin.expect("HOTKEYS START METRICS 1 NET", OK)?;

    monitor.expect("MONITOR", OK)?;
    admin.expect("MSET shop:2 open login:9f3a ann", OK)?;
    admin.say("SCAN 0 MATCH login:9f3a")?;
    admin.say("EVAL return 0 login:9f3a")?;
    admin.expect("SET shop:1 closed", OK)?;
    let line = monitor.read()?.text();
    ensure!(line.ends_with(r#""SET" "shop:1" "closed""#), "{line}");

    for request in ["SLOWLOG GET -1", "COMMANDLOG GET -1 slow", "HOTKEYS GET"] {
        ensure!(named(&mut shop, request)? == (true, false), "{request}");
        ensure!(named(&mut admin, request)? == (true, true), "{request}");
    }
    for request in ["SLOWLOG TIMES -1", "HOTKEYS LIST"] {
        ensure!(!named(&mut shop, request)?.1, "{request}");
    }
    Ok(())
}

fn a_monitor_sees_requests_without_keys_that_hide_nothing(setup: &Setup) -> Result<()> {
    let (server, mut admin) = shared(setup)?;

    for (rules, first) in [("%R~* +monitor", "EVAL"), (SHOP, "ECHO")] {
        let mut monitor = log_in(&server, rules)?;
        monitor.expect("MONITOR", OK)?;
        admin.say("EVAL return 0 login:9f3a")?;
        admin.say("ECHO marker")?;

        let line = monitor.read()?.text();
        ensure!(line.contains(first), "{rules}: {line}");
    }
    Ok(())
}

one_poller!(
    a_user_with_patterns_lists_only_its_keys,
    randomkey_finds_the_few_keys_of_a_user,
    a_flush_or_swap_spares_the_keys_of_others,
    an_application_that_is_alone_in_its_database_flushes_it,
    the_commands_of_a_cluster_keep_to_the_patterns,
    a_flush_spares_the_indexes_of_others,
    the_requests_of_others_stay_hidden,
    a_monitor_sees_requests_without_keys_that_hide_nothing,
);
