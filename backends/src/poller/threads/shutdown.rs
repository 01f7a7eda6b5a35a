//! Ends the I/O threads, and moves their connections and undelivered input back into one table.

use super::batches::{Completions, Ending, IoCompletion};
use super::io_thread::{IoThread, Placement};
use super::pool::IoThreadPool;
use super::worker::{FAILED, Returned};
use crate::poller::sockets::{Pending, Phase, Sockets, conn_of};
use dovetail_base::ConnId;
use dovetail_seam::poller::{Event, SystemError};

/// Input that I/O threads have received and the engine has not seen yet, indexed by the slot of its connection.
type Early = [Vec<u8>];

impl IoThread {
    /// Tells the thread to end once it has carried out all earlier requests.
    pub(super) fn request_end(&mut self, ending: Ending) {
        self.requests.ending = Some(ending);
        self.hand_over();
    }

    /// Waits until the thread has ended.
    pub(super) fn wait_for_end(&mut self) -> Result<Returned, SystemError> {
        match self.thread.take().map(std::thread::JoinHandle::join) {
            Some(Ok(returned)) => returned,
            Some(Err(_)) | None => Err(FAILED),
        }
    }
}

impl Drop for IoThread {
    /// Closes all connections of the thread, after it has sent the last replies.
    fn drop(&mut self) {
        if self.thread.is_some() {
            self.request_end(Ending::Close);
            // The poller is being dropped, so an error cannot be reported.
            let _ignored = self.wait_for_end();
        }
    }
}

impl IoThreadPool {
    /// Ends all threads, and puts their connections and events into `sockets`.
    pub(super) fn put_into(mut self, sockets: &mut Sockets) -> Result<(), SystemError> {
        for io_thread in &mut self.io_threads {
            io_thread.request_end(Ending::Return);
        }
        sockets
            .pending
            .extend(self.pending.into_iter().map(Pending::Event));

        // The input that the threads have received but not delivered, for each slot of the table.
        let mut early = vec![Vec::new(); self.placements.len()];
        for mut io_thread in self.io_threads {
            let returned = io_thread.wait_for_end()?;
            for (conn, session) in returned.conns {
                if let (Some(session), Some(tls)) = (session, &mut sockets.tls) {
                    tls.put(conn.id, session);
                }
                sockets.table.put_back(conn);
            }
            sockets.pending.extend(returned.socket_events);

            // Save the batches from oldest to newest: the one in progress, the queued one, and the last one.
            let mut waiting = Completions::default();
            io_thread.queues.completions.take_surely(&mut waiting);
            let mut present = std::mem::take(&mut io_thread.completions);
            present.list.drain(..io_thread.at);
            present.received.drain(..io_thread.from);
            for completions in [present, waiting, returned.completions] {
                keep_completions(completions, &self.placements, sockets, &mut early);
            }
        }

        for ((slot, place), early) in (0..).zip(self.placements).zip(early) {
            if let Some(generation) = place.served {
                keep_input(ConnId { slot, generation }, place, early, sockets);
            }
        }
        sockets.give_clients_away(false);
        Ok(())
    }
}

/// Saves a thread's undelivered completions: input goes to `early`, and other events to `sockets`.
fn keep_completions(
    completions: Completions,
    placements: &[Placement],
    sockets: &mut Sockets,
    early: &mut Early,
) {
    let mut from = 0;
    for completion in completions.list {
        let event = match completion {
            // `Held` needs no action: a thread resumes all paused connections before it ends.
            IoCompletion::Done | IoCompletion::Held(_) => continue,
            IoCompletion::Received(conn, len) => {
                let bytes = &completions.received[from..from + len as usize];
                from += len as usize;
                early[conn.index()].extend_from_slice(bytes);
                continue;
            }
            IoCompletion::Stalled(stalled) => Event::Stalled {
                conn: stalled.conn,
                unsent: placements[stalled.conn.index()]
                    .unsent_after(stalled.unsent, stalled.taken),
            },
            IoCompletion::Event(event) => *event,
        };
        keep_event(event, placements, sockets);
    }
}

/// Queues an event that the engine has not seen yet in `sockets`.
fn keep_event(event: Event<'static>, placements: &[Placement], sockets: &mut Sockets) {
    let session = conn_of(&event).zip(sockets.tls.as_mut());
    let session = session.and_then(|(conn, tls)| tls.session(conn));
    match event {
        // Only mark the end of input: the next poller reports it after the connection's buffered bytes.
        Event::EndOfInput { conn } => match (session, sockets.table.get_mut(conn)) {
            (Some(session), _) => session.return_end(),
            (None, Some(conn)) if conn.phase == Phase::EndOfInput => {
                conn.phase = Phase::Open;
                conn.is_at_end = true;
            }
            _ => {}
        },
        // The TLS connection has ended since it was accepted, so the engine need not learn of it.
        Event::Accepted { .. } if session.is_none() => {}
        Event::Closed { conn, .. } if placements[conn.index()].is_unknown => {
            sockets.table.remove(conn);
        }
        event if session.is_some() => {
            let event = sockets.deliver(event);
            if let Some(tls) = &mut sockets.tls {
                tls.report(event);
            }
        }
        event => sockets.report(event),
    }
}

/// Puts the bytes `early` in front of the input that the thread's poller has buffered. If the connection has failed
/// meanwhile they are dropped, as the kernel would drop them too.
fn keep_input(id: ConnId, place: Placement, mut early: Vec<u8>, sockets: &mut Sockets) {
    if let Some(tls) = &mut sockets.tls
        && let Some(session) = tls.session(id)
    {
        session.return_input(early, place.fill);
        tls.resume_later(id);
        return;
    }

    let Some(conn) = sockets.table.get_mut(id) else {
        return;
    };
    if conn.phase != Phase::Open {
        return;
    }

    early.extend_from_slice(&std::mem::take(&mut conn.undelivered));
    if let Some(mut fill) = place.fill {
        fill.take_from(&mut early);
        conn.fill = Some(fill);
    }
    conn.undelivered.extend_from_slice(&early);
}
