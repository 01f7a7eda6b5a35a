//! A client that sends the commands of one model, compares each reply, and finds out what has survived a kill.
//!
//! A command is a line of words. The word `#7` stands for the element with the number 7, `%7` for a longer string, and `&7`
//! for a document.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use dovetail_tests::value::request;
use dovetail_tests::{Client, Value};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::documents::{WRITTEN_PER_COMMAND, document};
use super::node::wait_until;

/// The length of an element.
pub(super) const ELEMENT_BYTES: u32 = 202;
/// A string is as long as this many elements.
pub(super) const ELEMENTS_IN_STRING: u32 = 5;
/// The most commands that a client has in flight under load.
pub(super) const PIPELINE: u32 = 8;
/// The number of commands that a client has in flight while it saturates the server.
const BURST_PIPELINE: u32 = 32;
/// The number of commands in a pipeline that fills or checks. Its buffers count towards `maxmemory`.
const BATCH: usize = 32;
/// The number of its last acknowledged writes that a client checks after each fault.
const RECENT: usize = 300;
/// The commands whose replies have no defined order.
const UNORDERED: &str = "HGETALL HKEYS HVALS KEYS SDIFF SINTER SMEMBERS SPOP SUNION";

/// What the server must have under some keys, and a load for them.
pub(super) trait Model: Send {
    /// The commands that create the data.
    fn fill(&mut self, rng: &mut SmallRng) -> Vec<String>;

    /// A command of the steady load. It must be valid also after the others of its pipeline.
    fn choose(&mut self, rng: &mut SmallRng) -> String;

    /// One of each kind of command that touches a few pages. Chance alone could leave some out of a short run.
    fn small_commands(&self, _: &mut SmallRng) -> Vec<String> {
        Vec::new()
    }

    /// One of each kind of command that touches a whole value.
    fn large_commands(&self, _: &mut SmallRng) -> Vec<String> {
        Vec::new()
    }

    /// Whether its client takes part in the bursts that saturate the server.
    fn saturates(&self) -> bool {
        false
    }

    /// The total length of its documents.
    fn document_bytes(&self) -> u64 {
        0
    }

    /// Keys that the server must split into pages.
    fn paged_keys(&self) -> Vec<String>;

    /// Executes a command, and returns the reply that the server must give.
    fn execute(&mut self, words: &[&str]) -> Value;

    /// Reads that show all that this command changes, also after the others of its pipeline. A read has none.
    fn witnesses(&self, words: &[&str]) -> Vec<String>;

    /// Reads all data from the server, and compares them.
    fn compare_all(&mut self, client: &mut Client) -> Result<()>;
}

/// The first number in a word such as `#7`, `field:7` or `7-0`.
pub(super) fn number(word: &str) -> u32 {
    let mut parts = word.split(|letter: char| !letter.is_ascii_digit());
    let found = parts.find_map(|digits| digits.parse().ok());
    found.expect("the word has a number")
}

/// The text of an element. Elements sort like their numbers, and compress to about half.
fn element(number: u32) -> String {
    let mut rng = SmallRng::seed_from_u64(number.into());
    let [a, b, c]: [u128; 3] = rng.random();
    let noise = format!("{a:032x}{b:032x}{c:032x}");
    format!("{number:010}{noise}{noise}")
}

/// The text that a word stands for.
pub(super) fn expand(word: &str) -> String {
    match word.as_bytes()[0] {
        b'#' => element(number(word)),
        b'%' => element(number(word)).repeat(ELEMENTS_IN_STRING as usize),
        b'&' => document(number(word)),
        _ => word.to_owned(),
    }
}

pub(super) fn element_reply(number: u32) -> Value {
    Value::bulk(&element(number))
}

