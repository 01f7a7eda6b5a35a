//! Jobs of the queue library BullMQ, replayed from a recording of the real library with its own scripts.
//!
//! Each connection replays the recording again and again, each time for a new queue. The library passes the time to
//! its scripts as an argument, so every replay must get the recorded replies.

use std::io::Read as _;
use std::sync::LazyLock;

use anyhow::Result;
use dovetail_testkit::Value;
use memchr::memmem;
use ruzstd::decoding::StreamingDecoder;

use super::batch::{Batch, Reply, unordered};
use super::data::Data;
use super::workload::{Definition, Workload};
use crate::load::Client;

pub(super) const BULLMQ: Definition = Definition::of::<Bullmq>("bullmq", 0);

/// The number of jobs in the recording, and the name of its queue.
const JOBS: f64 = 60.0;
const RECORDED_QUEUE: &str = "queue-00000000";

static RECORDING: LazyLock<Recording> = LazyLock::new(|| {
    let compressed = include_bytes!("../../../recordings/bullmq.resp.zst");
    Recording::parse(compressed).expect("the built-in recording is valid")
});

struct Recording {
    /// The `SCRIPT LOAD` commands.
    scripts: Vec<Exchange>,
    commands: Vec<Exchange>,
}

struct Exchange {
    arguments: Vec<Vec<u8>>,
    /// The reply in its [`unordered`] form.
    reply: Value,
}

impl Recording {
    fn parse(compressed: &[u8]) -> Option<Self> {
        let mut bytes = Vec::new();
        let mut decoder = StreamingDecoder::new(compressed).ok()?;
        decoder.read_to_end(&mut bytes).ok()?;
        let values = Value::decode_all(&bytes).ok()?;

        let exchanges = values.as_chunks().0.iter().map(|[request, reply]| {
            let arguments = request.elements().iter().filter_map(Value::bytes);
            Exchange {
                arguments: arguments.map(<[u8]>::to_vec).collect(),
                reply: unordered(reply),
            }
        });
        let (scripts, commands) =
            exchanges.partition(|exchange| exchange.arguments[0] == b"SCRIPT");
        Some(Self { scripts, commands })
    }
}

impl Exchange {
    fn write(&'static self, queue: usize, batch: &mut Batch) {
        // The name also occurs inside MessagePack arguments, so its length must stay the same.
        let name = format!("queue-{queue:08x}");
        let mut arguments = self.arguments.clone();
        for argument in &mut arguments {
            for at in Vec::from_iter(memmem::find_iter(argument, RECORDED_QUEUE)) {
                argument[at..at + RECORDED_QUEUE.len()].copy_from_slice(name.as_bytes());
            }
        }
        batch.push_bytes(&arguments, Reply::Unordered(&self.reply));
    }
}

/// An operation is a job, from `add` to `completed`. A turn is one command.
#[derive(Default)]
struct Bullmq {
    /// For each connection, the number of commands that it has sent.
    sent: Vec<usize>,
}

impl Bullmq {
    fn write_next(&mut self, connection: usize, batch: &mut Batch) {
        let commands = &RECORDING.commands;
        let sent = self.sent[connection];
        let queue = sent / commands.len() * self.sent.len() + connection;
        commands[sent % commands.len()].write(queue, batch);
        self.sent[connection] += 1;
    }
}

impl Workload for Bullmq {
    /// There is no dataset: each queue starts empty.
    fn write_item(&mut self, _item: u32, _data: &mut Data, _batch: &mut Batch) {}

    fn reports_memory(&self) -> bool {
        false
    }

    fn prepare(&mut self, data: &mut Data, client: &mut Client) -> Result<()> {
        client.send_groups(1, |_, out| {
            let mut batch = Batch::default();
            for script in &RECORDING.scripts {
                script.write(0, &mut batch);
            }
            batch.write_to(out)
        })?;

        // The connections start at evenly spaced points of the recording. Even a short measurement then has the mix
        // of commands of the whole recording.
        let clients = data.clients as usize;
        self.sent = vec![0; clients];
        client.send_groups(data.clients, |connection, out| {
            let connection = connection as usize;
            let mut batch = Batch::default();
            for _ in 0..connection * RECORDING.commands.len() / clients {
                self.write_next(connection, &mut batch);
            }
            batch.write_to(out)
        })
    }

    fn write_turn(&mut self, connection: u32, _data: &mut Data, batch: &mut Batch) {
        self.write_next(connection as usize, batch);
    }

    fn operations_per_turn(&self) -> f64 {
        JOBS / RECORDING.commands.len() as f64
    }
}
