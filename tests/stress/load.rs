//! The loads: many healthy clients that keep the executor saturated, each time in another way.
//!
//! A client sends its next pipeline as soon as it has the replies to the last one. That pipeline has writes as long as the
//! write rate of the round allows, and otherwise reads. The clients must cost less CPU time than the server, so one thread
//! serves them all, and does not decode the replies. The round learns of errors from `INFO errorstats`.

use std::time::Instant;

use anyhow::Result;
use dovetail_tests::{Address, Client};

use crate::data::{DOCUMENTS, LARGEST_BYTES, command, command_with, letters, send_all};
use crate::round::Stop;

const CLIENTS: usize = 50;
/// The requests in a deep pipeline.
const DEPTH: usize = 200;
const SET_MEMBERS: usize = 10_000;
/// The sizes of the keys `large:0`, `large:1`, and so on.
const LARGE_BYTES: [usize; 5] = [1 << 20, 20_000, 200_000, 4 << 20, LARGEST_BYTES];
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
}

pub(crate) const LOADS: [(&str, Load); 6] = [
    ("deep-pipelines", Load::DeepPipelines),
    ("slow-commands", Load::SlowCommands),
    ("large-values", Load::LargeValues),
    ("large-replies", Load::LargeReplies),
    ("short-ttls", Load::ShortTtls),
    ("fan-out", Load::FanOut),
];

impl Load {
    /// Creates the keys that the load only reads.
    pub(crate) fn prepare(self, client: &mut Client) -> Result<()> {
        match self {
            Self::SlowCommands => send_all(client, 2 * SET_MEMBERS, |nth| {
                command(&format!("SADD {{sets}}:{} member:{}", nth % 2, nth / 2))
            }),
            Self::LargeReplies => send_all(client, 100, |nth| {
                command_with("RPUSH list", letters(1000, nth))
            }),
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
        }
    }

    fn reads(self) -> Vec<u8> {
        match self {
            Self::DeepPipelines | Self::ShortTtls | Self::FanOut => {
                let documents = (0..DOCUMENTS).step_by(DOCUMENTS / DEPTH);
                let reads = documents.map(|nth| command(&format!("HGET doc:{nth} visits")));
                reads.flatten().collect()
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

    /// Runs until `stop`, and writes at most `write_rate` bytes a second.
    pub(crate) fn run(self, address: &Address, write_rate: u64, stop: &Stop) -> Result<()> {
        let end = command_with("ECHO", &[END]);
        let reads = [self.reads(), end.clone()].concat();

        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            // With RESP3, a subscriber can also publish.
            let mut client = Client::connect_resp3(address)?;
            if self == Self::FanOut {
                client.say("SUBSCRIBE news")?;
            }
            client.send_raw(&end)?;
            clients.push(client);
        }

        let start = Instant::now();
        let mut write_pipelines = 0;
        let mut written_bytes = 0;
        while !stop.is_requested() {
            for client in &mut clients {
                while !client.read_raw()?.contains(&END) {}

                let allowed_bytes = start.elapsed().as_millis() * u128::from(write_rate) / 1000;
                if written_bytes > allowed_bytes {
                    client.send_raw(&reads)?;
                    continue;
                }

                let mut writes = self.writes(write_pipelines);
                write_pipelines += 1;
                written_bytes += writes.len() as u128;
                writes.extend_from_slice(&end);
                client.send_raw(&writes)?;
            }
        }
        Ok(())
    }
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
