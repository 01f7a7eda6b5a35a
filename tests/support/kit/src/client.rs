//! A simple blocking client: sends raw bytes or commands, and returns replies as [`Value`].

use std::fmt;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::deadline::{TIMEOUT, until};
use crate::value::{Value, escape, request, write_request};

/// The most bytes of one read from a socket.
const READ_BYTES: usize = 64 * 1024;

/// The address of a server.
#[derive(Clone, Debug)]
pub enum Address {
    /// A TCP socket.
    Tcp(SocketAddr),
    /// A unix socket.
    Unix(PathBuf),
    /// A TCP socket, with TLS.
    Tls(SocketAddr, Arc<ClientConfig>),
}

impl Address {
    /// 127.0.0.1 and a port.
    #[must_use]
    pub fn local(port: u16) -> Self {
        Self::Tcp(SocketAddr::from(([127, 0, 0, 1], port)))
    }
}

#[derive(Debug)]
enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    fn open(address: &Address, timeout: Duration) -> std::io::Result<Self> {
        match address {
            Address::Tcp(address) => Self::over(TcpStream::connect(address)?, None, timeout),
            Address::Tls(address, config) => {
                let host = ServerName::from(address.ip());
                let tls = ClientConnection::new(Arc::clone(config), host);
                let tls = tls.map_err(std::io::Error::other)?;
                Self::over(TcpStream::connect(address)?, Some(tls), timeout)
            }
            Address::Unix(path) => {
                let stream = UnixStream::connect(path)?;
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                Ok(Self::Unix(stream))
            }
        }
    }

    fn over(
        socket: TcpStream,
        tls: Option<ClientConnection>,
        timeout: Duration,
    ) -> std::io::Result<Self> {
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        let Some(tls) = tls else {
            return Ok(Self::Tcp(socket));
        };
        let mut stream = StreamOwned::new(tls, socket);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock)?;
        }
        Ok(Self::Tls(Box::new(stream)))
    }

    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.read(into),
            Self::Unix(stream) => stream.read(into),
            Self::Tls(stream) => stream.read(into),
        }
    }

    fn write_all(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.write_all(bytes),
            Self::Unix(stream) => stream.write_all(bytes),
            Self::Tls(stream) => {
                stream.write_all(bytes)?;
                stream.flush()
            }
        }
    }

    fn finish_sending(&mut self) -> std::io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.shutdown(Shutdown::Write),
            Self::Unix(stream) => stream.shutdown(Shutdown::Write),
            Self::Tls(stream) => {
                stream.conn.send_close_notify();
                stream.flush()?;
                stream.sock.shutdown(Shutdown::Write)
            }
        }
    }

    fn set_read_timeout(&self, timeout: Duration) -> std::io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.set_read_timeout(Some(timeout)),
            Self::Unix(stream) => stream.set_read_timeout(Some(timeout)),
            Self::Tls(stream) => stream.sock.set_read_timeout(Some(timeout)),
        }
    }
}

/// A connection to a server.
pub struct Client {
    stream: Stream,
    /// `buffer[taken..filled]` is received and not yet read. The rest stays allocated, so a read copies and clears nothing.
    buffer: Vec<u8>,
    taken: usize,
    filled: usize,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("unread", &escape(self.unread()))
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Connects.
    ///
    /// # Errors
    /// When the connection is refused.
    pub fn connect(address: &Address) -> Result<Self> {
        Self::connect_with_timeout(address, TIMEOUT)
    }

    /// Connects. Each later read or write fails after `timeout`.
    ///
    /// # Errors
    /// When the connection is refused.
    pub fn connect_with_timeout(address: &Address, timeout: Duration) -> Result<Self> {
        let stream =
            Stream::open(address, timeout).with_context(|| format!("connecting to {address:?}"))?;
        Ok(Self::of(stream))
    }

    /// Uses a connected socket, and makes the handshake of `tls`. Each read or write fails after `timeout`.
    ///
    /// # Errors
    /// When the handshake fails.
    pub fn over(
        socket: TcpStream,
        tls: Option<ClientConnection>,
        timeout: Duration,
    ) -> Result<Self> {
        let stream = Stream::over(socket, tls, timeout).context("the TLS handshake has failed")?;
        Ok(Self::of(stream))
    }

