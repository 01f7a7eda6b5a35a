//! The generator's loop for a load with phases and events.
//!
//! The schedules of all phases form one queue, so the backlog of a burst is worked off in the next phase. Clients that lose a
//! connection fail fast: their requests count as errors until they have connected again.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_base::Micros;

use super::{Generator, Waiting};
use crate::compare::interrupt;
use crate::load::connections::Connections;
use crate::load::phases::{Destination, Phase, Timetable};
use crate::load::source::Endless;
use crate::load::workload::CHANNEL;
use crate::measure::{Offer, Recorder};

/// The pause between two attempts to connect.
const RETRY: Duration = Duration::from_millis(10);

/// When a batch is due, and the index of its phase.
type Due = (Duration, usize);

/// The batches of the open loops. The `backlog` between the two cursors is due and not sent.
struct Queue<I: Iterator> {
    coming: Peekable<I>,
    unsent: I,
    backlog: usize,
    batch_size: u64,
    offer: Offer,
}

impl<I: Iterator<Item = Due>> Queue<I> {
    fn advance(&mut self, now: Duration) {
        while let Some((due, _)) = self.coming.next_if(|&(due, _)| due <= now) {
            self.offer.lags.record(now - due, 1);
            self.offer.requests += self.batch_size;
            self.backlog += 1;
        }
    }

    fn pop(&mut self) -> Option<Due> {
        self.backlog = self.backlog.checked_sub(1)?;
        self.unsent.next()
    }
}

fn due_times(
    phases: &[Phase],
    batch: u64,
    (thread, threads): (usize, usize),
) -> impl Iterator<Item = Due> {
    phases.iter().enumerate().flat_map(move |(index, phase)| {
        let share = phase.schedule.map(|whole| whole.share(thread, threads));
        let times = share.into_iter().flat_map(move |own| own.due_times(batch));
        times.map(move |due| (phase.time.start + due, index))
    })
}

impl Generator {
    /// Runs the `share` of one of so many threads. As in [`Self::run_open`], a backlog gets a quarter of the length to be sent.
    pub(in crate::load) fn run_phases(
        &mut self,
        source: &mut dyn Endless,
        timetable: Timetable<'_>,
        share: (usize, usize),
    ) -> Result<Recorder> {
        let Timetable {
            phases,
            begin,
            destination,
        } = timetable;
        let (length, batch_size) = (timetable.length(), self.counted(source.depth()));
        let mut recorder = source.recorder();
        let mut queue = Queue {
            coming: due_times(phases, batch_size, share).peekable(),
            unsent: due_times(phases, batch_size, share),
            backlog: 0,
            batch_size,
            offer: Offer {
                length,
                ..Offer::default()
            },
        };
        let mut last_without_backlog = Duration::ZERO;
        let mut moves = 0;
        self.begin_run();

        loop {
            let iteration = Instant::now();
            let has_sent = self.send_due(source, timetable, &mut queue);
            let now = begin.elapsed();
            if queue.backlog == 0 {
                last_without_backlog = now;
            }
            if self.in_flight == 0 && now >= length {
                break;
            }

            let received = self.receive_replies(source, &mut recorder, Micros(0));
            match (received, destination) {
                (received, Some(destination))
                    if received.is_err() || destination.moves() != moves =>
                {
                    moves =
                        self.reconnect(destination, moves, timetable, &mut queue, &mut recorder)?;
                }
                (Err(error), _) => return Err(error),
                (Ok(has_arrived), _) if has_arrived || has_sent => {
                    recorder.busy += iteration.elapsed()
                }
                (Ok(_), _) if self.waiting == Waiting::Yields => thread::yield_now(),
                (Ok(_), _) => {}
            }
        }

        let now = begin.elapsed();
        queue.advance(now);
        while let Some((due, phase)) = queue.pop() {
            source.enter(phase);
            let (id, all) = (source.skip(), 0..source.depth());
            for _ in 0..self.subscribers.max(1) {
                source.record(id, all.clone(), now - due, &mut recorder);
            }
        }

        queue.offer.has_backlog = last_without_backlog + length / 4 < length;
        let is_open = phases.iter().all(|phase| phase.schedule.is_some());
        recorder.offer = is_open.then_some(queue.offer);
        recorder.elapsed = length.max(self.last_reply - begin);
        Ok(recorder)
    }

    /// Sends the backlog, and in a closed loop a batch on each other free connection. Returns whether it has sent any.
    fn send_due(
        &mut self,
        source: &mut dyn Endless,
        timetable: Timetable<'_>,
        queue: &mut Queue<impl Iterator<Item = Due>>,
    ) -> bool {
        let (begin, length) = (timetable.begin, timetable.length());
        let mut has_sent = false;
        loop {
            let now = begin.elapsed();
            queue.advance(now);
            let closed = timetable.closed_at(now);
            let has_work = (queue.backlog > 0 && now < length + length / 4) || closed.is_some();
            let Some(connection) = has_work.then(|| self.take_connection()).flatten() else {
                return has_sent;
            };

            let due = queue.pop();
            source.enter(due.map(|(_, phase)| phase).or(closed).unwrap_or(0));
            self.send_batch(source, connection, due.map(|(time, _)| begin + time));
            has_sent = true;
        }
    }

    /// Gives up the requests in flight, and tries to connect until the time is over. Returns the moves of the destination so far.
    fn reconnect(
        &mut self,
        destination: &Destination,
        known_moves: u32,
        timetable: Timetable<'_>,
        queue: &mut Queue<impl Iterator<Item = Due>>,
        recorder: &mut Recorder,
    ) -> Result<u32> {
        let lanes = &self.lanes[self.subscribers.min(1)..];
        let unanswered = lanes.iter().flatten().map(|sent| {
            if self.sends_wait {
                sent.batch.requests
            } else {
                sent.batch.requests - sent.replies
            }
        });
        let lost_at = Instant::now();
        self.fail(lost_at, unanswered.sum::<usize>() as u64, recorder);
        self.lanes.iter_mut().for_each(VecDeque::clear);
        self.in_flight = 0;

        // A proxy accepts connections to a server that is down, so even the first attempt waits.
        if destination.moves() == known_moves {
            thread::sleep(RETRY);
        }
        loop {
            interrupt::ensure_none()?;
            let moves = destination.moves();
            if let Ok(connections) = self.connections_to(destination) {
                self.connections = connections;
                self.begin_run();
                return Ok(moves);
            }

            thread::sleep(RETRY);
            let now = timetable.begin.elapsed();
            queue.advance(now);
            while let Some((due, _)) = queue.pop() {
                self.fail(
                    lost_at.max(timetable.begin + due),
                    queue.batch_size,
                    recorder,
                );
            }
            if timetable.closed_at(now).is_some() {
                let senders = (self.lanes.len() - self.subscribers) as u64;
                self.fail(Instant::now(), senders * queue.batch_size, recorder);
            }
            if now >= timetable.length() {
                return Ok(moves);
            }
        }
    }

    /// New connections in the state of the old ones.
    fn connections_to(&self, destination: &Destination) -> Result<Connections> {
        let count = self.lanes.len();
        let mut new = Self::over(Connections::open(destination.endpoint(), count)?, count);
        if self.subscribers > 0 {
            new.subscribe(CHANNEL)?;
        }
        Ok(new.connections)
    }

    fn fail(&mut self, at: Instant, requests: u64, recorder: &mut Recorder) {
        recorder.failed += requests;
        if let Some(log) = &mut self.log {
            log.note_failed(at, requests);
        }
    }
}