pub(super) fn count_reply(count: usize) -> Value {
    Value::Integer(i64::try_from(count).expect("a count is small"))
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn send(client: &mut Client, lines: &[String]) -> Result<()> {
    let encode = |line: &String| request(&Vec::from_iter(line.split(' ').map(expand)));
    client.send_raw(&Vec::from_iter(lines.iter().map(encode)).concat())
}

/// The parts of a reply, sorted if the command defines no order. A reply that is not an array is one part.
fn parts_of<'a>(command: &str, reply: &'a Value) -> Vec<&'a [Value]> {
    let Value::Array(elements) = reply else {
        return vec![std::slice::from_ref(reply)];
    };

    let width = if command == "HGETALL" { 2 } else { 1 };
    let mut parts = Vec::from_iter(elements.chunks(width));
    if UNORDERED.split(' ').any(|name| name == command) {
        parts.sort_unstable();
    }
    parts
}

fn shown(part: Option<&&[Value]>) -> String {
    let values = part.into_iter().copied().flatten();
    let text = Vec::from_iter(values.map(Value::to_string)).join(" ");
    text.chars().take(500).collect()
}

fn ensure_reply(model: &mut dyn Model, line: &str, reply: &Value) -> Result<()> {
    let words = words(line);
    let expected = model.execute(&words);
    if *reply == expected {
        return Ok(());
    }

    let (found, wanted) = (parts_of(words[0], reply), parts_of(words[0], &expected));
    let equal = found
        .iter()
        .zip(&wanted)
        .take_while(|(a, b)| a == b)
        .count();
    ensure!(
        matches!((reply, &expected), (Value::Array(_), Value::Array(_))) && found == wanted,
        "`{line}` got {} parts, and the model has {}. Part {equal} is `{}` instead of `{}`",
        found.len(),
        wanted.len(),
        shown(found.get(equal)),
        shown(wanted.get(equal))
    );
    Ok(())
}

/// Whether the server has refused a write, which must then have no effect. That can happen for a moment while the reply or
/// the operands of another client's command fill the memory.
pub(super) fn is_out_of_memory(reply: &Value) -> bool {
    reply.is_error() && reply.text().starts_with("OOM command not allowed")
}

/// Whether a cluster node has refused a command, because its slot has moved or is moving.
fn is_redirection(reply: &Value) -> bool {
    let is_one = |code: &&str| reply.text().starts_with(code);
    reply.is_error() && ["MOVED", "TRYAGAIN"].iter().any(is_one)
}

/// Whether the server is no longer a confirmed primary. The command may still take effect.
fn is_dismissal(reply: &Value) -> bool {
    let is_one = |code: &&str| reply.text().starts_with(code);
    reply.is_error() && ["READONLY", "UNCERTAIN"].iter().any(is_one)
}

/// Runs commands in the server and in the model, and compares the replies.
pub(super) fn compare(model: &mut dyn Model, client: &mut Client, lines: &[String]) -> Result<()> {
    for batch in lines.chunks(BATCH) {
        send(client, batch)?;
        for line in batch {
            ensure_reply(model, line, &client.read()?)?;
        }
    }
    Ok(())
}

/// The elements of all replies of a scan. `command` is the part before the cursor.
pub(super) fn scan(
    client: &mut Client,
    command: &str,
    mut visit: impl FnMut(&[Value]) -> Result<()>,
) -> Result<()> {
    let mut cursor = "0".to_owned();
    loop {
        let reply = client.say(&format!("{command} {cursor} COUNT 200"))?;
        let [next, found] = reply.elements() else {
            bail!("{command} got {reply}");
        };
        visit(found.elements())?;
        cursor = next.text();
        if cursor == "0" {
            return Ok(());
        }
    }
}

/// What a scenario tells its running clients.
#[derive(Default)]
pub(super) struct Signals {
    pub(super) must_stop: AtomicBool,
    may_disconnect: AtomicBool,
    may_be_busy: AtomicBool,
    /// The bytes that the clients are still to write without a pause.
    burst: AtomicU64,
}

impl Signals {
    /// From now on, a failed connection is not an error.
    pub(super) fn expect_disconnect(&self) {
        self.may_disconnect.store(true, Ordering::SeqCst);
    }

    /// From now on, the server may refuse commands because a slow script is running.
    pub(super) fn expect_busy(&self) {
        self.may_be_busy.store(true, Ordering::SeqCst);
    }

