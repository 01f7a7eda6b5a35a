//! Many connections to one server, served by one thread. All loads with several connections use them.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use dovetail_backends::poller::epoll::Epoll;
use dovetail_base::{ConnId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{Endpoint, Event, Poller as _, WaitOptions};

use super::replies::{ReplyCounts, Scanner};

/// A load fails if the server sends nothing for this long.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The usual timeout of a wait for events. The wait must end now and then, so that a silent server is noticed.
pub(super) const LONG_WAIT: Micros = Micros::from_secs(1);
/// The most connection attempts at the same time. It must stay below the listen backlog of every server.
const MAX_CONNECTING: usize = 100;

/// An event on one connection. The first field is the index of the connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Arrival {
    /// Data has arrived and has completed this many replies, possibly 0.
    Replies(usize, u64),
    /// The server has closed the connection.
    End(usize),
}

/// The connections, numbered from 0.
#[derive(Debug)]
pub(super) struct Connections {
    poller: Epoll,
    all: Vec<(ConnId, Scanner, ReplyBuf)>,
    index_by_slot: Vec<usize>,
}

impl Connections {
    /// Opens `count` connections, a limited number at a time.
    pub(super) fn open(addr: SocketAddr, count: usize) -> Result<Self> {
        let mut opened = Self {
            poller: Epoll::open(count)?,
            all: Vec::with_capacity(count),
            index_by_slot: Vec::new(),
        };
        while opened.all.len() < count {
            let wave = (count - opened.all.len()).min(MAX_CONNECTING);
            for _ in 0..wave {
                let conn = opened.poller.connect(&Endpoint::Ip(addr))?;
                let slots = opened.index_by_slot.len().max(conn.index() + 1);
                opened.index_by_slot.resize(slots, usize::MAX);
                opened.index_by_slot[conn.index()] = opened.all.len();
                opened.all.push((conn, Scanner::default(), ReplyBuf::new()));
            }
            opened.await_connected(wave)?;
        }
        Ok(opened)
    }

    fn await_connected(&mut self, mut pending: usize) -> Result<()> {
        let begin = Instant::now();
        while pending > 0 {
            ensure_answers(begin)?;
            self.await_events(LONG_WAIT)?;
            while let Some(event) = self.poller.next() {
                match event {
                    Event::Connected { result, .. } => {
                        result?;
                        pending -= 1;
                    }
                    Event::Closed { result, .. } => bail!("a connection ended: {result:?}"),
                    Event::EndOfInput { .. } => bail!("the server closed a connection"),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// The buffer for the next requests of a connection.
    #[inline]
    pub(super) fn output_of(&mut self, index: usize) -> &mut Vec<u8> {
        self.all[index].2.tail()
    }

    /// Sends the output buffer of a connection. The poller accepts only one send per connection between two waits.
    #[inline]
    pub(super) fn send_output(&mut self, index: usize) {
        let (conn, _, output) = &mut self.all[index];
        self.poller.send(*conn, output);
    }

    /// Sleeps until something has arrived, but not for longer than `timeout`.
    pub(super) fn await_events(&mut self, timeout: Micros) -> Result<()> {
        Ok(self.poller.wait(WaitOptions {
            timeout: Some(timeout),
            min_events: 0,
            max_delay: Micros(0),
        })?)
    }

    /// Takes the next event of the last wait, and adds the replies in it to `counts`. `None` if no event is left.
    #[inline]
    pub(super) fn arrival(&mut self, counts: &mut ReplyCounts) -> Result<Option<Arrival>> {
        while let Some(event) = self.poller.next() {
            match event {
                Event::Received { conn, bytes } => {
                    let index = self.index_by_slot[conn.index()];
                    let replies = self.all[index].1.feed(bytes, counts)?;
                    return Ok(Some(Arrival::Replies(index, replies)));
                }
                Event::EndOfInput { conn } | Event::Closed { conn, .. } => {
                    return Ok(Some(Arrival::End(self.index_by_slot[conn.index()])));
                }
                _ => {}
            }
        }
        Ok(None)
    }
}

/// Fails if the server has sent nothing for too long since `last`.
pub(super) fn ensure_answers(last: Instant) -> Result<()> {
    let seconds = REPLY_TIMEOUT.as_secs();
    ensure!(
        last.elapsed() < REPLY_TIMEOUT,
        "the server has not answered for {seconds} s"
    );
    Ok(())
}
