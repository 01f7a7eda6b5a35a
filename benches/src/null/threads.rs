//! The null responder with a thread per connection: the model that I/O multiplexing replaces.
//!
//! Each thread blocks in `read`, so there is no poller.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::thread;

use anyhow::{Context as _, Result};
use dovetail_resp::split_header;

use super::{FIRST_VALUE_BYTES, INFO, answer_all, bulk, bulk_len, info};

/// The name that selects this responder in place of a poller.
pub(crate) const THREADS: &str = "threads";

const RECEIVE_BYTES: usize = 64 * 1024;

/// The counters that `INFO` reports.
static SYSCALLS: AtomicU64 = AtomicU64::new(0);
static WAITS: AtomicU64 = AtomicU64::new(0);

/// The length of the last value that any connection has set.
static VALUE_BYTES: AtomicUsize = AtomicUsize::new(FIRST_VALUE_BYTES);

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
    let mut received = vec![0; RECEIVE_BYTES];
    let mut value = Vec::new();
    let mut input = Vec::new();
    let mut replies = Vec::new();

    loop {
        // Both calls of a request are counted before its reply, so an INFO that follows the reply includes them.
        let read = socket.read(&mut received);
        WAITS.fetch_add(1, Relaxed);
        SYSCALLS.fetch_add(1, Relaxed);
        match read? {
            0 => return Ok(()),
            len => input.extend_from_slice(&received[..len]),
        }

        if input == INFO {
            replies = info(SYSCALLS.load(Relaxed), WAITS.load(Relaxed));
            input.clear();
        }

        let value_bytes = VALUE_BYTES.load(Relaxed);
        if value.len() != bulk_len(value_bytes) {
            value = bulk(value_bytes);
        }
        let used = answer_all(&input, &mut value, &mut replies);
        input.drain(..used.map_err(|_| io::ErrorKind::InvalidData)?);
        if value.len() != bulk_len(value_bytes)
            && let Ok((set_bytes, _)) = split_header(&value, b'$')
        {
            VALUE_BYTES.store(set_bytes, Relaxed);
        }

        if !replies.is_empty() {
            SYSCALLS.fetch_add(1, Relaxed);
            socket.write_all(&replies)?;
            replies.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Client;

    #[test]
    fn get_is_as_long_as_the_last_set_of_any_connection() -> Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let connect = || -> Result<Client> {
            let client = Client::connect(listener.local_addr()?)?;
            let (socket, _) = listener.accept()?;
            thread::spawn(move || answer(socket));
            Ok(client)
        };
        let (mut reader, mut writer) = (connect()?, connect()?);

        assert_eq!(reader.call(&["GET", "k"])?.text().len(), FIRST_VALUE_BYTES);
        writer.call(&["SET", "k", "abc"])?;
        assert_eq!(reader.call(&["GET", "k"])?.text(), "xxx");
        assert!(reader.info("everything")?.integer("poller_waits")? >= 4);
        Ok(())
    }
}
