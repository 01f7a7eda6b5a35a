//! Switches pollers under load: no byte may be lost, no reply out of order, and no client disconnected.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::setup::{by_depth, usable_pollers};
use dovetail_tests::value::{Value, escape, request};
use dovetail_tests::{Address, Client, Setup, until};

/// How many times the test switches through all pollers.
const ROUNDS: usize = 100;
/// The number of worker clients per kind of load.
const WORKERS: usize = 4;

/// The state that the worker threads share.
pub(crate) struct Load {
    address: Address,
    is_over: AtomicBool,
    progress: Vec<AtomicU64>,
}

impl Load {
    fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    fn step(&self, worker: usize) {
        self.progress[worker].fetch_add(1, Ordering::Relaxed);
    }

    fn counts(&self) -> Vec<u64> {
        self.progress
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .collect()
    }
}

/// Sends pipelines of commands with known replies.
fn pipeline(load: &Load, worker: usize) -> Result<()> {
    let mut client = Client::connect(&load.address)?;
    let mut round = 0_u64;
    while load.goes_on() {
        let mut bytes = Vec::new();
        let mut want = Vec::new();
        for at in 0..20 {
            let key = format!("key:{worker}:{at}");
            let value = format!("{round}:{at}:{}", "v".repeat((at * 37) % 300));
            bytes.extend(request(&["SET", &key, &value]));
            want.extend(Value::ok().encode());
            bytes.extend(request(&["GET", &key]));
            want.extend(Value::bulk(&value).encode());
            bytes.extend(request(&["ECHO", &value]));
            want.extend(Value::bulk(&value).encode());
        }
        client.send_raw(&bytes)?;
        let got: Vec<u8> = client
            .read_many(60)?
            .iter()
            .flat_map(Value::encode)
            .collect();
        if got != want {
            bail!(
                "round {round}: got {}, want {}",
                escape(&got),
                escape(&want)
            );
        }
        round += 1;
        load.step(worker);
    }
    Ok(())
}

/// Sends several values in one write, so large that switches happen in the middle of them, and reads them. If their bytes
/// got into another order, the lines in them would run as commands.
fn large_values(load: &Load, worker: usize) -> Result<()> {
    const LINE: &[u8] = b"\r\nINCR executed\r\n";
    let mut client = Client::connect(&load.address)?;
    let keys = [0, 1, 2].map(|at| format!("large:{worker}:{at}"));
    let mut round = 0_usize;
    while load.goes_on() {
        let values = [0, 1, 2].map(|at| {
            let size = 10_000 + ((3 * round + at) % 7) * 70_000;
            let mut value = format!("{round}:{at}:").into_bytes();
            value.extend(LINE.iter().cycle().take(size));
            value
        });
        let mut bytes = Vec::new();
        let mut want = Vec::new();
        for (key, value) in keys.iter().zip(&values) {
            bytes.extend(request(&[b"SET".as_slice(), key.as_bytes(), value]));
            want.push(Value::ok());
        }
        for (key, value) in keys.iter().zip(values) {
            bytes.extend(request(&["GET", key]));
            want.push(Value::Bulk(value));
        }
        bytes.extend(request(&["EXISTS", "executed"]));
        want.push(Value::Integer(0));
        client.send_raw(&bytes)?;
        for want in want {
            let got = client.read()?;
            ensure!(got == want, "round {round}: got {got}, want {want}");
        }
        round += 1;
        load.step(worker);
    }
    Ok(())
}

/// Publishes messages, which a subscriber must get once and in order.
fn messages(load: &Load, worker: usize) -> Result<()> {
    let mut speaker = Client::connect(&load.address)?;
    let mut listener = Client::connect_resp3(&load.address)?;
    let channel = format!("channel:{worker}");
    listener.call(&["SUBSCRIBE", &channel])?;
    let mut number = 0_u64;
    while load.goes_on() {
        for _ in 0..10 {
            let received = speaker.call(&["PUBLISH", &channel, &number.to_string()])?;
            ensure!(
                received == Value::Integer(1),
                "message {number}: received by {received}"
            );
            let message = listener.read()?.items().context("a message")?;
            ensure!(
                message[2].text() == number.to_string(),
                "want {number}: {message:?}"
            );
            number += 1;
        }
        load.step(worker);
    }
    Ok(())
}

