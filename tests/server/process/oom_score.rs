//! Tests of `oom-score-adj`: the score by which the kernel chooses a process to kill when memory runs out.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::free_port;
use dovetail_tests::{Setup, one_poller, until};

fn score(pid: u32) -> Result<i32> {
    let text = fs::read_to_string(format!("/proc/{pid}/oom_score_adj"))?;
    text.trim().parse().context("a number")
}

fn score_follows_the_setting_the_role_and_the_kind_of_process(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let base = score(server.pid())?;
    let words = "CONFIG SET oom-score-adj relative oom-score-adj-values";
    let words = words.split(' ').chain(["10 20 30"]).collect::<Vec<_>>();
    let reply = client.call(&words)?;
    ensure!(!reply.is_error(), "{reply}");
    ensure!(score(server.pid())? == base + 10, "of a primary");
    client.expect("CONFIG SET rdb-key-save-delay 10000000", "+OK\r\n")?;
    client.expect("SET k v", "+OK\r\n")?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let children = format!("/proc/{0}/task/{0}/children", server.pid());
    until("a child with its own score", || {
        let text = fs::read_to_string(&children)?;
        let Some(child) = text.split_whitespace().next() else {
            return Ok(None);
        };
        Ok((score(child.parse()?)? == base + 30).then_some(()))
    })?;
    let reply = client.say("CONFIG SET oom-score-adj absolute oom-score-adj-values -1000")?;
    ensure!(reply.is_error(), "three values are needed: {reply}");
    // Only a privileged process may lower its score.
    let words = "CONFIG SET oom-score-adj absolute oom-score-adj-values";
    let words = words.split(' ').chain(["-1000 2 3"]).collect::<Vec<_>>();
    let reply = client.call(&words)?;
    if reply.is_error() {
        let text = reply.text();
        ensure!(
            text.contains("Failed to set current oom_score_adj"),
            "{text}"
        );
        ensure!(score(server.pid())? == base + 10, "nothing has changed");
    } else {
        ensure!(score(server.pid())? == -1000, "{reply}");
        return Ok(());
    }
    let port = free_port()?;
    client.expect(&format!("REPLICAOF 127.0.0.1 {port}"), "+OK\r\n")?;
    ensure!(score(server.pid())? == base + 20, "of a replica");
    client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    ensure!(score(server.pid())? == base + 10, "of a primary again");
    client.expect("CONFIG SET oom-score-adj no", "+OK\r\n")?;
    ensure!(score(server.pid())? == base, "as before");
    Ok(())
}

one_poller!(score_follows_the_setting_the_role_and_the_kind_of_process);
