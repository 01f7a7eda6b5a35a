//! Clients that open a new connection for each batch. Each has a thread, and its latencies include the time to connect.

use std::thread;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};

use super::description::Load;
use super::endpoint::Endpoint;
use super::generator::Limit;
use super::replies::Scanner;
use super::request::Requests;
use super::source::Source as _;
use crate::measure::Recorder;

#[derive(Debug)]
pub(super) struct Reconnecting {
    endpoint: Endpoint,
    /// The requests of each client.
    clients: Vec<Requests>,
}

impl Reconnecting {
    pub(super) fn new(load: &Load, endpoint: &Endpoint) -> Result<Self> {
        ensure!(
            load.workload.is_plain_mix() && !load.sends_wait && endpoint.owners.is_empty(),
            "a connection that lives for one request has no subscription, no WAIT, no second step and no map of a cluster"
        );
        Ok(Self {
            endpoint: endpoint.clone(),
            clients: vec![load.requests(0); load.clients],
        })
    }

    pub(super) fn run(&mut self, limit: Limit) -> Result<Recorder> {
        let limit = match limit {
            Limit::Requests(_) => limit.part(self.clients.len().try_into()?),
            Limit::Time(_) => limit,
        };
        let endpoint = &self.endpoint;
        thread::scope(|scope| {
            let threads: Vec<_> = self
                .clients
                .iter_mut()
                .map(|requests| scope.spawn(move || run_one(endpoint, requests, limit)))
                .collect();

            let mut all = Recorder::default();
            for thread in threads {
                all.add(
                    thread
                        .join()
                        .map_err(|_| anyhow!("a client has panicked"))??,
                );
            }
            Ok(all)
        })
    }
}

fn run_one(endpoint: &Endpoint, requests: &mut Requests, limit: Limit) -> Result<Recorder> {
    let mut recorder = requests.recorder();
    let mut output = Vec::new();
    let begin = Instant::now();
    while !limit.is_reached(begin, recorder.requests) {
        output.clear();
        let batch = requests.write(0, &mut output).expect("a mix never ends");
        recorder.requests += batch.requests as u64;

        let start = Instant::now();
        let mut connection = endpoint.connect_briefly()?;
        connection.send_raw(&output)?;
        let mut scanner = Scanner::default();
        while recorder.counts.replies < recorder.requests {
            scanner.feed(connection.read_raw()?, &mut recorder.counts)?;
        }
        requests.record(batch.id, 0..batch.requests, start.elapsed(), &mut recorder);
    }
    recorder.elapsed = begin.elapsed();
    Ok(recorder)
}