    fn of(stream: Stream) -> Self {
        Self {
            stream,
            buffer: Vec::new(),
            taken: 0,
            filled: 0,
        }
    }

    /// Connects and switches to RESP3.
    ///
    /// # Errors
    /// When the connection is refused, or HELLO fails.
    pub fn connect_resp3(address: &Address) -> Result<Self> {
        let mut client = Self::connect(address)?;
        let hello = client.call(&["HELLO", "3"])?;
        if hello.is_error() {
            bail!("HELLO 3 answered {hello}");
        }
        Ok(client)
    }

    /// Sends bytes as they are.
    ///
    /// # Errors
    /// When the connection is gone.
    pub fn send_raw(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes).context("sending")
    }

    /// Sends one command as an array of bulk strings.
    ///
    /// # Errors
    /// When the connection is gone.
    pub fn send<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<()> {
        self.send_raw(&request(args))
    }

    /// Reads one reply or push.
    ///
    /// # Errors
    /// When it takes too long, is malformed, or the connection closes.
    pub fn read(&mut self) -> Result<Value> {
        loop {
            if let Some(value) = self.take()? {
                return Ok(value);
            }
            if self.fill()? == 0 {
                bail!(
                    "the server closed the connection; unread: {}",
                    escape(self.unread())
                );
            }
        }
    }

    /// Takes all bytes that have arrived, without decoding them, and waits for at least one.
    ///
    /// # Errors
    /// When that takes too long, or the connection closes.
    pub fn read_raw(&mut self) -> Result<&[u8]> {
        if self.unread().is_empty() && self.fill()? == 0 {
            bail!("the server closed the connection");
        }
        let from = std::mem::replace(&mut self.taken, self.filled);
        Ok(&self.buffer[from..self.filled])
    }

    /// Reads `count` replies.
    ///
    /// # Errors
    /// As `read`.
    pub fn read_many(&mut self, count: usize) -> Result<Vec<Value>> {
        (0..count).map(|_| self.read()).collect()
    }

    /// Sends a command and reads one reply.
    ///
    /// # Errors
    /// As `send` and `read`.
    pub fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value> {
        self.send(args)?;
        self.read()
    }

    /// Sends a command and reads one reply. The arguments in `line` are separated by single spaces.
    ///
    /// # Errors
    /// As `call`.
    pub fn say(&mut self, line: &str) -> Result<Value> {
        self.call(&line.split(' ').collect::<Vec<_>>())
    }

    /// Like [`Self::say`], for a command that must succeed.
    ///
    /// # Errors
    /// As `call`, and when the reply is an error.
    pub fn run(&mut self, line: &str) -> Result<Value> {
        let reply = self.say(line).with_context(|| format!("{line:.100}"))?;
        if reply.is_error() {
            bail!("{line:.100}: {reply}");
        }
        Ok(reply)
    }

    /// Sends a command and checks that the reply has exactly these bytes.
    ///
    /// # Errors
    /// As `call`, and when the reply differs.
    pub fn expect(&mut self, line: &str, reply: &str) -> Result<()> {
        let got = self.say(line)?.encode();
        if got != reply.as_bytes() {
            bail!(
                "{line}: got {}, want {}",
                escape(&got),
                escape(reply.as_bytes())
            );
        }
        Ok(())
    }

    /// Sends all commands at once, then reads one reply for each.
    ///
    /// # Errors
    /// As `send` and `read`.
    pub fn pipeline<A: AsRef<[u8]>>(&mut self, commands: &[Vec<A>]) -> Result<Vec<Value>> {
        let mut bytes = Vec::new();
        for args in commands {
            write_request(args, &mut bytes);
        }
        self.send_raw(&bytes)?;
        self.read_many(commands.len())
    }

    /// Closes the sending direction; replies can still be read.
    ///
    /// # Errors
    /// When the connection is gone.
    pub fn finish_sending(&mut self) -> Result<()> {
        self.stream
            .finish_sending()
            .context("closing the sending half")
    }

    /// Reads until the server closes or resets the connection.
    ///
    /// # Errors
    /// When that takes too long.
    pub fn read_to_close(&mut self) -> Result<Vec<u8>> {
        loop {
            match self.fill() {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if was_reset(&error) => break,
                Err(error) => return Err(error),
            }
        }
        let rest = self.unread().to_vec();
        self.taken = self.filled;
        Ok(rest)
    }

    /// Sends PING and returns everything that arrives before its reply.
    ///
    /// # Errors
    /// As `read`. Does not work inside MULTI, where PING is queued.
    pub fn drain(&mut self, token: &str) -> Result<Vec<Value>> {
        self.send(&["PING", token])?;
        let plain = Value::bulk(token);
        let subscribed = Value::bulks(&["pong", token]);
        let mut before = Vec::new();
        loop {
            let value = self.read()?;
            if value == plain || value == subscribed {
                return Ok(before);
            }
            before.push(value);
        }
    }

    /// Waits until the server has `count` clients, this one included. A server notices only after a while
    /// that a client has disconnected, and until then counts its subscriptions, say.
    ///
    /// # Errors
    /// When the deadline passes or the connection fails.
    pub fn await_clients(&mut self, count: usize) -> Result<()> {
        until(&format!("the server has {count} clients"), || {
            let connected: usize = self.info_of("clients")?.parse("connected_clients")?;
            Ok((connected == count).then_some(()))
        })
    }

    /// Sets the timeout of reads.
    ///
    /// # Errors
    /// When the connection is gone.
    pub fn set_timeout(&mut self, timeout: Duration) -> Result<()> {
        self.stream
            .set_read_timeout(timeout)
            .context("setting the read timeout")
    }

    /// The bytes received and not yet read.
    #[must_use]
    pub fn unread(&self) -> &[u8] {
        &self.buffer[self.taken..self.filled]
    }

    /// This side's TCP address as CLIENT LIST shows it; empty for a unix socket.
    ///
    /// # Errors
    /// When the connection is gone.
    pub fn local_address(&self) -> Result<String> {
        match &self.stream {
            Stream::Tcp(stream) => Ok(stream.local_addr()?.to_string()),
            Stream::Tls(stream) => Ok(stream.sock.local_addr()?.to_string()),
            Stream::Unix(_) => Ok(String::new()),
        }
    }

    fn take(&mut self) -> Result<Option<Value>> {
        match Value::decode(self.unread()) {
            Ok(Some((value, length))) => {
                self.taken += length;

                Ok(Some(value))
            }
            Ok(None) => Ok(None),
            Err(bad) => bail!(
                "malformed reply ({} at offset {}): {}",
                bad.what,
                bad.at,
                escape(self.unread())
            ),
        }
    }

    /// Receives all available bytes, and waits for at least one. Returns 0 if the connection is closed.
    fn fill(&mut self) -> Result<usize> {
        if self.taken > 0 {
            self.buffer.copy_within(self.taken..self.filled, 0);
            self.filled -= self.taken;
            self.taken = 0;
        }
        let end = self.filled + READ_BYTES;
        if self.buffer.len() < end {
            self.buffer.resize(end, 0);
        }
        loop {
            match self.stream.read(&mut self.buffer[self.filled..end]) {
                Ok(count) => {
                    self.filled += count;
                    return Ok(count);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
                {
                    bail!("no reply in time; unread: {}", escape(self.unread()));
                }
                Err(error) => return Err(error).context("receiving"),
            }
        }
    }
}

fn was_reset(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|e| {
        matches!(
            e.kind(),
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof
        )
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn replies_that_span_several_reads_arrive_in_order() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = Client::connect(&Address::Tcp(listener.local_addr().unwrap())).unwrap();
        let replies = [
            Value::ok(),
            Value::Bulk(vec![b'x'; 3 * READ_BYTES]),
            Value::Integer(-5),
        ];
        let mut bytes: Vec<u8> = replies.iter().flat_map(Value::encode).collect();
        bytes.push(b'!');
        let server = std::thread::spawn(move || listener.accept()?.0.write_all(&bytes));
        assert_eq!(client.read_many(3).unwrap(), replies);
        assert_eq!(client.read_raw().unwrap(), b"!");
        assert!(client.read_raw().is_err());
        server.join().unwrap().unwrap();
    }
}
