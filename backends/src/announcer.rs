//! The thread that sends a [`BusyNotice`] when the event loop has not postponed it in time (decision 0038).
//!
//! Shape: the connections exist only while the notice is due. They never block, so a member that is down or busy itself
//! does not delay the notices to the others.

use crate::disk::DiskWatch;
use crate::lock;
use crate::sys::cpus::{self, Part};
use crate::sys::ready::Interest;
use crate::sys::{Fd, clock, poll, socket};
use crate::tls::{Codec, TlsHost};
use dovetail_base::Micros;
use dovetail_seam::host::BusyNotice;
use dovetail_seam::outbound::Target;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::{Arc, Mutex, Weak};

/// The thread looks for a new notice at least this often.
const SLEEP_MAX: Micros = Micros::from_millis(100);
/// The pause between two steps of a connection that is still being opened.
const STEP_PAUSE: Micros = Micros::from_millis(5);
/// The most input that one step reads.
const READ_BYTES: usize = 8 << 10;

/// Sends the scheduled notice. Its thread starts with the first notice that has a target, and ends after this is dropped.
pub struct Announcer {
    tls: Arc<dyn TlsHost>,
    scheduled: Option<Arc<Mutex<BusyNotice>>>,
}

impl std::fmt::Debug for Announcer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Announcer")
    }
}

impl Announcer {
    /// An announcer that takes the certificates for encrypted connections from `tls`.
    #[must_use]
    pub fn new(tls: Arc<dyn TlsHost>) -> Self {
        Self {
            tls,
            scheduled: None,
        }
    }

    /// Replaces the scheduled notice. Call it from the event loop, whose disk calls the notices report.
    ///
    /// # Errors
    /// When the thread cannot be started. There is no second attempt.
    pub fn schedule(&mut self, notice: BusyNotice) -> io::Result<()> {
        if let Some(scheduled) = &self.scheduled {
            *lock(scheduled) = notice;
            return Ok(());
        }
        if notice.targets.is_empty() {
            return Ok(());
        }

        let scheduled = Arc::downgrade(self.scheduled.insert(Arc::new(Mutex::new(notice))));
        let tls = Arc::clone(&self.tls);
        let disk = DiskWatch::of_this_thread();
        let thread = std::thread::Builder::new().name("announcer".to_owned());
        thread
            .spawn(move || run(&scheduled, &disk, &*tls))
            .map(drop)
    }
}

fn run(scheduled: &Weak<Mutex<BusyNotice>>, disk: &DiskWatch, tls: &dyn TlsHost) {
    cpus::enter(Part::Background);
    let mut connections: Vec<Connection> = Vec::new();
    let mut next_notice = Micros(0);

    while let Some(notice) = scheduled.upgrade().map(|notice| lock(&notice).clone()) {
        let now = clock::monotonic();
        if now < notice.due || notice.targets.is_empty() {
            connections.clear();
            let is_coming = now < notice.due;
            let pause = if is_coming {
                notice.due.minus(now)
            } else {
                SLEEP_MAX
            };
            clock::sleep_for(pause.min(SLEEP_MAX));
            continue;
        }

        if now >= next_notice {
            next_notice = now.plus(notice.period);
            let mut former = std::mem::take(&mut connections);
            for (target, request) in notice.requests(disk.blocked_for(now)) {
                let known = former.iter().position(|open| open.target == *target);
                let known = known.map(|index| former.swap_remove(index));
                if let Some(mut connection) =
                    known.or_else(|| Connection::open(target, &notice, tls))
                {
                    connection.owed = Some(request.to_vec());
                    connections.push(connection);
                }
            }
        }

        connections.retain_mut(|connection| connection.step().is_some());
        let has_work = connections
            .iter()
            .any(|connection| connection.owed.is_some());
        let pause = if has_work { STEP_PAUSE } else { SLEEP_MAX };
        clock::sleep_for(pause.min(next_notice.minus(now)));
    }
}

/// A connection to one member. Its errors are not logged: the heartbeats to that member have the same ones.
struct Connection {
    target: Target,
    socket: Fd,
    codec: Option<Codec>,
    is_handshaking: bool,
    /// The notice that waits for the connection to open.
    owed: Option<Vec<u8>>,
    unsent: Vec<u8>,
}

impl Connection {
    fn open(target: &Target, notice: &BusyNotice, tls: &dyn TlsHost) -> Option<Self> {
        let codec = match &target.tls_host {
            Some(host) => Some(tls.credentials()?.connect(&target.peer, host).ok()?),
            None => None,
        };
        let socket = socket::connect(&target.peer, notice.source).ok()?;
        socket::set_nodelay(socket.as_fd()).ok()?;

        Some(Self {
            target: target.clone(),
            socket,
            is_handshaking: codec.is_some(),
            codec,
            owed: None,
            unsent: Vec::new(),
        })
    }

    /// Reads and writes what is possible without waiting. Returns `None` if the connection has ended.
    fn step(&mut self) -> Option<()> {
        let both = Interest {
            read: true,
            write: true,
        };
        let mut entries = [poll::Entry::new(self.socket.as_raw_fd(), both)];
        poll::wait(&mut entries, Some(Micros(0))).ok()?;
        let ready = entries[0].readiness();

        let mut input = [0; READ_BYTES];
        let mut received = 0;
        if ready.read {
            received = socket::recv(self.socket.as_fd(), &mut input).ok()?;
            if received == 0 {
                return None;
            }
        }
        // Without any input, the first call begins the handshake.
        if let Some(codec) = &mut self.codec {
            let progress = codec.receive(&mut input[..received], &mut Vec::new());
            self.is_handshaking = !progress.ok()?.is_open;
            self.unsent.append(&mut codec.outgoing);
        }
        if !ready.write {
            return Some(());
        }

        if !self.is_handshaking
            && let Some(request) = self.owed.take()
        {
            match &mut self.codec {
                Some(codec) => codec.send(&request, &mut self.unsent).ok()?,
                None => self.unsent.extend(request),
            }
        }
        if !self.unsent.is_empty() {
            let sent = socket::send(self.socket.as_fd(), &self.unsent).ok()?;
            self.unsent.drain(..sent);
        }
        Some(())
    }
}
