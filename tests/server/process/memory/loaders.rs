//! Lets many clients send faster than the server executes: their input must stay in the kernel.

use anyhow::{Result, ensure};
use dovetail_tests::{Client, Setup, each_poller};

use super::{MB, peak_memory};

const LOADERS: usize = 100;
const REQUESTS: usize = 100;

/// Sends a pipeline of 1 MB, which overwrites one key.
fn load(loader: &mut Client) -> Result<()> {
    let value = "x".repeat(10_000);
    let replies = loader.pipeline(&vec![vec!["SET", "job", &value]; REQUESTS])?;
    ensure!(replies.iter().all(|reply| reply.text() == "OK"));
    Ok(())
}

fn parallel_loaders_take_little_memory(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("io-threads", "1").start()?;
    let loaders = (0..LOADERS).map(|_| server.client());
    let mut loaders = loaders.collect::<Result<Vec<_>>>()?;
    // Receives are under way on all connections, and the code that runs the requests is resident.
    for loader in &mut loaders {
        loader.expect("SET job x", "+OK\r\n")?;
    }
    let before = peak_memory(&server)?;

    std::thread::scope(|scope| {
        let threads: Vec<_> = loaders
            .iter_mut()
            .map(|loader| scope.spawn(|| load(loader)))
            .collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().expect("the loader does not panic"))
    })?;

    let growth = peak_memory(&server)? - before;
    ensure!(growth < 32 * MB, "the loaders take {} MB", growth / MB);
    Ok(())
}

each_poller!(
    #[cfg_attr(not(all(target_os = "linux", feature = "slow-tests")), ignore = "slow")]
    parallel_loaders_take_little_memory
);
