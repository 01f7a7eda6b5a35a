//! A node of the kit with what a soak test adds: limits, random rewrites, an archive of its logs, and long deadlines.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::process::{LOG_FILE, exit_code, tail};
use dovetail_tests::setup::checker;
use dovetail_tests::{Address, Client, Info, Launch, Value};
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::limits::Limits;
use super::round::Round;

/// The time between two checks of the limits.
pub(super) const TICK: Duration = Duration::from_millis(200);
/// The deadline of a reply, of any other event, and of the next progress of a long operation.
const PATIENCE: Duration = Duration::from_secs(600);

/// Like the harness's `until`, but with enough time to copy a large dataset on a slow machine.
pub(super) fn wait_until(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    wait_for_progress(what, || Ok((!is_done()?).then_some(0)))
}

/// Waits until `progress` returns `None`. Fails if it returns the same number for too long.
pub(super) fn wait_for_progress(
    what: &str,
    mut progress: impl FnMut() -> Result<Option<u64>>,
) -> Result<()> {
    let mut last = 0;
    let mut last_change = Instant::now();
    while let Some(reached) = progress()? {
        if reached != last {
            last = reached;
            last_change = Instant::now();
        }
        ensure!(last_change.elapsed() < PATIENCE, "timed out: {what}");
        thread::sleep(TICK / 5);
    }
    Ok(())
}

/// Fails unless `dovetail-check` accepts a hot backup.
pub(super) fn check_backup(backup: &Path) -> Result<()> {
    let output = Command::new(checker()?).arg(backup).output()?;
    let said = [output.stdout, output.stderr].concat();
    ensure!(
        output.status.success(),
        "dovetail-check rejects an intact backup:\n{}",
        String::from_utf8_lossy(&said)
    );
    Ok(())
}

pub(super) fn connect(address: &Address) -> Result<Client> {
    Client::connect_with_timeout(address, PATIENCE)
}

/// A field of a reply that is a map.
pub(super) fn field_of<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let mut fields = map.elements().chunks(2);
    fields.find(|field| field[0].text() == name)?.get(1)
}

/// How a process ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    /// SIGKILL.
    Kill,
    /// SIGTERM.
    Stop,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rewrite {
    /// Like an automatic rewrite.
    Fast,
    /// It also erases deleted values from the cold store, which can take as long as a copy.
    Erasing,
}

pub(super) struct Node {
    name: &'static str,
    inner: dovetail_tests::Node,
    limits: Limits,
    /// The file that collects the logs of all its processes.
    log_file: PathBuf,
    /// The share of the random rewrites that erase. In a large round, one erasure could take most of the time. It also
    /// empties the backlog on disk, from which absent replicas must be able to resume.
    erasing_share: f64,
    /// The full resyncs that its ended processes have served.
    earlier_resyncs: u64,
    interrupted_starts: u32,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.archive_log().unwrap_or_default();
    }
}

impl Node {
    /// Starts an empty server.
    pub(super) fn start(name: &'static str, launch: &Launch, round: &Round) -> Result<Self> {
        Self::adopt(name, dovetail_tests::Node::start(launch)?, round)
    }

