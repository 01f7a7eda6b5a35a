//! The loads: many healthy clients that keep the executor saturated, each time in another way.
//!
//! A client sends its next pipeline as soon as it has the replies to the last one. That pipeline has writes as long as the
//! write rate of the round allows, and otherwise reads. The clients must cost less CPU time than the server, so one thread
//! serves them all, and does not decode the replies. The round learns of errors from `INFO errorstats`.

use std::time::Instant;

use anyhow::Result;
use dovetail_backends::sys::process::raise_descriptor_limit;
use dovetail_tests::value::request;
use dovetail_tests::{Address, Client};

use crate::data::{DOCUMENTS, LARGEST_BYTES, command, command_with, letters, send_all};
use crate::round::Stop;

/// The clients that send the pipelines of the load. All further clients only read a few documents at a time: a thousand
/// that each ask for megabytes would need more memory than the machine has.
const HEAVY_CLIENTS: usize = 50;
pub(crate) const CROWDS: [(&str, usize); 2] =
    [("50-clients", HEAVY_CLIENTS), ("1000-clients", 1000)];
/// The requests in a pipeline of the further clients.
const LIGHT_DEPTH: usize = 100;
/// The requests in a deep pipeline.
const DEPTH: usize = 200;
const SET_MEMBERS: usize = 10_000;
/// The sizes of the keys `large:0`, `large:1`, and so on.
const LARGE_BYTES: [usize; 5] = [1 << 20, 20_000, 200_000, 4 << 20, LARGEST_BYTES];
/// The members of each of the two sorted sets that workers merge.
const PLAYERS: usize = 1000;
/// About the memory of their union.
const RANKING_BYTES: usize = 150_000;
/// There are fewer tasks than workers, so most of those block.
const TASKS: usize = 4;
/// Ranks the players in a temporary key.
const BEST_PLAYERS: &str = "redis.call('ZUNIONSTORE',KEYS[1],2,KEYS[2],KEYS[3]) \
    local best = redis.call('ZRANGE',KEYS[1],0,9) redis.call('DEL',KEYS[1]) return best";
/// Each pipeline ends with an `ECHO` of this byte, which no other reply contains.
const END: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    DeepPipelines,
    SlowCommands,
    LargeValues,
    LargeReplies,
    ShortTtls,
    FanOut,
    /// Blocking commands on a queue, scripts, transactions, and collections that are soon deleted or overwritten.
    Workers,
}

pub(crate) const LOADS: [(&str, Load); 7] = [
    ("deep-pipelines", Load::DeepPipelines),
    ("slow-commands", Load::SlowCommands),
    ("large-values", Load::LargeValues),
    ("large-replies", Load::LargeReplies),
    ("short-ttls", Load::ShortTtls),
    ("fan-out", Load::FanOut),
    ("workers", Load::Workers),
];

impl Load {
    /// Creates the keys that the load expects.
    pub(crate) fn prepare(self, client: &mut Client) -> Result<()> {
        match self {
            Self::SlowCommands => send_all(client, 2 * SET_MEMBERS, |nth| {
                command(&format!("SADD {{sets}}:{} member:{}", nth % 2, nth / 2))
            }),
            Self::LargeReplies => send_all(client, 100, |nth| {
                command_with("RPUSH list", letters(1000, nth))
            }),
            Self::Workers => {
                send_all(client, TASKS, |_| command("LPUSH {app}:waiting task"))?;
                send_all(client, 2 * PLAYERS, |nth| {
                    command(&format!(
                        "ZADD {{app}}:day:{} {nth} player:{nth:040}",
                        nth % 2
                    ))
                })
            }
            Self::DeepPipelines | Self::LargeValues | Self::ShortTtls | Self::FanOut => Ok(()),
        }
    }

    /// The `nth` pipeline with requests that reach replicas.
    fn writes(self, nth: usize) -> Vec<u8> {
        match self {
            Self::DeepPipelines => deep_writes(&format!("SET small:{}:###", nth % 500), 50),
            Self::ShortTtls => deep_writes(&format!("PSETEX lock:{nth}:### 20"), 200),
            Self::SlowCommands => [command("INCR reports"), self.reads()].concat(),
            Self::LargeReplies => {
                let edit = command(&format!("SETBIT bitmap 4000000 {}", nth % 2));
                [edit, self.reads()].concat()
            }
            Self::LargeValues => {
                let key = nth % LARGE_BYTES.len();
                command_with(&format!("SET large:{key}"), letters(LARGE_BYTES[key], nth))
            }
            Self::FanOut => command_with("PUBLISH news", letters(200, nth)).repeat(20),
            Self::Workers => [
                command("BLMOVE {app}:waiting {app}:running RIGHT LEFT 0"),
                request(&[
                    "EVAL",
                    BEST_PLAYERS,
                    "3",
                    "{app}:temporary",
                    "{app}:day:0",
                    "{app}:day:1",
                ]),
                command("ZUNIONSTORE {app}:ranking 2 {app}:day:0 {app}:day:1"),
                command("MULTI"),
                command("LREM {app}:running 1 task"),
                command("LPUSH {app}:waiting task"),
                command("EXEC"),
            ]
            .concat(),
        }
    }

