//! A TCP proxy that simulates a bad network between two real servers: it can close, silence, delay, slow down or
//! corrupt connections in each direction.
//!
//! Shape: a listener, and two threads per connection, one for each [`Direction`]. [`ProxyConditions`]
//! describe what is wrong in a direction; a [`ProxyFault`] happens once.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::uninterrupted;

/// The largest number of bytes that are forwarded at once.
const PIECE_BYTES: usize = 16 * 1024;
/// The same for a proxy with a delay. Each piece waits for the delay, so small ones would limit the bandwidth.
const DELAYED_PIECE_BYTES: usize = 256 * 1024;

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
    piece_bytes: usize,
    conditions: Mutex<[ProxyConditions; 2]>,
    changed: Condvar,
    open: Mutex<Vec<[TcpStream; 2]>>,
    refuses: AtomicBool,
    is_over: AtomicBool,
    accepted: AtomicU64,
    /// The bytes that the newest connection has carried, per direction.
    carried: [AtomicU64; 2],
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
        Self::start(target, Duration::ZERO, PIECE_BYTES)
    }

    /// Starts a proxy that delays all data by `delay`, and by up to twice that under load. A cut loses the data in flight.
    ///
    /// # Errors
    /// When no port is free.
    pub fn with_delay(target: u16, delay: Duration) -> Result<Self> {
        Self::start(target, delay, DELAYED_PIECE_BYTES)
    }

    fn start(target: u16, delay: Duration, piece_bytes: usize) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("a port for a proxy")?;
        let port = listener.local_addr()?.port();
        let shared = Arc::new(Shared {
            delay,
            piece_bytes,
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
        mut from: &TcpStream,
        mut to: &TcpStream,
    ) -> std::io::Result<()> {
        let mut piece = vec![0; self.piece_bytes];
        let mut carried = 0;
        let mut is_silenced = false;
        loop {
            let len = uninterrupted(|| from.read(&mut piece))?;
            if len == 0 {
                return Ok(());
            }
            if is_silenced {
                continue;
            }
            if !self.delay.is_zero() {
                thread::sleep(self.delay);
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
            carried += bytes.len() as u64;
            self.carried[direction as usize].store(carried, Ordering::SeqCst);
            match fault {
                Some((ProxyFault::Cut, _)) => return Ok(()),
                Some((ProxyFault::Silence, _)) => is_silenced = true,
                _ => {}
            }
            if let Some(most) = conditions.bytes_per_second {
                thread::sleep(Duration::from_micros(len as u64 * 1_000_000 / most));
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
}