    fn excuses_busy(&self, reply: &Value) -> bool {
        let is_busy = reply.is_error() && reply.text().starts_with("BUSY ");
        is_busy && self.may_be_busy.load(Ordering::SeqCst)
    }

    /// Lets the clients saturate the server until they have written about `bytes`, unless they are doing that already.
    pub(super) fn start_burst(&self, bytes: u64) {
        let if_idle = |left| (left == 0).then_some(bytes);
        self.update_burst(if_idle);
    }

    /// Takes the bytes for one pipeline from the burst. Returns whether there is a burst.
    fn take_from_burst(&self) -> bool {
        let bytes = u64::from(BURST_PIPELINE) * WRITTEN_PER_COMMAND;
        self.update_burst(|left| (left > 0).then(|| left.saturating_sub(bytes)))
    }

    fn update_burst(&self, change: impl FnMut(u64) -> Option<u64>) -> bool {
        let order = Ordering::SeqCst;
        self.burst.try_update(order, order, change).is_ok()
    }
}

/// One client with its model. No other client changes its keys.
pub(super) struct Worker {
    model: Box<dyn Model>,
    rng: SmallRng,
    /// The commands that were sent and not answered. The model has not executed them.
    in_flight: VecDeque<String>,
    /// The last acknowledged writes.
    recent: VecDeque<String>,
    /// The number of replies under load.
    pub(super) replies: u64,
    /// The number of commands under load that got an OOM error.
    pub(super) refusals: u64,
}

impl Worker {
    pub(super) fn new(model: Box<dyn Model>, seed: u64) -> Self {
        Self {
            model,
            rng: SmallRng::seed_from_u64(seed),
            in_flight: VecDeque::new(),
            recent: VecDeque::new(),
            replies: 0,
            refusals: 0,
        }
    }

    pub(super) fn paged_keys(&self) -> Vec<String> {
        self.model.paged_keys()
    }

    pub(super) fn document_bytes(&self) -> u64 {
        self.model.document_bytes()
    }

    pub(super) fn fill(&mut self, client: &mut Client) -> Result<()> {
        let lines = self.model.fill(&mut self.rng);
        compare(&mut *self.model, client, &lines)
    }

    pub(super) fn run_small_commands(&mut self, client: &mut Client) -> Result<()> {
        let lines = self.model.small_commands(&mut self.rng);
        self.run_one_by_one(client, &lines)
    }

    pub(super) fn run_large_commands(&mut self, client: &mut Client) -> Result<()> {
        let lines = self.model.large_commands(&mut self.rng);
        self.run_one_by_one(client, &lines)
    }

    /// Without a pipeline, the server can spill between two commands, and never has several large replies for one client.
    fn run_one_by_one(&mut self, client: &mut Client, lines: &[String]) -> Result<()> {
        for line in lines {
            wait_until(&format!("memory for `{line}`"), || {
                send(client, std::slice::from_ref(line))?;
                let reply = client.read()?;
                if is_out_of_memory(&reply) {
                    return Ok(false);
                }
                ensure_reply(&mut *self.model, line, &reply).map(|()| true)
            })?;
        }
        Ok(())
    }

    pub(super) fn compare_all(&mut self, client: &mut Client) -> Result<()> {
        self.model.compare_all(client)
    }

    /// If this client saturates the server, it writes about `bytes`.
    pub(super) fn write_documents(&mut self, client: &mut Client, bytes: u64) -> Result<()> {
        if !self.model.saturates() {
            return Ok(());
        }
        let commands = 0..bytes / WRITTEN_PER_COMMAND;
        let lines = Vec::from_iter(commands.map(|_| self.model.choose(&mut self.rng)));
        self.run_one_by_one(client, &lines)
    }