    /// Takes over a running server that is still empty.
    pub(super) fn adopt(
        name: &'static str,
        inner: dovetail_tests::Node,
        round: &Round,
    ) -> Result<Self> {
        Ok(Self {
            name,
            limits: Limits::new(inner.server()?, round)?,
            inner,
            log_file: round.logs.join(format!("{name}.log")),
            erasing_share: if round.is_large() || round.has("disk-backlog") {
                0.0
            } else {
                0.25
            },
            earlier_resyncs: 0,
            interrupted_starts: 0,
        })
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    pub(super) fn port(&self) -> u16 {
        self.inner.port()
    }

    pub(super) fn address(&self) -> Address {
        self.inner.address()
    }

    pub(super) fn dir(&self) -> &Path {
        self.inner.dir()
    }

    /// The log of the latest process.
    pub(super) fn log(&self) -> String {
        self.inner.log()
    }

    /// Moves the log of the latest process to the end of `log_file`.
    fn archive_log(&self) -> Result<()> {
        let mut options = fs::File::options();
        let mut archive = options.create(true).append(true).open(&self.log_file)?;
        archive.write_all(self.log().as_bytes())?;
        fs::remove_file(self.dir().join(LOG_FILE)).unwrap_or_default();
        Ok(())
    }

    /// Saves `INFO` beside the log, and returns the end of the log, for the report of a failure.
    pub(super) fn diagnosis(&self) -> String {
        if let Ok(info) = self.ask("INFO everything") {
            fs::write(self.log_file.with_extension("info"), info.text()).unwrap_or_default();
        }
        format!("\n{}:\n{}\n", self.name, tail(&self.log()))
    }

    pub(super) fn peaks(&self) -> String {
        format!("peaks of {}: {}", self.name, self.limits)
    }

    /// Sends a command. The reply can be an error.
    pub(super) fn ask(&self, line: &str) -> Result<Value> {
        let reply = connect(&self.address()).and_then(|mut client| client.say(line));
        reply.with_context(|| format!("`{line}` on {}", self.name))
    }

    /// Sends a command that must succeed.
    pub(super) fn run(&self, line: &str) -> Result<Value> {
        let reply = self.ask(line)?;
        ensure!(!reply.is_error(), "`{line}` on {}: {reply}", self.name);
        Ok(reply)
    }

    pub(super) fn info(&self, sections: &str) -> Result<Info> {
        let info = connect(&self.address()).and_then(|mut client| client.info_of(sections));
        info.context(self.name)
    }

    pub(super) fn offset(&self) -> Result<u64> {
        self.info("replication")?.number("master_repl_offset")
    }

    /// The offset up to which it has the stream with the replication ID `id`.
    pub(super) fn end_of_history(&self, id: &str) -> Result<u64> {
        let info = self.info("replication")?;
        let mut ancestors = info
            .get("master_replid_ancestors")
            .unwrap_or_default()
            .split(',');
        match ancestors.find_map(|ancestor| ancestor.strip_prefix(id)?.split(':').nth(1)) {
            Some(end) => Ok(end.parse()?),
            // The stream has no end yet if the server has kept the ID.
            None => info.number("master_repl_offset"),
        }
    }

    pub(super) fn has_ended(&mut self) -> Result<bool> {
        Ok(self.inner.server_mut()?.poll_exit()?.is_some())
    }

    /// The number of full resyncs that all its processes have begun to serve.
    pub(super) fn full_resyncs(&self) -> Result<u64> {
        Ok(self.earlier_resyncs + self.info("stats")?.number("sync_full")?)
    }

    /// How often it was killed while it loaded its files.
    pub(super) fn interrupted_starts(&self) -> u32 {
        self.interrupted_starts
    }

    /// The size of the last checkpoint and of the cold store, which together are a seed.
    pub(super) fn checkpoint_bytes(&self) -> Result<u64> {
        Ok(self.info("persistence")?.number("aof_base_size")?
            + self.info("tiered")?.number("tiered_disk_bytes")?
            + self.info("tiered")?.number("tiered_checkpoint_bytes")?)
    }

    /// Sets a directive until the process ends, and returns its old value.
    pub(super) fn configure(&self, name: &str, value: &str) -> Result<String> {
        let old = self.run(&format!("CONFIG GET {name}"))?;
        let reply = connect(&self.address())?.call(&["CONFIG", "SET", name, value])?;
        ensure!(!reply.is_error(), "{name} on {}: {reply}", self.name);
        Ok(field_of(&old, name).context("no such directive")?.text())
    }

    /// Changes or removes a line of its configuration.
    pub(super) fn set_for_next_start(&mut self, name: &str, value: Option<&str>) {
        let launch = self.inner.launch().clone();
        self.inner.set_launch(&match value {
            Some(value) => launch.option(name, value),
            None => launch.without(name),
        });
    }

    pub(super) fn limits(&mut self) -> &mut Limits {
        &mut self.limits
    }

    /// Fails if the server has ended, has exceeded a limit, or could not rewrite its AOF.
    pub(super) fn check(&mut self) -> Result<()> {
        self.inner.server_mut()?.assert_alive()?;
        let info = self.info("persistence compression")?;
        let has_rewritten = info.text("aof_last_bgrewrite_status")? == "ok";
        ensure!(has_rewritten, "a rewrite has failed on {}", self.name);

        // The field is absent while compression is off.
        let dictionaries = info.get("compression_dictionaries").unwrap_or("0");
        let within_limits = self
            .limits
            .check(self.inner.server()?, dictionaries.parse()?);
        within_limits.context(self.name)
    }

    /// Asks for a rewrite. The server refuses while another one runs.
    fn start_rewrite(&self, kind: Rewrite) -> Result<bool> {
        let command = match kind {
            Rewrite::Fast => "BGREWRITEAOF FAST",
            Rewrite::Erasing => "BGREWRITEAOF",
        };
        Ok(!self.ask(command)?.is_error())
    }

    fn start_random_rewrite(&self, rng: &mut SmallRng) -> Result<()> {
        let kind = if rng.random_bool(self.erasing_share) {
            Rewrite::Erasing
        } else {
            Rewrite::Fast
        };
        self.start_rewrite(kind).map(drop)
    }

    /// Lets `span` pass. Meanwhile, it checks the server and starts a rewrite now and then.
    pub(super) fn watch(&mut self, span: Duration, rng: &mut SmallRng) -> Result<()> {
        let end = Instant::now() + span;
        while Instant::now() < end {
            self.check()?;
            if rng.random_bool(0.01) {
                self.start_random_rewrite(rng)?;
            }
            thread::sleep(TICK.min(end.saturating_duration_since(Instant::now())));
        }
        Ok(())
    }

    /// Half of the time, starts a rewrite, and returns during it or soon after it.
    pub(super) fn maybe_start_rewrite(&self, rng: &mut SmallRng) -> Result<()> {
        if rng.random() {
            self.start_random_rewrite(rng)?;
            thread::sleep(TICK.mul_f64(2.0 * rng.random::<f64>().powi(3)));
        }
        Ok(())
    }

    pub(super) fn is_rewriting(&self) -> Result<bool> {
        let info = self.info("persistence")?;
        Ok(info.number("aof_rewrite_in_progress")? + info.number("aof_rewrite_scheduled")? > 0)
    }

    pub(super) fn await_no_rewrite(&self) -> Result<()> {
        wait_until("the end of a rewrite", || Ok(!self.is_rewriting()?))
    }

    /// Waits for a rewrite that starts after this call.
    pub(super) fn rewrite(&self, kind: Rewrite) -> Result<()> {
        wait_until("the start of a rewrite", || self.start_rewrite(kind))?;
        self.await_no_rewrite()
    }

    /// Ends the process, and waits for its exit.
    pub(super) fn end(&mut self, end: End) -> Result<()> {
        self.earlier_resyncs = self.full_resyncs()?;
        self.signal_and_wait(end)
    }

    pub(super) fn signal(&self, name: &str) -> Result<()> {
        self.inner.server()?.signal(name)
    }

    fn signal_and_wait(&mut self, end: End) -> Result<()> {
        let server = self.inner.server_mut()?;
        let expected = match end {
            End::Kill => server.send_kill().map(|()| 128 + 9)?,
            End::Stop => server.signal("TERM").map(|()| 0)?,
        };

        wait_until("the exit", || Ok(server.poll_exit()?.is_some()))?;
        let code = server.poll_exit()?.map(exit_code);
        ensure!(code == Some(expected), "exit code {code:?} after {end:?}");
        Ok(())
    }

    /// Starts the server again with its files. One time in four, it is first killed while it loads them.
    pub(super) fn restart(&mut self, rng: &mut SmallRng) -> Result<()> {
        if rng.random_bool(0.25) {
            self.respawn()?;
            thread::sleep(TICK.mul_f64(rng.random::<f64>().powi(2)));
            self.signal_and_wait(End::Kill)?;
            self.interrupted_starts += 1;
        }
        self.start_again()
    }

    /// Starts the server again with its files, and waits until it has loaded them.
    pub(super) fn start_again(&mut self) -> Result<()> {
        self.respawn()?;
        let server = self.inner.server_mut()?;
        wait_until("the start", || {
            server.assert_alive()?;
            Ok(server.log().contains("Ready to accept"))
        })
    }

    fn respawn(&mut self) -> Result<()> {
        self.archive_log()?;
        self.inner.spawn()
    }

    /// Kills the server, and deletes all its files.
    pub(super) fn destroy(&mut self) -> Result<()> {
        self.end(End::Kill)?;
        self.archive_log()?;
        fs::remove_dir_all(self.dir())?;
        Ok(fs::create_dir(self.dir())?)
    }
}