/// Sends commands and transactions in two halves with a pause between.
fn halves(load: &Load, worker: usize) -> Result<()> {
    let mut client = Client::connect(&load.address)?;
    let counter = format!("counter:{worker}");
    let mut number = 0_i64;
    while load.goes_on() {
        let bytes = [
            request(&["MULTI"]),
            request(&["INCR", &counter]),
            request(&["ECHO", "middle"]),
            request(&["EXEC"]),
        ]
        .concat();
        let cut = usize::try_from(number * 7 % i64::try_from(bytes.len())?)?;
        client.send_raw(&bytes[..cut])?;
        thread::yield_now();
        client.send_raw(&bytes[cut..])?;
        number += 1;
        let want = format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:{number}\r\n$6\r\nmiddle\r\n");
        let got: Vec<u8> = client
            .read_many(4)?
            .iter()
            .flat_map(Value::encode)
            .collect();
        ensure!(
            got == want.as_bytes(),
            "got {}, want {want:?}",
            escape(&got)
        );
        load.step(worker);
    }
    Ok(())
}

/// Runs `act` under all kinds of load. Fails if `act` or a worker fails.
pub(crate) fn under_load(address: &Address, act: impl FnOnce(&Load) -> Result<()>) -> Result<()> {
    let kinds: [fn(&Load, usize) -> Result<()>; 4] = [pipeline, large_values, messages, halves];
    let workers = WORKERS * kinds.len() / 2;
    let load = Load {
        address: address.clone(),
        is_over: AtomicBool::new(false),
        progress: (0..workers).map(|_| AtomicU64::new(0)).collect(),
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..workers)
            .map(|worker| {
                let load = &load;
                let kind = kinds[worker % kinds.len()];
                scope.spawn(move || kind(load, worker))
            })
            .collect();
        let acted = act(&load);
        load.is_over.store(true, Ordering::Relaxed);
        for (worker, thread) in threads.into_iter().enumerate() {
            let ended = thread
                .join()
                .map_err(|_| anyhow::anyhow!("worker {worker} panicked"))?;
            ended.with_context(|| format!("worker {worker}, after {:?} rounds", load.counts()))?;
        }
        acted
    })
}

/// Waits until every worker has completed another step.
pub(crate) fn await_progress(load: &Load) -> Result<()> {
    let before = load.counts();
    until("every worker completes another step", || {
        let now = load.counts();
        Ok(now
            .iter()
            .zip(&before)
            .all(|(now, before)| now > before)
            .then_some(()))
    })
}

pub(crate) fn switch(control: &mut Client, poller: &str) -> Result<()> {
    control.expect(&format!("CONFIG SET poller {poller}"), "+OK\r\n")?;
    control.info()?.expect("multiplexing_api", poller)
}

/// Switches through all pollers many times, with clients in every state of a connection.
fn switching_pollers_under_load_loses_nothing(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut control = server.client()?;
    let mut idle = server.client()?;
    idle.expect("CLIENT SETNAME idle", "+OK\r\n")?;
    let mut blocked = server.client()?;
    blocked.send(&["WAIT", "1", "0"])?;
    let mut half = server.client()?;
    half.send_raw(b"*2\r\n$4\r\nECHO\r\n$5\r\nhe")?;
    under_load(&server.address(), |load| {
        await_progress(load)?;
        for round in 0..by_depth(20, ROUNDS) {
            for poller in usable_pollers() {
                if setup.is_dovetail() {
                    switch(&mut control, poller)
                        .with_context(|| format!("round {round}, to {poller}"))?;
                }
            }
            if round % 10 == 0 {
                await_progress(load).with_context(|| format!("round {round}"))?;
            }
        }
        await_progress(load)
    })?;
    half.send_raw(b"llo\r\n")?;
    ensure!(
        half.read()?.text() == "hello",
        "the half command is completed"
    );
    idle.expect("CLIENT GETNAME", "$4\r\nidle\r\n")?;
    let list = control.say("CLIENT LIST")?.text();
    let line = list
        .lines()
        .find(|line| line.contains(" flags=b "))
        .context("the blocked one")?;
    let id = line
        .split(' ')
        .next()
        .and_then(|f| f.strip_prefix("id="))
        .context("its id")?;
    control.expect(&format!("CLIENT UNBLOCK {id}"), ":1\r\n")?;
    ensure!(
        blocked.read()? == Value::Integer(0),
        "the blocked one is answered"
    );
    server.assert_alive()
}

