//! An append-only log outside the primary, which stands in for Kafka or NATS JetStream.
//!
//! It has one partition, lives in the memory of the benchmark, and is reached over TCP. The first byte of a connection
//! is [`APPEND`] or [`READ`]. The producer sends records: a length in 8 bytes, then that many bytes. A consumer gets the
//! contents of all records from the beginning, and then each new one. A record that arrives in part is dropped.

use std::io::{self, BufReader, Read, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

pub(super) const APPEND: u8 = b'A';
pub(super) const READ: u8 = b'R';

/// A running log. It stops on drop.
#[derive(Debug)]
pub(super) struct Log {
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    bytes: Vec<u8>,
    has_producer_gone: bool,
    is_stopped: bool,
}

/// Encodes a record for a connection that began with [`APPEND`].
pub(super) fn record(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u64).to_be_bytes(), bytes].concat()
}

impl Log {
    pub(super) fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let log = Self {
            port: listener.local_addr()?.port(),
            shared: Arc::default(),
        };
        let shared = Arc::clone(&log.shared);
        thread::spawn(move || {
            let streams = listener.incoming().map_while(Result::ok);
            for stream in streams.take_while(|_| !shared.lock().is_stopped) {
                let shared = Arc::clone(&shared);
                // An error only means that the connection has ended.
                thread::spawn(move || shared.serve(stream).ok());
            }
        });
        Ok(log)
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// The bytes in the log, once the producer's connection has ended.
    pub(super) fn final_len(&self) -> Option<u64> {
        let state = self.shared.lock();
        state.has_producer_gone.then_some(state.bytes.len() as u64)
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.shared.lock().is_stopped = true;
        self.shared.changed.notify_all();
        // A new connection wakes the listener's thread, which then ends.
        TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).ok();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut role = [0];
        stream.read_exact(&mut role)?;
        match role {
            [READ] => self.feed(stream),
            [APPEND] => {
                let ended = self.append(BufReader::new(stream));
                self.lock().has_producer_gone = true;
                ended
            }
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    fn append(&self, mut producer: impl Read) -> io::Result<()> {
        loop {
            let mut len = [0; 8];
            producer.read_exact(&mut len)?;
            let len = u64::from_be_bytes(len);
            let mut bytes = Vec::new();
            if (producer.by_ref().take(len).read_to_end(&mut bytes)? as u64) < len {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.lock().bytes.extend(bytes);
            self.changed.notify_all();
        }
    }

    fn feed(&self, mut consumer: TcpStream) -> io::Result<()> {
        let mut sent = 0;
        loop {
            let has_nothing = |state: &mut State| state.bytes.len() == sent && !state.is_stopped;
            let state = self.changed.wait_while(self.lock(), has_nothing);
            let state = state.unwrap_or_else(PoisonError::into_inner);
            if state.is_stopped {
                return Ok(());
            }
            let bytes = state.bytes[sent..].to_vec();
            drop(state);
            consumer.write_all(&bytes)?;
            sent += bytes.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::load::wait_until;

    #[test]
    fn consumer_gets_the_whole_records_after_the_producer_has_gone() {
        let log = Log::start().unwrap();
        let connect = || TcpStream::connect((Ipv4Addr::LOCALHOST, log.port())).unwrap();
        let torn = &record(b"three")[..10];
        let sent = [&[APPEND][..], &record(b"one"), &record(b"two"), torn];
        connect().write_all(&sent.concat()).unwrap();
        let has_gone = || Ok(log.final_len().is_some());
        wait_until(Duration::from_secs(60), "the log waits", has_gone).unwrap();
        assert_eq!(log.final_len(), Some(6));
        let mut consumer = connect();
        consumer.write_all(&[READ]).unwrap();
        let mut bytes = [0; 6];
        consumer.read_exact(&mut bytes).unwrap();
        assert_eq!(&bytes, b"onetwo");
    }
}
