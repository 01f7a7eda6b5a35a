//! A TCP proxy that simulates a bad network between two real servers: it can close, silence, delay, slow down or
//! corrupt connections in each direction.
//!
//! Shape: a listener, and two threads per connection, one for each [`Direction`]. [`ProxyConditions`]
//! describe what is wrong in a direction; a [`ProxyFault`] happens once.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::uninterrupted;

/// The largest number of bytes that are forwarded at once.
const PIECE_BYTES: usize = 16 * 1024;
/// The largest number of pieces that wait for their delay, in one direction of a connection.
const PIECES_IN_FLIGHT: usize = 4096;
/// A connection with a limited bandwidth may make up for this much lost time, so that late wakeups do not slow it down.
const BURST: Duration = Duration::from_millis(20);

/// The direction in which bytes travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To the server behind the proxy.
    ToServer,
    /// From the server behind the proxy.
    FromServer,
}

/// A fault that happens to one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyFault {
    /// The connection is closed.
    Cut,
    /// No more bytes arrive in this direction, but the connection stays open.
    Silence,
    /// One bit of the next byte is flipped.
    FlipBit,
}

/// The faults in one direction of all connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProxyConditions {
    /// No bytes arrive, but the connections stay open.
    pub silent: bool,
    /// The largest number of bytes per second.
    pub bytes_per_second: Option<u64>,
    /// A fault that happens once, to the first connection that has carried this many bytes in this direction.
    pub fault: Option<(ProxyFault, u64)>,
}

impl ProxyConditions {
    /// Conditions with one fault and nothing else.
    #[must_use]
    pub fn with(fault: ProxyFault, at: u64) -> Self {
        Self {
            fault: Some((fault, at)),
            ..Self::default()
        }
    }
}

#[derive(Debug, Default)]
struct Shared {
    delay: Duration,
    conditions: Mutex<[ProxyConditions; 2]>,
    changed: Condvar,
    open: Mutex<Vec<[TcpStream; 2]>>,
    refuses: AtomicBool,
    is_over: AtomicBool,
    accepted: AtomicU64,
    /// The bytes that the newest connection has carried, per direction.
    carried: [AtomicU64; 2],
    /// The same for all connections together.
    carried_by_all: [AtomicU64; 2],
}

/// A proxy in front of a server.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
}

impl Proxy {
    /// Starts a proxy to a port on 127.0.0.1, without any faults.
    ///
    /// # Errors
    /// When no port is free.
    pub fn to(target: u16) -> Result<Self> {
        Self::with_delay(target, Duration::ZERO)
    }

