//! The scheduling contract, as the clients of a real server see it.

use anyhow::{Result, ensure};
use dovetail_tests::{Setup, each_poller};

/// `eventloop_cycles` counts the chances that other clients have had.
fn a_long_pipeline_is_spread_over_many_iterations(setup: &Setup) -> Result<()> {
    const COMMANDS: usize = 20_000;
    const PER_ITERATION_MAX: usize = 2_000;
    let server = setup.start()?;
    let mut client = server.client()?;
    let pipeline = b"*2\r\n$4\r\nINCR\r\n$19\r\nvisits:2027-01-01:7\r\n".repeat(COMMANDS);

    let before: usize = client.info()?.parse("eventloop_cycles")?;
    client.send_raw(&pipeline)?;
    client.read_many(COMMANDS)?;
    let after: usize = client.info()?.parse("eventloop_cycles")?;

    let iterations = after - before;
    ensure!(
        iterations >= COMMANDS / PER_ITERATION_MAX,
        "{iterations} iterations"
    );
    Ok(())
}

each_poller!(a_long_pipeline_is_spread_over_many_iterations);

#[test]
#[ignore = "needs io_uring"]
fn each_feature_of_io_uring_can_be_turned_off() -> Result<()> {
    const REQUESTS: u64 = 200;
    let Some(setup) = Setup::new("io_uring")? else {
        return Ok(());
    };

    // With the feature, a request adds only one to the counter.
    for (directive, counter) in [
        ("io-uring-multishot", Some("poller_sqes")),
        ("io-uring-try-sends", Some("poller_syscalls")),
        ("io-uring-defer-taskrun", None),
    ] {
        let launch = setup.launch();
        let server = launch.option(directive, "no").start()?;
        let mut client = server.client()?;
        for _ in 0..REQUESTS {
            client.expect("PING", "+PONG\r\n")?;
        }
        if let Some(counter) = counter {
            let count = client.info()?.number(counter)?;
            ensure!(
                count >= 2 * REQUESTS,
                "{directive} no: {counter} is {count}"
            );
        }
    }
    Ok(())
}
