//! A blocking client that sends single commands and fills a server with keys.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};

use super::replies::{ReplyCounts, Scanner};
use super::request::Request;

/// How long the client waits for a connection or a reply.
const TIMEOUT: Duration = Duration::from_secs(120);

/// When it fills a server, the client sends this many bytes of requests before it reads the replies. The replies
/// must fit into the socket buffers meanwhile.
const CHUNK_BYTES: usize = 32 * 1024;

/// The command that writes one key of a dataset of strings.
pub(crate) const SET: &str = "SET key:__key__ __data__";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// A simple or bulk string; `None` for nil.
    Text(Option<Vec<u8>>),
    Number(i64),
    Error(String),
    Many(Vec<Self>),
}

impl Reply {
    /// The elements of an array reply; empty for any other reply.
    pub(crate) fn elements(&self) -> &[Self] {
        match self {
            Self::Many(elements) => elements,
            _ => &[],
        }
    }

    /// The strings among the elements of an array reply.
    pub(crate) fn texts(&self) -> Vec<String> {
        let elements = self.elements().iter().cloned();
        elements.flat_map(Self::into_text).collect()
    }

    /// The text of a string reply. Fails for any other reply.
    pub(crate) fn into_text(self) -> Result<String> {
        match self {
            Self::Text(Some(bytes)) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            other => bail!("expected a string, the server answered {other:?}"),
        }
    }
}

/// Lines of the form `name:value`, as `INFO` and the files of `/proc` have them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields(pub(crate) String);

impl Fields {
    pub(crate) fn field<'a>(&'a self, name: &str) -> Option<&'a str> {
        let value = |line: &'a str| line.strip_prefix(name)?.strip_prefix(':');
        self.0.lines().find_map(value).map(str::trim)
    }

    /// The number at the start of the value of field `name`. Fails if there is none.
    pub(crate) fn integer(&self, name: &str) -> Result<u64> {
        let value = self.field(name);
        let number = value.and_then(|value| value.split(' ').next()?.parse().ok());
        number.with_context(|| format!("the field {name} is not reported"))
    }
}

#[derive(Debug)]
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    scanner: Scanner,
}

