//! Tests that a portable build refuses or reports the directives that need Linux. Only `cargo x portable` runs them.

#![forbid(unsafe_code)]

use anyhow::{Result, ensure};
use dovetail_tests::{Setup, one_poller};

fn pollers_of_linux_are_refused_with_a_reason(setup: &Setup) -> Result<()> {
    let mut server = setup.launch().option("poller", "auto").start()?;
    server.wait_log("Poller: poll (auto: ")?;

    let mut client = server.client()?;
    for name in ["epoll", "io_uring"] {
        let refusal = client.say(&format!("CONFIG SET poller {name}"))?.text();
        let why = format!("{name} unavailable: only Linux supports it");
        ensure!(refusal.contains(&why), "{refusal}");
    }
    client.expect("CONFIG SET poller select", "+OK\r\n")?;
    client.expect("PING", "+PONG\r\n")
}

fn directives_without_effect_are_logged(setup: &Setup) -> Result<()> {
    let mut server = setup
        .launch()
        .option("server-cpulist", "0")
        .option("bgsave-cpulist", "0")
        .option("proc-title-template", "{port}")
        .start()?;
    for name in ["server-cpulist", "bgsave-cpulist", "proc-title-template"] {
        server.wait_log(&format!("{name} has no effect: only Linux supports it"))?;
    }
    Ok(())
}

fn oom_score_is_refused(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let reply = server.client()?.say("CONFIG SET oom-score-adj yes")?;
    ensure!(reply.is_error(), "{reply:?}");
    server.wait_log("Unable to write oom_score_adj: only Linux supports it")
}

one_poller!(
    pollers_of_linux_are_refused_with_a_reason,
    directives_without_effect_are_logged,
    oom_score_is_refused
);