    /// Starts a proxy that delays all data by `delay`, in each direction. A cut loses the data in flight.
    ///
    /// # Errors
    /// When no port is free.
    pub fn with_delay(target: u16, delay: Duration) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("a port for a proxy")?;
        let port = listener.local_addr()?.port();
        let shared = Arc::new(Shared {
            delay,
            ..Shared::default()
        });
        let own = Arc::clone(&shared);
        thread::spawn(move || own.accept(&listener, target));
        Ok(Self { port, shared })
    }

    /// The port on which it listens.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Sets the conditions of one direction.
    pub fn set(&self, direction: Direction, conditions: ProxyConditions) {
        lock(&self.shared.conditions)[direction as usize] = conditions;
        self.shared.changed.notify_all();
    }

    /// Closes all connections.
    pub fn cut(&self) {
        for ends in lock(&self.shared.open).drain(..) {
            close(&ends);
        }
    }

    /// Sets whether new connections are closed at once.
    pub fn refuse(&self, refuses: bool) {
        self.shared.refuses.store(refuses, Ordering::SeqCst);
    }

    /// Whether the planned fault of this direction has happened.
    #[must_use]
    pub fn has_happened(&self, direction: Direction) -> bool {
        lock(&self.shared.conditions)[direction as usize]
            .fault
            .is_none()
    }

    /// The number of accepted connections so far.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.shared.accepted.load(Ordering::SeqCst)
    }

    /// The number of bytes that the newest connection has carried in this direction.
    #[must_use]
    pub fn carried(&self, direction: Direction) -> u64 {
        self.shared.carried[direction as usize].load(Ordering::SeqCst)
    }

    /// The number of bytes that all connections have carried in this direction.
    #[must_use]
    pub fn carried_by_all(&self, direction: Direction) -> u64 {
        self.shared.carried_by_all[direction as usize].load(Ordering::SeqCst)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
        self.shared.changed.notify_all();
        self.cut();
        // A new connection wakes the listener thread, which then ends.
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

impl Shared {
    fn accept(self: Arc<Self>, listener: &TcpListener, target: u16) {
        for client in listener.incoming() {
            if self.is_over.load(Ordering::SeqCst) {
                return;
            }
            if self.refuses.load(Ordering::SeqCst) {
                continue;
            }
            // If the server does not accept, dropping `client` closes the client's connection.
            let server = TcpStream::connect((Ipv4Addr::LOCALHOST, target));
            if let (Ok(client), Ok(server)) = (client, server) {
                self.join(client, server).unwrap_or_default();
            }
        }
    }

    fn join(self: &Arc<Self>, client: TcpStream, server: TcpStream) -> std::io::Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ends = [client.try_clone()?, server.try_clone()?];
        let mut open = lock(&self.open);
        // Checked again under the lock: `refuse` and `cut` may have run since the accept, and must miss no connection.
        if self.refuses.load(Ordering::SeqCst) {
            return Ok(());
        }
        open.push(ends);
        drop(open);
        self.accepted.fetch_add(1, Ordering::SeqCst);
        let ways = [
            (
                Direction::ToServer,
                client.try_clone()?,
                server.try_clone()?,
            ),
            (Direction::FromServer, server, client),
        ];
        for (direction, from, to) in ways {
            self.carried[direction as usize].store(0, Ordering::SeqCst);
            let own = Arc::clone(self);
            thread::spawn(move || {
                // Any error means that the connection has ended.
                own.carry(direction, &from, &to).unwrap_or_default();
                close(&[from, to]);
            });
        }
        Ok(())
    }

    fn carry(
        &self,
        direction: Direction,
        from: &TcpStream,
        mut to: &TcpStream,
    ) -> std::io::Result<()> {
        let mut from: Box<dyn Read> = if self.delay.is_zero() {
            Box::new(from)
        } else {
            Box::new(Delayed::new(from.try_clone()?, self.delay))
        };
        let mut piece = vec![0; PIECE_BYTES];
        let mut carried = 0;
        let mut is_silenced = false;
        // When the bandwidth allows the next piece.
        let mut free_at = Instant::now();
        loop {
            let len = uninterrupted(|| from.read(&mut piece))?;
            if len == 0 {
                return Ok(());
            }
            if is_silenced {
                continue;
            }
            let conditions = self.wait_for_passage(direction);
            let mut bytes = &mut piece[..len];
            let fault = self.take_fault(direction, carried, len);
            if let Some((ProxyFault::FlipBit, at)) = fault {
                bytes[at] ^= 1;
            } else if let Some((_, at)) = fault {
                bytes = &mut bytes[..at];
            }
            to.write_all(bytes)?;
            self.carried_by_all[direction as usize].fetch_add(bytes.len() as u64, Ordering::SeqCst);
            carried += bytes.len() as u64;
            self.carried[direction as usize].store(carried, Ordering::SeqCst);
            match fault {
                Some((ProxyFault::Cut, _)) => return Ok(()),
                Some((ProxyFault::Silence, _)) => is_silenced = true,
                _ => {}
            }
            if let Some(most) = conditions.bytes_per_second {
                let now = Instant::now();
                let needed = Duration::from_micros(len as u64 * 1_000_000 / most);
                free_at = free_at.max(now.checked_sub(BURST).unwrap_or(now)) + needed;
                thread::sleep(free_at.saturating_duration_since(now));
            }
        }
    }

    /// Takes the planned fault if it lies within the next `len` bytes of a connection, or before them.
    /// Returns it with its offset in these bytes.
    fn take_fault(
        &self,
        direction: Direction,
        carried: u64,
        len: usize,
    ) -> Option<(ProxyFault, usize)> {
        let fault = &mut lock(&self.conditions)[direction as usize].fault;
        let (what, at) = fault.take_if(|(_, at)| *at < carried + len as u64)?;
        Some((what, usize::try_from(at.saturating_sub(carried)).ok()?))
    }

    /// Waits until the proxy may pass bytes on in this direction. Returns the conditions that apply to them.
    fn wait_for_passage(&self, direction: Direction) -> ProxyConditions {
        let is_silent = |conditions: &mut [ProxyConditions; 2]| {
            conditions[direction as usize].silent && !self.is_over.load(Ordering::SeqCst)
        };
        let conditions = self.changed.wait_while(lock(&self.conditions), is_silent);
        conditions.unwrap_or_else(PoisonError::into_inner)[direction as usize]
    }
}