impl Client {
    pub(crate) fn connect(addr: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&addr, TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self {
            stream: BufReader::with_capacity(64 * 1024, stream),
            scanner: Scanner::default(),
        })
    }

    /// Sends one command and reads its reply, which may be an error.
    pub(crate) fn ask(&mut self, args: &[&str]) -> Result<Reply> {
        let mut request = Vec::new();
        encode(args, &mut request);
        self.send_requests(&request)?;
        self.answer()
    }

    /// Sends one command, and fails if the reply is an error.
    pub(crate) fn call(&mut self, args: &[&str]) -> Result<Reply> {
        match self.ask(args)? {
            Reply::Error(text) => bail!("{}: {text}", args.join(" ")),
            reply => Ok(reply),
        }
    }

    /// Sends one command, and fails unless the reply is a number.
    pub(crate) fn call_for_number(&mut self, args: &[&str]) -> Result<u64> {
        match self.call(args)? {
            Reply::Number(number) => Ok(u64::try_from(number)?),
            other => bail!("{}: unexpected reply {other:?}", args.join(" ")),
        }
    }

    /// Changes a directive with CONFIG SET.
    pub(crate) fn configure(&mut self, directive: &str, value: &str) -> Result<()> {
        self.call(&["CONFIG", "SET", directive, value]).map(drop)
    }

    /// A section of `INFO`.
    pub(crate) fn info(&mut self, section: &str) -> Result<Fields> {
        Ok(Fields(self.call(&["INFO", section])?.into_text()?))
    }

    /// Reads `used_memory` from INFO; `None` if the server does not report it.
    pub(crate) fn used_memory(&mut self) -> Result<Option<u64>> {
        Ok(self.info("memory")?.integer("used_memory").ok())
    }

    /// The server's own version from `INFO`, in preference to the Redis version that compatible servers also report.
    pub(crate) fn product_version(&mut self) -> String {
        let info = self.info("server").unwrap_or_default();
        for product in ["dovetail", "valkey", "redis"] {
            if let Some(version) = info.field(&format!("{product}_version")) {
                return format!("{product} {version}");
            }
        }
        "none".to_owned()
    }

    /// Fails unless the server has exactly this many keys.
    pub(crate) fn ensure_keys(&mut self, expected: u32) -> Result<()> {
        let keys = self.call_for_number(&["DBSIZE"])?;
        ensure!(
            keys == u64::from(expected),
            "the server has {keys} keys instead of {expected}"
        );
        Ok(())
    }

    /// Makes the server a replica of the server at `primary`. Does not wait for the resync.
    pub(crate) fn follow(&mut self, primary: SocketAddr) -> Result<()> {
        let host = primary.ip().to_string();
        let port = primary.port().to_string();
        self.call(&["REPLICAOF", &host, &port]).map(drop)
    }

    /// Whether the server is a replica whose link to its primary is up.
    pub(crate) fn has_primary(&mut self) -> Result<bool> {
        Ok(self.info("replication")?.field("master_link_status") == Some("up"))
    }

    /// Sends encoded requests, and does not wait for their replies.
    pub(crate) fn send_requests(&mut self, requests: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(requests)
    }

    pub(crate) fn answer(&mut self) -> Result<Reply> {
        self.read_reply(0)
    }

    /// Reads and counts the next `replies` replies.
    pub(crate) fn count_replies(&mut self, replies: u64, counts: &mut ReplyCounts) -> Result<()> {
        let mut missing = replies;
        while missing > 0 {
            let bytes = self.stream.fill_buf()?;
            ensure!(!bytes.is_empty(), "the server closed the connection");
            let taken = bytes.len();
            let came = self.scanner.feed(bytes, counts)?;
            self.stream.consume(taken);
            missing = missing.saturating_sub(came);
        }
        Ok(())
    }

    /// Sends a command with placeholders `times` times, with `__key__` counting up from 0.
    pub(crate) fn repeat_command(&mut self, times: u32, command: &str, bytes: usize) -> Result<()> {
        let request = Request::parse(command, bytes)?;
        self.send_each(times, |number, out| request.write_numbered(number, out))
    }

    /// Sends `times` requests; `write` encodes each from its number. Fails if the server replies with an error.
    pub(crate) fn send_each(
        &mut self,
        times: u32,
        mut write: impl FnMut(u32, &mut Vec<u8>),
    ) -> Result<()> {
        let mut counts = ReplyCounts::default();
        let mut requests = Vec::with_capacity(2 * CHUNK_BYTES);
        let mut next = 0;
        while next < times {
            requests.clear();
            let from = next;
            while next < times && requests.len() < CHUNK_BYTES {
                write(next, &mut requests);
                next += 1;
            }
            self.send_requests(&requests)?;
            self.count_replies(u64::from(next - from), &mut counts)?;
            counts.ensure_accepted()?;
        }
        Ok(())
    }

    /// Asks for a snapshot as `redis-cli --rdb` does, and discards it. The server must send it without a file.
    pub(crate) fn discard_snapshot(mut self) -> Result<()> {
        self.call(&["REPLCONF", "capa", "eof"])?;
        self.call(&["REPLCONF", "rdb-only", "1"])?;
        self.send_requests(b"SYNC\r\n")?;
        let mut line = String::new();
        while line.trim().is_empty() {
            ensure!(self.stream.read_line(&mut line)? > 0, "no snapshot comes");
        }
        let mark = line.trim().strip_prefix("$EOF:");
        let mark = mark.with_context(|| format!("a snapshot begins with {line:?}"))?;
        let mut tail = Vec::new();
        while !tail.ends_with(mark.as_bytes()) {
            let bytes = self.stream.fill_buf()?;
            let len = bytes.len();
            ensure!(len > 0, "the snapshot is incomplete");
            tail.drain(..tail.len().saturating_sub(mark.len()));
            tail.extend_from_slice(&bytes[len.saturating_sub(mark.len())..]);
            self.stream.consume(len);
        }
        Ok(())
    }

    fn read_reply(&mut self, depth: usize) -> Result<Reply> {
        let mut line = String::new();
        let read = self.stream.read_line(&mut line);
        read.context("reading a reply")?;
        let line = line.strip_suffix("\r\n");
        let line = line.context("the server closed the connection")?;
        let (kind, body) = line.split_at_checked(1).context("an empty reply line")?;
        match kind {
            "+" => Ok(Reply::Text(Some(body.as_bytes().to_vec()))),
            "-" => Ok(Reply::Error(body.to_owned())),
            ":" => Ok(Reply::Number(body.parse()?)),
            "$" | "*" if body == "-1" => Ok(Reply::Text(None)),
            "$" => {
                let mut bytes = vec![0; body.parse::<usize>()? + 2];
                self.stream.read_exact(&mut bytes)?;
                bytes.truncate(bytes.len() - 2);
                Ok(Reply::Text(Some(bytes)))
            }
            "*" if depth < 8 => {
                let elements = (0..body.parse::<usize>()?).map(|_| self.read_reply(depth + 1));
                Ok(Reply::Many(elements.collect::<Result<_>>()?))
            }
            _ => bail!("not a RESP reply: {line:?}"),
        }
    }
}

/// Appends `args` to `out` as a RESP request.
pub(crate) fn encode(args: &[impl AsRef<[u8]>], out: &mut Vec<u8>) {
    out.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
    for arg in args.iter().map(AsRef::as_ref) {
        out.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn fields_are_found_by_their_whole_name() {
        let fields = Fields(
            "# Memory\r\nused_memory_peak:9\r\nused_memory:7\r\nVmRSS:\t 16 kB\n".to_owned(),
        );
        assert_eq!(fields.field("used_memory"), Some("7"));
        assert_eq!(fields.integer("VmRSS").unwrap(), 16);
        assert!(fields.integer("used").is_err());
    }

    #[test]
    fn replies_of_every_kind_are_read() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut peer, _) = listener.accept().unwrap();
            peer.write_all(b"*4\r\n+a\r\n:-5\r\n$-1\r\n*1\r\n-ERR x\r\n$2\r\nok\r\n")
                .unwrap();
        });
        let mut client = Client::connect(addr).unwrap();
        let many = vec![
            Reply::Text(Some(b"a".to_vec())),
            Reply::Number(-5),
            Reply::Text(None),
            Reply::Many(vec![Reply::Error("ERR x".to_owned())]),
        ];
        assert_eq!(client.read_reply(0).unwrap(), Reply::Many(many));
        assert_eq!(client.read_reply(0).unwrap().into_text().unwrap(), "ok");
        assert!(client.read_reply(0).is_err());
        server.join().unwrap();
    }
}
