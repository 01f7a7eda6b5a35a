//! An emulated message broker for the shipped replication log, so that a benchmark needs neither Kafka nor NATS.
//!
//! The broker is an ordinary server without persistence. The log is a stream, whose IDs are the sequences, and each
//! snapshot is a string. As with Kafka, a new writer fences the former one, so messages are pipelined.
//! Not here: reconnecting, and requests between servers. A benchmark has one primary at a time, and its broker never fails.

use std::future::{pending, ready};
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_log::{
    Announcement, Broker, Confirmation, Extent, Invalid, LogLink, Message, Messages, Pieces,
    Requests, Retention, StoredSnapshot, Writer,
};
use dovetail_seam::replication::{LinkSettings, ReplicationLink};
use dovetail_server::{Backends, LinkEntry};
use dovetail_testkit::value::request;
use dovetail_testkit::{Client, Value};
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, stream};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::oneshot;

use super::systems::System;
use crate::parameters::owned;

/// The value of `replication-link`.
const LINK: &str = "emulated-broker";
/// The environment variable with the address of the broker. A link has no directives of its own.
const ADDRESS: &str = "DOVETAIL_BENCH_BROKER";

/// The streams with all messages, and with a copy of each announcement.
const MESSAGES: &str = "messages";
const ANNOUNCEMENTS: &str = "announcements";
/// The field of an entry that is not a header.
const PAYLOAD: &str = "payload";

/// A follower asks for so many messages in advance, so that each is sent as soon as it is stored.
const READ_AHEAD: usize = 256;
/// A follower's read blocks for as long as the log is idle.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3600);
const CLOSED: &str = "the connection to the broker is closed";

/// A copy of `system` that this program serves, with its log in the broker at `addr`.
pub(super) fn connected(system: &System, addr: SocketAddr) -> Result<System> {
    let program = std::env::current_exe().context("finding this program")?;
    let variable = format!("{ADDRESS}={addr}");
    let mut system = system.with_options(["--replication-link", LINK]);
    system.command = owned(&["env", &variable, &program.to_string_lossy(), "serve"]);
    Ok(system)
}

/// Adds the log to `backends` if this process runs a system from [`connected`].
pub(crate) fn add_if_asked(backends: Backends) -> Result<Backends> {
    if std::env::var_os(ADDRESS).is_none() {
        return Ok(backends);
    }
    Ok(backends.with_link(LinkEntry::new(LINK, open).confirming_primary())?)
}

fn open(settings: LinkSettings) -> io::Result<Box<dyn ReplicationLink>> {
    let addr = std::env::var(ADDRESS).map_err(io::Error::other)?;
    let link = LogLink::start::<Connection>(&addr, LINK, settings.waker);
    Ok(Box::new(link.map_err(io::Error::other)?))
}

/// A pipelined connection to the broker. A thread reads the replies, because the log's runtime is built without sockets.
#[derive(Clone)]
struct Connection {
    socket: Rc<TcpStream>,
    callers: Sender<oneshot::Sender<Result<Value>>>,
}

impl Connection {
    fn to(addr: SocketAddr) -> Result<Self> {
        let socket = TcpStream::connect(addr)?;
        socket.set_nodelay(true)?;
        let mut replies = Client::over(socket.try_clone()?, None, REPLY_TIMEOUT)?;

        let (callers, waiting) = channel::<oneshot::Sender<_>>();
        thread::spawn(move || {
            for caller in waiting {
                // The caller may have been cancelled.
                caller.send(replies.read()).ok();
            }
        });
        let socket = Rc::new(socket);
        Ok(Self { socket, callers })
    }

    /// Sends a command at once. The future gives its reply.
    fn call(&self, args: &[impl AsRef<[u8]>]) -> LocalBoxFuture<'static, Result<Value>> {
        let (caller, reply) = oneshot::channel();
        // If the thread has ended, this drops `caller`, and the reply fails.
        self.callers.send(caller).ok();
        let sent = self.socket.as_ref().write_all(&request(args));
        Box::pin(async move {
            sent.context(CLOSED)?;
            let reply = reply.await.context(CLOSED)??;
            ensure!(!reply.is_error(), "{}", reply.text());
            Ok(reply)
        })
    }

    fn add(&self, key: &str, message: &Message, sequence: u64) -> Confirmation {
        let id = sequence.to_string();
        let (headers, payload) = (message.headers(), message.payload());
        let mut args = Vec::from(["XADD", key, &id, PAYLOAD].map(str::as_bytes));
        args.push(&payload);
        for (name, value) in &headers {
            args.extend([name.as_bytes(), value.as_bytes()]);
        }

        let reply = self.call(&args);
        Box::pin(async move { reply.await.map(|_| sequence) })
    }
}

/// The sequence and the message of the first of a stream's `entries`.
fn first_of(entries: &Value) -> Option<(u64, Result<Message, Invalid>)> {
    let [id, fields] = entries.elements().first()?.elements() else {
        return None;
    };
    let field = |name: &str| {
        let mut pairs = fields.elements().chunks(2);
        let pair = pairs.find(|pair| pair[0].bytes() == Some(name.as_bytes()))?;
        pair.get(1)?.bytes()
    };

    let sequence = id.text().strip_suffix("-0")?.parse().ok()?;
    let header = |name: &str| str::from_utf8(field(name)?).ok();
    let payload = field(PAYLOAD)?.to_vec().into();
    Some((sequence, Message::read(header, &payload)))
}

impl Broker for Connection {
    type Address = SocketAddr;
    type Client = Self;
    type Writer = Self;