/// The bytes of a socket, each a fixed time after it has arrived. A thread notes the arrivals, so that a piece does not
/// also wait for the delay of the piece before it.
struct Delayed(Receiver<(Instant, Vec<u8>)>);

impl Delayed {
    fn new(mut from: TcpStream, delay: Duration) -> Self {
        let (arrived, pieces) = sync_channel(PIECES_IN_FLIGHT);
        thread::spawn(move || {
            let mut piece = vec![0; PIECE_BYTES];
            while let Ok(len @ 1..) = uninterrupted(|| from.read(&mut piece)) {
                let due = Instant::now() + delay;
                if arrived.send((due, piece[..len].to_vec())).is_err() {
                    return;
                }
            }
        });
        Self(pieces)
    }
}

impl Read for Delayed {
    /// Reads one piece. `into` must have room for `PIECE_BYTES`.
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let Ok((due, piece)) = self.0.recv() else {
            return Ok(0);
        };
        thread::sleep(due.saturating_duration_since(Instant::now()));
        into[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}

fn close(ends: &[TcpStream; 2]) {
    for end in ends {
        // It may be closed already.
        end.shutdown(Shutdown::Both).unwrap_or_default();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Client};

    /// The port of an echo server, which serves one connection after the other.
    fn echo() -> std::io::Result<u16> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = listener.local_addr()?.port();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                std::io::copy(&mut &stream, &mut &stream).unwrap_or_default();
            }
        });
        Ok(port)
    }

    #[test]
    fn after_a_cut_only_new_connections_work_and_only_if_they_are_not_refused() {
        let proxy = Proxy::with_delay(echo().unwrap(), Duration::from_millis(1)).unwrap();
        let connect = || Client::connect(&Address::local(proxy.port())).unwrap();
        let answers = |client: &mut Client| client.say("PING").is_ok();
        let mut before = connect();
        assert!(answers(&mut before));
        proxy.refuse(true);
        proxy.cut();
        assert!(!answers(&mut before));
        assert!(!answers(&mut connect()));
        proxy.refuse(false);
        assert!(answers(&mut connect()));
        assert!(!answers(&mut before));
    }

    #[test]
    fn delayed_bytes_arrive_complete_and_in_order() {
        let proxy = Proxy::with_delay(echo().unwrap(), Duration::from_millis(1)).unwrap();
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, proxy.port())).unwrap();
        let sent: Vec<u8> = (0..251).cycle().take(3 * PIECE_BYTES).collect();
        stream.write_all(&sent).unwrap();
        let mut echoed = vec![0; sent.len()];
        stream.read_exact(&mut echoed).unwrap();
        assert_eq!(echoed, sent);
    }
}
