//! The null responder with a thread per connection: the model that I/O multiplexing replaces.
//!
//! Each thread blocks in `read`, so there is no poller. A GET is as long as the last SET of its own connection.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;

use anyhow::{Context as _, Result};
use dovetail_testkit::value::request;

use super::{answer_all, bulk};

/// The name that selects this responder in place of a poller.
pub(crate) const THREADS: &str = "threads";

const RECEIVE_BYTES: usize = 64 * 1024;

/// The counters that `INFO` reports, under the same names as the server's.
static SYSCALLS: AtomicU64 = AtomicU64::new(0);
static WAITS: AtomicU64 = AtomicU64::new(0);

/// Serves on `port` of 127.0.0.1 until the process is killed.
pub(super) fn serve(port: u16) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = listener.with_context(|| format!("on port {port}"))?;
    loop {
        let (socket, _) = listener.accept()?;
        WAITS.fetch_add(1, Relaxed);
        // Every connection takes an `accept`, a `setsockopt` and a `close`.
        SYSCALLS.fetch_add(3, Relaxed);

        // An error in the thread ends only its connection, which the client notices.
        let started = thread::Builder::new().spawn(move || answer(socket));
        started.context("starting the thread of a connection")?;
    }
}

fn answer(mut socket: TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let info_request = request(&["INFO", "everything"]);
    let mut received = vec![0; RECEIVE_BYTES];
    let mut value = bulk(16);
    let mut input = Vec::new();
    let mut replies = Vec::new();

    loop {
        WAITS.fetch_add(1, Relaxed);
        SYSCALLS.fetch_add(1, Relaxed);
        match socket.read(&mut received)? {
            0 => return Ok(()),
            len => input.extend_from_slice(&received[..len]),
        }

        if input == info_request {
            replies = info().into_bytes();
            input.clear();
        }
        let used = answer_all(&input, &mut value, &mut replies);
        input.drain(..used.map_err(|_| io::ErrorKind::InvalidData)?);

        if !replies.is_empty() {
            SYSCALLS.fetch_add(1, Relaxed);
            socket.write_all(&replies)?;
            replies.clear();
        }
    }
}

fn info() -> String {
    let syscalls = SYSCALLS.load(Relaxed);
    let waits = WAITS.load(Relaxed);
    let text = format!("poller_syscalls:{syscalls}\r\npoller_waits:{waits}\r\n");
    format!("${}\r\n{text}\r\n", text.len())
}