    fn parse(addresses: &str, _name: &str) -> Result<SocketAddr> {
        Ok(addresses.parse()?)
    }

    async fn connect(address: SocketAddr) -> Result<Self> {
        Self::to(address)
    }

    async fn open(client: &Self) -> Result<Self> {
        Ok(client.clone())
    }

    async fn open_existing(client: &Self) -> Result<Self> {
        Ok(client.clone())
    }

    async fn until_cut_off(&self) {
        // The next read fails instead.
        pending().await
    }

    async fn ensure_current(&self) -> Result<()> {
        Ok(())
    }

    async fn retention(&self) -> Result<Retention> {
        Ok(Retention {
            age: Duration::MAX,
            bytes: u64::MAX,
            messages: u64::MAX,
        })
    }

    async fn extent(&self) -> Result<Extent> {
        let oldest = self.call(&["XRANGE", MESSAGES, "-", "+", "COUNT", "1"]);
        let newest = self.call(&["XREVRANGE", MESSAGES, "+", "-", "COUNT", "1"]);
        Ok(Extent {
            first: first_of(&oldest.await?).map_or(1, |(sequence, _)| sequence),
            last: first_of(&newest.await?).map_or(0, |(sequence, _)| sequence),
        })
    }

    async fn read(&self, sequence: u64) -> Result<Option<Message>> {
        let id = sequence.to_string();
        let entries = self.call(&["XRANGE", MESSAGES, &id, &id]).await?;
        Ok(first_of(&entries).and_then(|(_, message)| message.ok()))
    }

    async fn read_from(&self, sequence: u64) -> Result<Messages> {
        let reader = Self::to(self.socket.peer_addr()?)?;
        let reads = stream::iter(sequence.saturating_sub(1)..).map(move |previous| {
            let command = format!("XREAD COUNT 1 BLOCK 0 STREAMS {MESSAGES} {previous}");
            reader.call(&Vec::from_iter(command.split(' ')))
        });
        let messages = reads.buffered(READ_AHEAD).map(|reply| {
            let reply = reply?;
            let Some([_key, entries]) = reply.elements().first().map(Value::elements) else {
                bail!("XREAD replied {reply:?}");
            };
            first_of(entries).context("an entry of the stream is no message")
        });
        Ok(messages.boxed_local())
    }

    async fn last_announcement(&self) -> Result<Option<(u64, Announcement)>> {
        let newest = self.call(&["XREVRANGE", ANNOUNCEMENTS, "+", "-", "COUNT", "1"]);
        Ok(match first_of(&newest.await?) {
            Some((sequence, Ok(Message::Snapshot(announcement)))) => Some((sequence, announcement)),
            _ => None,
        })
    }

    async fn writer(&self) -> Result<Self> {
        let writer = Self::to(self.socket.peer_addr()?)?;
        let id = writer.call(&["CLIENT", "ID"]).await?.integer();
        let id = id.context("CLIENT ID gave no number")?.to_string();
        let former = writer.call(&["SET", "writer", &id, "GET"]).await?;
        if !former.is_null() {
            self.call(&["CLIENT", "KILL", "ID", &former.text()]).await?;
        }
        Ok(writer)
    }

    async fn put_snapshot(
        &self,
        name: &str,
        mut content: impl AsyncRead + Unpin,
    ) -> Result<StoredSnapshot> {
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes).await?;
        self.call(&[b"SET", name.as_bytes(), &bytes]).await?;
        Ok(StoredSnapshot {
            name: name.to_owned(),
            bytes: bytes.len() as u64,
        })
    }

    async fn get_snapshot(&self, name: &str) -> Result<Option<(u64, Pieces)>> {
        let Value::Bulk(bytes) = self.call(&["GET", name]).await? else {
            return Ok(None);
        };
        let len = bytes.len() as u64;
        Ok(Some((len, stream::iter([Ok(bytes)]).boxed_local())))
    }

    async fn snapshot_bytes(&self, name: &str) -> u64 {
        let reply = self.call(&["STRLEN", name]).await.ok();
        let len = reply.and_then(|reply| reply.integer());
        len.map_or(0, i64::unsigned_abs)
    }

    async fn snapshot_time(&self, name: &str) -> Result<Option<SystemTime>> {
        // This broker keeps a snapshot for ever, so its age does not matter.
        let exists = self.call(&["EXISTS", name]).await?.integer() == Some(1);
        Ok(exists.then(SystemTime::now))
    }

    async fn remove_unannounced(&self) -> Result<()> {
        Ok(())
    }

    async fn remove_before(&self, former: &Announcement, _last: &Announcement) -> Result<()> {
        let kept = former.next_sequence.to_string();
        self.call(&["XTRIM", MESSAGES, "MINID", &kept]).await?;
        Ok(())
    }

    async fn answer(&self, _requests: Rc<Requests>) -> Result<LocalBoxFuture<'static, ()>> {
        Ok(Box::pin(ready(())))
    }

    async fn other_primary(&self) -> Result<Option<String>> {
        Ok(None)
    }

    async fn ask_for_snapshot(&self) -> bool {
        false
    }
}

impl Writer for Connection {
    const ENDS_WITH_AN_ERROR: bool = true;
    const IS_FENCED_BY_NAME: bool = true;

    async fn append(&mut self, message: &Message, sequence: u64) -> Result<Confirmation> {
        let stored = self.add(MESSAGES, message, sequence);
        if let Message::Changes(_) = message {
            return Ok(stored);
        }
        stored.await?;
        Ok(self.add(ANNOUNCEMENTS, message, sequence))
    }
}