/// Changes the number of threads many times, and whether they work, with clients that check every reply.
fn threads_come_and_go_under_load(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let mut server = setup.start()?;
    let mut control = server.client()?;
    under_load(&server.address(), |load| {
        await_progress(load)?;
        for round in 0..by_depth(2, ROUNDS / 4) {
            for (threads, always) in [("4", "yes"), ("2", "yes"), ("3", "no"), ("1", "no")] {
                let command =
                    format!("CONFIG SET io-threads {threads} io-threads-always-active {always}");
                control.expect(&command, "+OK\r\n")?;
                if always == "yes" {
                    let last = format!("io_thread_{}", threads.parse::<u32>()? - 1);
                    control.await_info("the threads work", |info| {
                        let is_named = info
                            .record(&last)
                            .is_ok_and(|thread| thread.get("clients").is_some());
                        Ok(is_named && info.number("io_threads_active")? == 1)
                    })?;
                }
            }
            if round % 5 == 0 {
                await_progress(load).with_context(|| format!("round {round}"))?;
            }
        }
        await_progress(load)
    })?;
    control.info()?.expect("io_threads_active", "0")?;
    server.assert_alive()
}

/// Threads are tried when the event loop never waits for its clients, and none is left when they have gone.
fn threads_start_under_load_and_end_after_it(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = setup.start()?;
    let mut control = server.client()?;
    control.expect(
        "CONFIG SET io-threads 2 io-threads-always-active no",
        "+OK\r\n",
    )?;
    let mut flood = server.client()?;
    flood.send(&["CLIENT", "REPLY", "OFF"])?;
    let requests = request(&["PING"]).repeat(10_000);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let flood = scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                flood.send_raw(&requests)?;
            }
            anyhow::Ok(flood)
        });
        let started = control.await_info("a thread has received something", |info| {
            Ok(info.number("io_threaded_reads_processed")? > 0)
        });
        is_over.store(true, Ordering::Relaxed);
        started?;
        flood
            .join()
            .map_err(|_| anyhow::anyhow!("the flood panicked"))?
    })?;
    control.await_field("io_threads_active", "0")
}

/// Switches from each poller to every other one.
fn every_poller_can_be_replaced_by_every_other(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = setup.start()?;
    let mut control = server.client()?;
    let mut clients: Vec<Client> = (0..50).map(|_| server.client()).collect::<Result<_>>()?;
    for from in usable_pollers() {
        for to in usable_pollers() {
            switch(&mut control, from)?;
            for client in &mut clients {
                client.send_raw(b"*2\r\n$4\r\nECHO\r\n")?;
            }
            switch(&mut control, to)?;
            for client in &mut clients {
                client.send_raw(b"$2\r\nok\r\n")?;
            }
            for client in &mut clients {
                let reply = client.read()?;
                ensure!(reply.text() == "ok", "{from} to {to}: {reply}");
            }
            server.client()?.expect("PING", "+PONG\r\n")?;
        }
    }
    Ok(())
}

/// A switch to a poller that is not available fails without any effect.
fn a_failed_switch_changes_nothing(setup: &Setup) -> Result<()> {
    let Some(poller) = setup.poller else {
        return Ok(());
    };
    let server = setup.start()?;
    let mut control = server.client()?;
    for name in ["kqueue", "", "epoll2"] {
        let reply = control.call(&["CONFIG", "SET", "poller", name])?;
        ensure!(reply.is_error(), "poller {name:?}: {reply}");
    }
    control.expect("PING", "+PONG\r\n")?;
    control.info()?.expect("multiplexing_api", poller)
}

/// Sends several switches at once. The last one wins, even if it names the current poller.
fn the_last_of_several_switches_in_one_iteration_counts(setup: &Setup) -> Result<()> {
    let Some(poller) = setup.poller else {
        return Ok(());
    };
    let server = setup.start()?;
    let mut control = server.client()?;
    for other in usable_pollers() {
        let mut bytes = request(&["CONFIG", "SET", "poller", other]);
        bytes.extend(request(&["CONFIG", "SET", "poller", poller]));
        control.send_raw(&bytes)?;
        for reply in control.read_many(2)? {
            ensure!(reply == Value::ok(), "{reply}");
        }
        control
            .info()?
            .expect("multiplexing_api", poller)
            .with_context(|| format!("by way of {other}"))?;
    }
    Ok(())
}

dovetail_tests::each_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    switching_pollers_under_load_loses_nothing,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    threads_come_and_go_under_load,
    threads_start_under_load_and_end_after_it,
    every_poller_can_be_replaced_by_every_other,
    a_failed_switch_changes_nothing,
    the_last_of_several_switches_in_one_iteration_counts,
);
