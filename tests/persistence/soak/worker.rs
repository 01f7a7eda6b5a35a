//! A client that sends the commands of one model, compares each reply, and finds out what has survived a kill.
//!
//! A command is a line of words. The word `#7` stands for the element with the number 7, and `%7` for a longer string.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use dovetail_tests::value::request;
use dovetail_tests::{Client, Value};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

/// The length of an element.
pub(super) const ELEMENT_BYTES: u32 = 202;
/// A string is as long as this many elements.
pub(super) const ELEMENTS_IN_STRING: u32 = 5;
/// The most commands that a client has in flight under load.
pub(super) const PIPELINE: u32 = 8;
/// The number of commands in a pipeline that fills or checks. Its buffers count towards `maxmemory`.
const BATCH: usize = 32;
/// The number of its last acknowledged writes that a client checks after each start.
const RECENT: usize = 300;

/// What the server must have under some keys, and a load for them.
pub(super) trait Model: Send {
    /// The commands that create the data.
    fn fill(&mut self, rng: &mut SmallRng) -> Vec<String>;

    /// A command of the steady load. It must be valid also after the others of its pipeline.
    fn choose(&mut self, rng: &mut SmallRng) -> String;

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

fn ensure_reply(model: &mut dyn Model, line: &str, reply: &Value) -> Result<()> {
    let expected = model.execute(&words(line));
    ensure!(
        *reply == expected,
        "`{line}` got {reply}, and the model has {expected}"
    );
    Ok(())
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

/// One client with its model. No other client changes its keys.
pub(super) struct Worker {
    model: Box<dyn Model>,
    rng: SmallRng,
    /// The commands that were sent and not answered. The model has not executed them.
    in_flight: VecDeque<String>,
    /// The witnesses of the last acknowledged writes.
    recent: VecDeque<Vec<String>>,
    /// The number of replies under load.
    pub(super) replies: u64,
}

impl Worker {
    pub(super) fn new(model: Box<dyn Model>, seed: u64) -> Self {
        Self {
            model,
            rng: SmallRng::seed_from_u64(seed),
            in_flight: VecDeque::new(),
            recent: VecDeque::new(),
            replies: 0,
        }
    }

    pub(super) fn fill(&mut self, client: &mut Client) -> Result<()> {
        let lines = self.model.fill(&mut self.rng);
        compare(&mut *self.model, client, &lines)
    }

    pub(super) fn compare_all(&mut self, client: &mut Client) -> Result<()> {
        self.model.compare_all(client)
    }

    /// Sends a command every `pause` on average, until the connection fails. That is an error unless `is_ending` is set.
    pub(super) fn run(
        &mut self,
        client: &mut Client,
        pause: Duration,
        is_ending: &AtomicBool,
    ) -> Result<()> {
        let mut due = Instant::now();
        let failure = 'load: loop {
            let count = self.rng.random_range(1..=PIPELINE);
            let lines = Vec::from_iter((0..count).map(|_| self.model.choose(&mut self.rng)));
            self.in_flight.extend(lines.iter().cloned());
            if let Err(error) = send(client, &lines) {
                break error;
            }
            for line in &lines {
                match client.read() {
                    Ok(reply) => self.acknowledge(line, &reply)?,
                    Err(error) => break 'load error,
                }
            }
            due += pause * count;
            thread::sleep(due.saturating_duration_since(Instant::now()));
        };
        ensure!(
            is_ending.load(Ordering::SeqCst),
            "{failure:#}; in flight: {:?}",
            self.in_flight
        );
        Ok(())
    }

    fn acknowledge(&mut self, line: &str, reply: &Value) -> Result<()> {
        ensure_reply(&mut *self.model, line, reply)?;
        self.in_flight.pop_front();
        self.replies += 1;
        let witnesses = self.model.witnesses(&words(line));
        if !witnesses.is_empty() {
            self.recent.push_back(witnesses);
            self.recent
                .drain(..self.recent.len().saturating_sub(RECENT));
        }
        Ok(())
    }

    /// After a start, the server must have executed the commands in flight up to some point, and none after it. Brings
    /// the model to that point, and checks the last acknowledged writes.
    pub(super) fn recover(&mut self, client: &mut Client) -> Result<()> {
        let in_flight = std::mem::take(&mut self.in_flight);
        let witnesses = |line: &String| self.model.witnesses(&words(line));
        let reads = Vec::from_iter(in_flight.iter().flat_map(witnesses));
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
        let mut reads = Vec::from_iter(self.recent.drain(..).flatten());
        reads.sort_unstable();
        reads.dedup();
        compare(&mut *self.model, client, &reads)
    }
}
