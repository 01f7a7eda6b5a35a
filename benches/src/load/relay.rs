//! A TCP proxy between two servers that can cut the link and delay the data.
//!
//! One thread accepts connections; each connection has two more threads, one per direction. A cut
//! closes both sockets of every connection, and connections made during a cut are closed at once.
//! Data that were not forwarded before the cut are lost, as on a real network.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result};

/// The most bytes that are forwarded at once.
const CHUNK_BYTES: usize = 256 * 1024;

/// A TCP proxy in front of one server.
#[derive(Debug)]
pub(crate) struct Relay {
    /// The address that clients must use instead of the server's.
    pub(crate) addr: SocketAddr,
    state: LinkState,
    thread: Option<JoinHandle<()>>,
}

#[derive(Clone, Debug, Default)]
struct LinkState {
    is_cut: Arc<AtomicBool>,
    is_closing: Arc<AtomicBool>,
    /// Both sockets of every connection since the last cut.
    sockets: Arc<Mutex<Vec<TcpStream>>>,
}

impl Relay {
    /// Opens a proxy to `target` that delays all data by `delay`, and by up to twice that under load.
    pub(crate) fn open(target: SocketAddr, delay: Duration) -> Result<Self> {
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("opening the port of a proxy")?;
        let addr = listener.local_addr()?;
        let state = LinkState::default();
        let shared = state.clone();
        let thread = thread::spawn(move || {
            for incoming in listener.incoming().flatten() {
                if shared.is_closing.load(Ordering::SeqCst) {
                    return;
                }
                // If the server is down, the client's connection is closed.
                shared.add_connection(&incoming, target, delay).ok();
            }
        });
        Ok(Self {
            addr,
            state,
            thread: Some(thread),
        })
    }

    /// A flag that is set while the link is cut.
    pub(crate) fn is_cut(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.state.is_cut)
    }

    /// Closes all connections and refuses new ones.
    pub(crate) fn cut(&self) {
        self.state.is_cut.store(true, Ordering::SeqCst);
        for socket in self.state.sockets().drain(..) {
            // The connection may be closed already.
            socket.shutdown(Shutdown::Both).ok();
        }
    }

    /// Ends a cut: the proxy accepts connections again.
    pub(crate) fn restore(&self) {
        self.state.is_cut.store(false, Ordering::SeqCst);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state.is_closing.store(true, Ordering::SeqCst);
        self.cut();
        // Connect once to wake the accepting thread: it checks the stop flag only after an accept.
        if TcpStream::connect(self.addr).is_ok()
            && let Some(thread) = self.thread.take()
        {
            thread.join().ok();
        }
    }
}

impl LinkState {
    fn add_connection(
        &self,
        incoming: &TcpStream,
        target: SocketAddr,
        delay: Duration,
    ) -> io::Result<()> {
        // Hold the lock until both sockets are in the list: a cut that starts now must close them, too.
        let mut sockets = self.sockets();
        if self.is_cut.load(Ordering::SeqCst) {
            return Ok(());
        }
        let outgoing = TcpStream::connect(target)?;
        for (from, to) in [(incoming, &outgoing), (&outgoing, incoming)] {
            to.set_nodelay(true)?;
            sockets.push(to.try_clone()?);
            let from = from.try_clone()?;
            let to = to.try_clone()?;
            let state = self.clone();
            thread::spawn(move || state.forward(from, to, delay));
        }
        Ok(())
    }

    /// Forwards data until one side closes the connection, then closes the other side.
    fn forward(&self, mut from: TcpStream, mut to: TcpStream, delay: Duration) {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = from.read(&mut chunk) {
            if !delay.is_zero() {
                thread::sleep(delay);
            }
            if self.is_cut.load(Ordering::SeqCst) || to.write_all(&chunk[..count]).is_err() {
                break;
            }
        }
        for socket in [&from, &to] {
            socket.shutdown(Shutdown::Both).ok();
        }
    }

    /// A thread that panicked cannot leave the list of sockets in an invalid state, so a poisoned lock is usable.
    fn sockets(&self) -> MutexGuard<'_, Vec<TcpStream>> {
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An echo server. It serves one connection after the other.
    fn echo() -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut chunk = [0; 64];
                while let Ok(count @ 1..) = stream.read(&mut chunk) {
                    stream.write_all(&chunk[..count]).unwrap();
                }
            }
        });
        addr
    }

    fn connect(relay: &Relay) -> TcpStream {
        let stream = TcpStream::connect(relay.addr).unwrap();
        let timeout = Some(Duration::from_secs(30));
        stream.set_read_timeout(timeout).unwrap();
        stream
    }

    fn answers(stream: &mut TcpStream) -> bool {
        let mut got = [0; 2];
        stream.write_all(b"ho").is_ok() && stream.read_exact(&mut got).is_ok() && got == *b"ho"
    }

    #[test]
    fn cut_closes_connections_and_refuses_new_ones_until_restore() {
        let relay = Relay::open(echo(), Duration::from_millis(1)).unwrap();
        let mut before = connect(&relay);
        assert!(answers(&mut before));
        relay.cut();
        assert!(!answers(&mut before));
        assert!(!answers(&mut connect(&relay)));
        relay.restore();
        assert!(answers(&mut connect(&relay)));
        assert!(!answers(&mut before));
    }
}
