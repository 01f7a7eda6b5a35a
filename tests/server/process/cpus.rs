//! Tests of the directives that name the CPUs of each part of the server.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::{Setup, one_poller, until};

/// The CPUs that a thread may use, as the kernel writes them.
fn allowed(task: &str) -> Result<String> {
    let status = fs::read_to_string(format!("{task}/status"))?;
    let mut lines = status.lines();
    let list = lines.find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    Ok(list.context("a list of CPUs")?.trim().to_owned())
}

fn each_part_uses_its_cpus(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let all = allowed("/proc/self")?;
    let first = all.split([',', '-']).next().unwrap_or(&all);
    let last = all.rsplit([',', '-']).next().unwrap_or(&all);
    let launch = setup.launch().option("server-cpulist", first);
    let launch = launch
        .option("bio-cpulist", last)
        .option("bgsave-cpulist", last)
        .option("io-threads", "3")
        .option("io-threads-always-active", "yes");
    let server = launch.start()?;
    let mut client = server.client()?;
    client.expect("CONFIG SET watchdog-period 60000", "+OK\r\n")?;
    until("all threads run where they should", || {
        let mut found = BTreeMap::new();
        for task in fs::read_dir(format!("/proc/{}/task", server.pid()))? {
            let task = task?.path().to_string_lossy().into_owned();
            // A thread may end meanwhile.
            if let (Ok(name), Ok(list)) =
                (fs::read_to_string(format!("{task}/comm")), allowed(&task))
            {
                found.insert(name.trim().to_owned(), list);
            }
        }
        let is = |name: &str, list: &str| found.get(name).is_some_and(|it| it == list);
        Ok((is("io-1", first) && is("io-2", first) && is("watchdog", last)).then_some(()))
    })?;
    ensure!(allowed(&format!("/proc/{}", server.pid()))? == first);
    client.expect("CONFIG SET rdb-key-save-delay 10000000", "+OK\r\n")?;
    client.expect("SET k v", "+OK\r\n")?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let children = format!("/proc/{0}/task/{0}/children", server.pid());
    until("a child with its own CPUs", || {
        let text = fs::read_to_string(&children)?;
        let Some(child) = text.split_whitespace().next() else {
            return Ok(None);
        };
        Ok((allowed(&format!("/proc/{child}"))? == last).then_some(()))
    })
}

fn wrong_lists_are_logged_and_have_no_effect(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let launch = setup.launch().option("server-cpulist", "1023");
    let mut server = launch.option("bgsave-cpulist", "one").start()?;
    server.wait_log("server-cpulist has no effect: this process may use none of them")?;
    server.wait_log("bgsave-cpulist has no effect: it is no list of CPUs")?;
    ensure!(allowed(&format!("/proc/{}", server.pid()))? == allowed("/proc/self")?);
    Ok(())
}

one_poller!(
    each_part_uses_its_cpus,
    wrong_lists_are_logged_and_have_no_effect
);
