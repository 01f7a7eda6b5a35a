//! Scans whose requests move between a primary, its replica, and restarts of both.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::{Client, Node, Replicated, Setup, Value, one_poller};

one_poller! {
    a_scan_alternates_between_a_primary_and_its_replica,
    a_scan_continues_after_restarts,
    a_configured_seed_wins_and_is_not_stored,
}

const NAMES: usize = 600;
const SCANS: [&str; 4] = ["SCAN", "HSCAN hash", "SSCAN set", "ZSCAN zset"];

/// Stores keys, a hash, a set and a sorted set that all have the same names.
fn fill(node: &Node) -> Result<()> {
    let each = |words: fn(usize) -> String| (0..NAMES).map(words).collect::<String>();
    node.run(&format!("MSET{}", each(|n| format!(" name{n} 1"))))?;
    node.run(&format!("HSET hash{}", each(|n| format!(" name{n} 1"))))?;
    node.run(&format!("SADD set{}", each(|n| format!(" name{n}"))))?;
    node.run(&format!("ZADD zset{}", each(|n| format!(" 1 name{n}"))))?;
    Ok(())
}

/// A scan that has begun.
struct Scan {
    command: &'static str,
    cursor: i32,
    found: BTreeSet<String>,
}

impl Scan {
    fn all() -> [Self; 4] {
        SCANS.map(|command| Self {
            command,
            cursor: 0,
            found: BTreeSet::new(),
        })
    }

    /// Asks for the next page, and returns whether there are more. Fails if the scan starts over.
    fn advance(&mut self, client: &mut Client) -> Result<bool> {
        let reply = client.say(&format!("{} {} COUNT 20", self.command, self.cursor))?;
        let [cursor, page] = reply.elements() else {
            bail!("{}: {reply}", self.command);
        };
        self.cursor = cursor.text().parse().context("the cursor is an int")?;
        ensure!(
            self.cursor == 0 || !page.elements().is_empty(),
            "{} starts over",
            self.command
        );

        let names = page.elements().iter().map(Value::text);
        self.found.extend(names.filter(|it| it.starts_with("name")));
        Ok(self.cursor != 0)
    }

    /// Sends the remaining requests to each of the `nodes` in turn.
    fn finish(mut self, nodes: &[&Node]) -> Result<()> {
        let clients = nodes.iter().map(|node| node.client());
        let mut clients = clients.collect::<Result<Vec<_>>>()?;
        while self.advance(&mut clients[0])? {
            clients.rotate_left(1);
        }
        ensure!(self.found.len() == NAMES, "{} misses names", self.command);
        Ok(())
    }
}

fn a_scan_alternates_between_a_primary_and_its_replica(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("repl-diskless-sync-delay", "0");
    let mut group = Replicated::start(&launch, 1)?;
    fill(&group.primary)?;

    // The first replica has got the data as commands. These get them in a snapshot, beside or in place of their own.
    for (load, has_data) in [("disabled", false), ("disabled", true), ("swapdb", true)] {
        let replica = Node::start(&launch.clone().option("repl-diskless-load", load))?;
        if has_data {
            fill(&replica)?;
        }
        group.add(replica)?;
    }

    for replica in &group.replicas {
        for scan in Scan::all() {
            scan.finish(&[&group.primary, replica])?;
        }
    }
    Ok(())
}

fn a_scan_continues_after_restarts(setup: &Setup) -> Result<()> {
    for (directive, value) in [("save", "3600 1"), ("appendonly", "yes")] {
        let mut node = Node::start(&setup.launch().option(directive, value))?;
        fill(&node)?;

        let mut scans = Scan::all();
        for _ in 0..2 {
            for scan in &mut scans {
                ensure!(scan.advance(&mut node.client()?)?);
            }
            node.stop()?;
            node.restart()?;
        }
        for scan in scans {
            scan.finish(&[&node]).context(directive)?;
        }
    }
    Ok(())
}

fn a_configured_seed_wins_and_is_not_stored(setup: &Setup) -> Result<()> {
    let configured = setup.launch().option("hash-seed", "amsterdam");
    let stranger = Node::start(&configured)?;
    fill(&stranger)?;

    let primary = Node::start(&setup.launch().option("repl-diskless-sync-delay", "0"))?;
    fill(&primary)?;
    let group = Replicated::of(primary, vec![Node::new(&configured)?])?;
    for scan in Scan::all() {
        scan.finish(&[&stranger, &group.replicas[0]])?;
    }

    for (node, is_stored) in [(&group.primary, true), (&stranger, false)] {
        node.run("SAVE")?;
        let snapshot = fs::read(node.dir().join("dump.rdb"))?;
        ensure!(String::from_utf8_lossy(&snapshot).contains("scan-seed") == is_stored);
    }
    Ok(())
}