    /// The bytes that a pipeline of writes creates from other keys. A replica must create them too.
    fn derived_bytes(self) -> usize {
        if self == Self::Workers {
            2 * RANKING_BYTES
        } else {
            0
        }
    }

    fn reads(self) -> Vec<u8> {
        match self {
            Self::DeepPipelines | Self::ShortTtls | Self::FanOut => document_reads(DEPTH),
            Self::Workers => {
                let script = "return #redis.call('ZRANGE',KEYS[1],0,-1)";
                request(&["EVAL_RO", script, "1", "{app}:day:0"])
            }
            Self::SlowCommands => command("SINTERCARD 2 {sets}:0 {sets}:1"),
            Self::LargeValues => command("GET large:0"),
            Self::LargeReplies => [
                command("LRANGE list 0 -1").repeat(10),
                command("GET bitmap"),
            ]
            .concat(),
        }
    }

    /// Connects so many clients.
    pub(crate) fn connect(self, address: &Address, crowd: usize) -> Result<Vec<Client>> {
        // The usual soft limit is 1,024.
        raise_descriptor_limit(2 * crowd as u64)?;

        let mut clients = Vec::new();
        for nth in 0..crowd {
            // With RESP3, a subscriber can also publish.
            let mut client = Client::connect_resp3(address)?;
            if self == Self::FanOut && nth < HEAVY_CLIENTS {
                client.say("SUBSCRIBE news")?;
            }
            clients.push(client);
        }
        Ok(clients)
    }

    /// Runs until `stop`, and writes at most `write_rate` bytes a second.
    pub(crate) fn run(self, mut clients: Vec<Client>, write_rate: u64, stop: &Stop) -> Result<()> {
        let end = command_with("ECHO", &[END]);
        let reads = [self.reads(), end.clone()].concat();
        let light_reads = [document_reads(LIGHT_DEPTH), end.clone()].concat();
        for client in &mut clients {
            client.send_raw(&end)?;
        }

        let start = Instant::now();
        let mut write_pipelines = 0;
        let mut written_bytes = 0;
        while !stop.is_requested() {
            for (nth, client) in clients.iter_mut().enumerate() {
                while !client.read_raw()?.contains(&END) {}
                if nth >= HEAVY_CLIENTS {
                    client.send_raw(&light_reads)?;
                    continue;
                }

                let allowed_bytes = start.elapsed().as_millis() * u128::from(write_rate) / 1000;
                if written_bytes > allowed_bytes {
                    client.send_raw(&reads)?;
                    continue;
                }

                let mut writes = self.writes(write_pipelines);
                write_pipelines += 1;
                written_bytes += (writes.len() + self.derived_bytes()) as u128;
                writes.extend_from_slice(&end);
                client.send_raw(&writes)?;
            }
        }
        Ok(())
    }
}

fn document_reads(count: usize) -> Vec<u8> {
    let documents = (0..DOCUMENTS).step_by(DOCUMENTS / count);
    let reads = documents.map(|nth| command(&format!("HGET doc:{nth} visits")));
    reads.flatten().collect()
}

/// [`DEPTH`] copies of a write, each with its own digits in place of `###`. Encoding each would take longer than running it.
fn deep_writes(line: &str, value_bytes: usize) -> Vec<u8> {
    const DIGITS: &[u8; 10] = b"0123456789";
    let write = command_with(line, letters(value_bytes, 0));
    let at = write
        .iter()
        .position(|&byte| byte == b'#')
        .expect("the line has a placeholder");

    let mut pipeline = write.repeat(DEPTH);
    for (nth, copy) in pipeline.chunks_exact_mut(write.len()).enumerate() {
        copy[at] = DIGITS[nth / 100];
        copy[at + 1] = DIGITS[nth / 10 % 10];
        copy[at + 2] = DIGITS[nth % 10];
    }
    pipeline
}
