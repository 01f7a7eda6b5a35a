//! Clients that write all the time, with all kinds of commands.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use crate::client::Address;
use crate::value::shown;
use crate::{Client, Server};
use anyhow::{Result, anyhow, ensure};

/// The number of clients.
const WRITERS: u64 = 3;

/// Running clients. The test must stop them.
#[derive(Debug)]
pub struct Load {
    end: Arc<AtomicBool>,
    writers: Vec<JoinHandle<Result<u64>>>,
}

impl Load {
    /// Starts the clients.
    #[must_use]
    pub fn on(server: &Server) -> Self {
        let end = Arc::new(AtomicBool::new(false));
        let writers = (0..WRITERS).map(|writer| {
            let address = server.address();
            let end = Arc::clone(&end);
            thread::spawn(move || write(&address, writer, &end))
        });
        let writers = writers.collect();
        Self { end, writers }
    }

    /// Stops the clients. Returns the number of batches that were answered.
    ///
    /// # Errors
    /// When a write was refused.
    pub fn stop(self) -> Result<u64> {
        self.end.store(true, Ordering::Relaxed);
        let mut all = 0;
        for writer in self.writers {
            let done = writer.join().map_err(|_| anyhow!("a writer panicked"))?;
            all += done?;
        }
        Ok(all)
    }
}

fn write(address: &Address, writer: u64, end: &AtomicBool) -> Result<u64> {
    let mut client = Client::connect(address)?;
    let mut round = 0;
    while !end.load(Ordering::Relaxed) {
        let commands = batch(writer, round);
        for (reply, words) in client.pipeline(&commands)?.iter().zip(&commands) {
            let words: Vec<_> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
            ensure!(!reply.is_error(), "{}: {reply}", shown(&words));
        }
        round += 1;
    }
    Ok(round)
}

/// A few writes to a limited number of keys.
fn batch(writer: u64, round: u64) -> Vec<Vec<String>> {
    let slot = round % 40;
    let script = "redis.call('INCR', KEYS[1]) return redis.call('SADD', KEYS[2], ARGV[1])";
    let lines = [
        format!("SET string:{writer}:{slot} {round}"),
        format!("SET passing:{writer}:{slot} {round} PX 100000000"),
        format!("INCRBYFLOAT float:{writer} 0.5"),
        format!("RPUSH list:{writer} {round}"),
        format!("LTRIM list:{writer} -20 -1"),
        "MULTI".to_owned(),
        format!("INCR pair:{writer}:a"),
        format!("INCR pair:{writer}:b"),
        "EXEC".to_owned(),
        format!("HSET hash:{writer} {slot} {round}"),
        format!("ZADD zset:{writer} {round} {slot}"),
        format!("SPOP set:{writer}:{}", round % 3),
        format!("DEL passing:{writer}:{}", (slot + 7) % 40),
        format!("SELECT {}", round % 3),
    ];
    let mut all: Vec<Vec<String>> = lines
        .iter()
        .map(|line| line.split(' ').map(str::to_owned).collect())
        .collect();
    let mut eval = vec!["EVAL".to_owned(), script.to_owned(), "2".to_owned()];
    eval.extend([
        format!("script:{writer}"),
        format!("set:{writer}:{}", round % 3),
        slot.to_string(),
    ]);
    all.push(eval);
    all
}
