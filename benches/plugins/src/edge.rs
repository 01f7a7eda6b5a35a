//! A poller on edge-triggered epoll. `docs/writing-a-poller.md` explains it.

use dovetail_bench::backends::poller::readiness::{ReadySource, Trigger};
use dovetail_bench::backends::sys::ready::{Interest, Ready};
use dovetail_bench::base::Micros;
use dovetail_bench::seam::poller::{OpenOptions, SystemError};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use std::collections::BTreeSet;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::Duration;

/// Epoll reports these without being asked.
const BROKEN: EventFlags = EventFlags::ERR.union(EventFlags::HUP);
/// The end of the stream, and urgent data. A receive stops before either.
const STOPS: EventFlags = EventFlags::RDHUP.union(EventFlags::PRI);

pub(crate) struct Edge {
    epoll: OwnedFd,
    /// The flag with which each descriptor is registered.
    pub(crate) mode: EventFlags,
    events: Vec<Event>,
    /// The tokens of the sockets in which a receive may stop early.
    stopping: BTreeSet<u64>,
    calls: u64,
}

impl ReadySource for Edge {
    const NAME: &'static str = "edge";
    const TRIGGER: Trigger = Trigger::Edge;

    fn open(_options: OpenOptions) -> Result<Self, SystemError> {
        Ok(Self {
            epoll: epoll::create(CreateFlags::CLOEXEC).map_err(failed("epoll_create1"))?,
            mode: EventFlags::ET,
            events: Vec::with_capacity(1024),
            stopping: BTreeSet::new(),
            calls: 0,
        })
    }

    fn change(
        &mut self,
        fd: BorrowedFd<'_>,
        token: u64,
        was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError> {
        let data = EventData::new_u64(token);
        let mut flags = self.mode;
        flags.set(EventFlags::IN | STOPS, wanted.read);
        flags.set(EventFlags::OUT, wanted.write);

        self.calls += 1;
        let done = if was == Interest::NONE {
            epoll::add(&self.epoll, fd, data, flags)
        } else if wanted == Interest::NONE {
            self.stopping.remove(&token);
            epoll::delete(&self.epoll, fd)
        } else {
            epoll::modify(&self.epoll, fd, data, flags)
        };
        done.map_err(failed("epoll_ctl"))
    }

    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        let timeout = timeout.and_then(|micros| Duration::from_micros(micros.0).try_into().ok());
        let room = spare_capacity(&mut self.events);
        self.calls += 1;
        epoll::wait(&self.epoll, room, timeout.as_ref()).map_err(failed("epoll_wait"))?;

        for Event { flags, data } in self.events.drain(..) {
            let token = data.u64();
            if flags.intersects(STOPS | BROKEN) {
                self.stopping.insert(token);
            }
            let can = Interest {
                read: flags.intersects(EventFlags::IN | STOPS | BROKEN),
                write: flags.intersects(EventFlags::OUT | BROKEN),
            };
            ready.push(Ready { token, can });
        }
        Ok(())
    }

    fn may_stop_early(&self, token: u64) -> bool {
        self.stopping.contains(&token)
    }

    fn syscalls(&self) -> Option<u64> {
        Some(self.calls)
    }
}

fn failed(call: &'static str) -> impl Fn(rustix::io::Errno) -> SystemError {
    move |errno| SystemError::new(call, errno.raw_os_error())
}