    /// Sends a command every `pause` on average, or without a pause during a burst, until it must stop, is redirected, or loses
    /// its connection.
    pub(super) fn run(
        &mut self,
        client: &mut Client,
        pause: Duration,
        signals: &Signals,
    ) -> Result<()> {
        let mut due = Instant::now();
        let mut is_redirected = false;
        let failure = 'load: loop {
            if is_redirected || signals.must_stop.load(Ordering::SeqCst) {
                return Ok(());
            }

            let sent = if self.model.saturates() && signals.take_from_burst() {
                due = Instant::now();
                self.send_commands(client, BURST_PIPELINE)
            } else {
                let count = self.rng.random_range(1..=PIPELINE);
                due += pause * count;
                self.send_commands(client, count)
            };
            if let Err(error) = sent {
                break error;
            }

            while !self.in_flight.is_empty() {
                let reply = match client.read() {
                    Ok(reply) if is_dismissal(&reply) => break 'load anyhow!("{reply}"),
                    Ok(reply) => reply,
                    Err(error) => break 'load error,
                };
                let line = self.in_flight.pop_front().expect("it is not empty");
                if is_redirection(&reply) {
                    is_redirected = true;
                } else if is_out_of_memory(&reply) {
                    self.refusals += 1;
                } else if !signals.excuses_busy(&reply) {
                    self.acknowledge(line, &reply)?;
                }
            }
            thread::sleep(due.saturating_duration_since(Instant::now()));
        };

        ensure!(
            signals.may_disconnect.load(Ordering::SeqCst),
            "{failure:#}; in flight: {:?}",
            self.in_flight
        );
        Ok(())
    }

    /// Sends some commands of the steady load, and leaves them in flight.
    pub(super) fn send_pipeline(&mut self, client: &mut Client) -> Result<()> {
        let count = self.rng.random_range(1..=PIPELINE);
        self.send_commands(client, count)
    }

    fn send_commands(&mut self, client: &mut Client, count: u32) -> Result<()> {
        let lines = Vec::from_iter((0..count).map(|_| self.model.choose(&mut self.rng)));
        self.in_flight.extend(lines.iter().cloned());
        send(client, &lines)
    }

    fn acknowledge(&mut self, line: String, reply: &Value) -> Result<()> {
        ensure_reply(&mut *self.model, &line, reply)?;
        self.replies += 1;

        let is_write = !self.model.witnesses(&words(&line)).is_empty();
        if is_write {
            self.recent.push_back(line);
        }
        if self.recent.len() > RECENT {
            self.recent.pop_front();
        }
        Ok(())
    }

    /// The reads that show all that these commands change.
    fn witnesses_of(&self, lines: &VecDeque<String>) -> Vec<String> {
        let witnesses = |line: &String| self.model.witnesses(&words(line));
        let reads = BTreeSet::from_iter(lines.iter().flat_map(witnesses));
        reads.into_iter().collect()
    }

    /// After a fault, the server must have executed the commands in flight up to some point, and none after it. Brings
    /// the model to that point, and checks the last acknowledged writes.
    pub(super) fn recover(&mut self, client: &mut Client) -> Result<()> {
        let in_flight = std::mem::take(&mut self.in_flight);
        let reads = self.witnesses_of(&in_flight);
        send(client, &reads)?;
        let replies = client.read_many(reads.len())?;

        let mut rest = in_flight.iter();
        while let Err(error) = (reads.iter().zip(&replies))
            .try_for_each(|(read, reply)| ensure_reply(&mut *self.model, read, reply))
        {
            let Some(line) = rest.next() else {
                bail!("no prefix of {in_flight:?} explains the data. After all of them, {error}");
            };
            self.model.execute(&words(line));
        }
        self.compare_recent(client)
    }

    /// Checks the last acknowledged writes.
    pub(super) fn compare_recent(&mut self, client: &mut Client) -> Result<()> {
        let reads = self.witnesses_of(&self.recent);
        compare(&mut *self.model, client, &reads)
    }

    /// Changes the server's data without telling the model.
    pub(super) fn repeat_recent_writes(&mut self, client: &mut Client) -> Result<()> {
        for batch in self.recent.make_contiguous().chunks(BATCH) {
            send(client, batch)?;
            client.read_many(batch.len())?;
        }
        Ok(())
    }
}
