//! A safe wrapper of io_uring(7), which owns the memory of all requests in flight.
//!
//! Shape: the submission queue and the completion queue; a pool of buffers to receive into; replies of the
//! current batch; buffers that the kernel fills. Memory that the kernel may read or
//! write is owned here until the completion of its request was read. That makes the functions safe.
//! A [`RingSource`] sets the ring up, and builds the sends. Its contract is part of every argument for safety here.
//! Invariants: `in_flight` counts the requests whose last completion is still to come, apart from notifications. A silent
//! send is finished once its batch was submitted and all completions were read.
//! Errors: queuing a request fails only if the ring is broken. The ring remembers that, and [`Ring::check`] returns it.
//! Units: a token is a number of the caller, below 2^61, which comes back with the completion.

mod in_flight;
mod pool;
mod probe;
mod reported;
mod slots;

pub(crate) use in_flight::{Completion, Filled, FinishedSend, Outcome};
pub(crate) use pool::Lease;
pub(crate) use probe::features;

use crate::sys::ring_source::{Content, Outgoing, RingSource, Submission};
use crate::sys::{last_error, system_error, timespec};
use dovetail_base::Micros;
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{CallCounts, OpenOptions, RingFeatures, SystemError};
use in_flight::{Header, HeldFill, InFlight, TrySend};
use io_uring::squeue::{Entry, Flags};
use io_uring::types::CancelBuilder;
use io_uring::{EnterFlags, IoUring, opcode, types};
use pool::Pool;
use std::collections::VecDeque;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};

/// A wait stops collecting ready requests when it has this many completions. The next wait gets the others.
const BATCH: usize = 1024;
/// The maximum number of bytes of one send or receive.
const TRANSFER_MAX: usize = 1 << 30;
/// The buffer group id of the pool.
const GROUP: u16 = 0;
/// Flag in the user data of sends. Alone, it marks a silent one, whose memory is in `try_sends`.
const TRY_SEND: u64 = 1 << 62;
/// Flag in the user data of requests whose memory is in `held`.
const HELD: u64 = 1 << 63;
/// The flags in the user data of reported sends.
const REPORTED: u64 = TRY_SEND | HELD;
/// Flag in the user data of accept requests.
const ACCEPT: u64 = 1 << 61;
/// The user data of cancellations; their results are ignored.
const CANCELLATION: u64 = TRY_SEND - 1;

/// Selects a single-shot or a multishot request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shots {
    /// The request completes once. A receive brings at most this many bytes.
    Single(usize),
    /// The request completes repeatedly until it is cancelled, if the kernel supports multishot.
    Multi,
}

/// What [`Ring::try_send`] has done with a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queued {
    /// Nothing. The caller must send it.
    No,
    /// The send ends with its batch. There is a [`FinishedSend`] only if the kernel could not send everything.
    Silent,
    /// The send ends with a [`FinishedSend`], perhaps after further batches.
    Reported,
}

/// A ring with the memory of its requests.
pub(crate) struct Ring<S: RingSource> {
    ring: ManuallyDrop<IoUring>,
    in_flight: ManuallyDrop<InFlight<S>>,
    features: RingFeatures,
    /// Whether a thread of the kernel takes the requests from the queue (`SQPOLL`). It may do so at any time.
    has_kernel_thread: bool,
    /// The index under which this thread has registered the ring, if the kernel supports that.
    registered: Option<RawFd>,
    /// Flags of every wait.
    wait_flags: EnterFlags,
    calls: CallCounts,
    /// The first error while a request was queued.
    failure: Option<SystemError>,
}

impl<S: RingSource> std::fmt::Debug for Ring<S> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Ring({} in flight)", self.requests_in_flight())
    }
}

/// The argument of a wait, as the kernel reads it.
#[repr(C)]
struct WaitArgument {
    mask: u64,
    mask_bytes: u32,
    min_wait_usec: u32,
    timeout: u64,
}

/// The argument for registering a ring's descriptor, as the kernel reads it.
#[repr(C)]
struct Registration {
    offset: u32,
    reserved: u32,
    data: u64,
}

impl<S: RingSource> Ring<S> {
    /// Opens a ring that uses no features beyond [`OpenOptions::ring`].
    ///
    /// # Errors
    /// When the source fails, or the kernel does not support provided buffer rings.
    pub(crate) fn open(options: OpenOptions) -> Result<Self, SystemError> {
        let (source, ring) = S::open(options)?;
        let parameters = ring.params();
        if !parameters.is_feature_nodrop() || !parameters.is_feature_ext_arg() {
            return Err(SystemError::new("io_uring_setup", libc::ENOSYS));
        }

        let pool = Self::open_pool(&ring)?;
        let mut this = Self {
            has_kernel_thread: parameters.is_setup_sqpoll(),
            ring: ManuallyDrop::new(ring),
            in_flight: ManuallyDrop::new(InFlight::new(pool, source)),
            features: options.ring,
            registered: None,
            wait_flags: EnterFlags::GETEVENTS | EnterFlags::EXT_ARG,
            calls: CallCounts::default(),
            failure: None,
        };
        this.register();
        Ok(this)
    }

    fn open_pool(ring: &IoUring) -> Result<Pool, SystemError> {
        let pool = Pool::new()?;
        let at = pool.address();
        let submitter = ring.submitter();
        // SAFETY: the pool starts with a ring of that many entries and outlives all receives of the ring that
        // it is registered with: `Ring` drops it last.
        let done = unsafe { submitter.register_buf_ring_with_flags(at, pool::BUFFERS, GROUP, 0) };
        done.map_err(|error| system_error("io_uring_register", &error))?;
        Ok(pool)
    }

    /// Registers the ring with this thread, which makes each system call cheaper. Also sets the flag that
    /// keeps waits out of the system's I/O wait statistics, where the kernel has it.
    fn register(&mut self) {
        const REGISTER_RING_FDS: libc::c_uint = 20;
        const ANY_INDEX: u32 = u32::MAX;
        let fd = u64::try_from(self.ring.as_raw_fd()).expect("descriptors are not negative");
        let index = self.change_registration(REGISTER_RING_FDS, ANY_INDEX, fd);
        self.registered = index.and_then(|index| RawFd::try_from(index).ok());

        if self.ring.params().is_feature_no_iowait() {
            self.wait_flags |= EnterFlags::NO_IOWAIT;
        }
    }

    /// Undoes [`Self::register`]. Otherwise the kernel would keep the closed ring until this thread ends.
    fn unregister(&mut self) {
        const UNREGISTER_RING_FDS: libc::c_uint = 21;
        if let Some(index) = self.registered.take() {
            self.change_registration(UNREGISTER_RING_FDS, index.cast_unsigned(), 0);
        }
    }

    /// Changes an entry of this thread's table of rings. Returns its index, or `None` if the kernel refuses.
    fn change_registration(&self, op: libc::c_uint, offset: u32, data: u64) -> Option<u32> {
        let mut argument = Registration {
            offset,
            reserved: 0,
            data,
        };

        let fd = self.ring.as_raw_fd();
        let pointer = &raw mut argument;
        let call = libc::SYS_io_uring_register;
        let count = 1_u32;
        // SAFETY: the argument is one entry of the layout that both operations read and write.
        let changed = unsafe { libc::syscall(call, fd, op, pointer, count) };
        (changed == 1).then_some(argument.offset)
    }

    /// The source that has set the ring up.
    pub(crate) fn source(&self) -> &S {
        &self.in_flight.reported.source
    }

    /// Counters of system calls, submissions and completions.
    pub(crate) fn calls(&self) -> CallCounts {
        self.calls
    }

    /// The counters, for code that makes system calls without the ring.
    pub(crate) fn calls_mut(&mut self) -> &mut CallCounts {
        &mut self.calls
    }

    /// Counts a system call that was made without the ring.
    pub(crate) fn count_call(&mut self) {
        self.calls.syscalls += 1;
    }

    /// Number of requests whose last completion is still to come, unless that is a notification.
    pub(crate) fn requests_in_flight(&self) -> usize {
        self.in_flight.requests_in_flight
    }

    /// Whether all queued requests were submitted.
    pub(crate) fn is_submitted(&mut self) -> bool {
        self.ring.submission().is_empty()
    }

    fn push(&mut self, entry: &Entry) -> Result<(), SystemError> {
        self.calls.sqes += 1;
        loop {
            // SAFETY: this ring owns the memory that the entry points to until its completion was
            // read; entries without pointers need nothing.
            if unsafe { self.ring.submission().push(entry) }.is_ok() {
                return Ok(());
            }
            self.submit()?;
        }
    }

    /// Fails if a request could not be queued.
    pub(crate) fn check(&self) -> Result<(), SystemError> {
        self.failure.map_or(Ok(()), Err)
    }

    fn record_failure(&mut self, result: Result<(), SystemError>) {
        if let Err(fault) = result {
            self.failure.get_or_insert(fault);
        }
    }

    /// Queues a request that always completes, and counts it as in flight.
    fn start_request(&mut self, entry: &Entry) {
        let pushed = self.push(entry);
        self.in_flight.requests_in_flight += usize::from(pushed.is_ok());
        self.record_failure(pushed);
    }

    /// Accepts one client. A multishot request would accept all that wait, however many they are.
    pub(crate) fn accept(&mut self, listener: BorrowedFd<'_>, token: u64) {
        let fd = types::Fd(listener.as_raw_fd());
        let flags = libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
        let accept = opcode::Accept::new(fd, std::ptr::null_mut(), std::ptr::null_mut());
        let entry = accept.flags(flags).build();
        self.start_request(&entry.user_data(ACCEPT | token));
    }

    /// Receives bytes into the pool.
    pub(crate) fn receive(&mut self, socket: BorrowedFd<'_>, token: u64, shots: Shots) {
        let fd = types::Fd(socket.as_raw_fd());
        let once = |most| {
            let recv = opcode::Recv::new(fd, std::ptr::null_mut(), most);
            recv.buf_group(GROUP).build().flags(Flags::BUFFER_SELECT)
        };
        let entry = match shots {
            Shots::Single(most) => once(u32::try_from(most).unwrap_or(u32::MAX)),
            Shots::Multi if self.features.is_multishot => opcode::RecvMulti::new(fd, GROUP).build(),
            Shots::Multi => once(0),
        };
        self.start_request(&entry.user_data(token));
    }

    /// Completes once when `socket` is writable: its connection attempt has ended, or it has room to send.
    pub(crate) fn watch_writable(&mut self, socket: BorrowedFd<'_>, token: u64) {
        self.poll(socket, libc::POLLOUT, false, token);
    }

    /// Completes whenever the state of `socket` changes in a way that may make it writable, until it is cancelled.
    pub(crate) fn keep_watching_writable(&mut self, socket: BorrowedFd<'_>, token: u64) {
        self.poll(socket, libc::POLLOUT, true, token);
    }

    /// Completes whenever something is written to `fd`, even if `fd` is never read.
    pub(crate) fn watch_readable(&mut self, fd: BorrowedFd<'_>, token: u64) {
        self.poll(fd, libc::POLLIN, true, token);
    }

    /// Every kernel with buffer rings has multishot poll, even if it lacks other multishot requests.
    fn poll(&mut self, fd: BorrowedFd<'_>, events: libc::c_short, is_multishot: bool, token: u64) {
        let poll = opcode::PollAdd::new(types::Fd(fd.as_raw_fd()), events.cast_unsigned().into());
        self.start_request(&poll.multi(is_multishot).build().user_data(token));
    }

    /// Cancels the request with this token. The request still completes one last time.
    pub(crate) fn cancel(&mut self, token: u64) {
        let pushed = self.cancel_by(CancelBuilder::user_data(token));
        self.record_failure(pushed);
    }

    /// Cancels the request of [`Self::accept`] with this token, and submits all queued requests at once.
    pub(crate) fn cancel_accept(&mut self, token: u64) {
        let pushed = self.cancel_by(CancelBuilder::user_data(ACCEPT | token));
        let submitted = pushed.and_then(|()| self.submit_all());
        self.record_failure(submitted);
    }

    /// Cancels all requests.
    pub(crate) fn cancel_all(&mut self) -> Result<(), SystemError> {
        self.cancel_by(CancelBuilder::any().all())
    }

    fn cancel_by(&mut self, whom: CancelBuilder) -> Result<(), SystemError> {
        let entry = opcode::AsyncCancel2::new(whom)
            .build()
            .user_data(CANCELLATION);
        self.push(&entry.flags(Flags::SKIP_SUCCESS))
    }

    /// Keeps the buffer of a sent reply for reuse.
    pub(crate) fn recycle(&mut self, reply: ReplyBuf) {
        self.in_flight.recycle(reply);
    }

    /// The number of reply buffers that are kept for reuse.
    pub(crate) fn spare_buffers(&self) -> usize {
        self.in_flight.spare.count()
    }

    /// Frees the reply buffers that were not used since the last call.
    #[cold]
    pub(crate) fn free_unused_buffers(&mut self) {
        self.in_flight.spare.age();
    }

    /// Queues the source's non-blocking send of `reply`, unless the reply is too long or has too many pieces. Send nothing
    /// else on the socket until this send has ended: otherwise a second reply could follow only a part of the first.
    pub(crate) fn try_send(
        &mut self,
        socket: BorrowedFd<'_>,
        token: u64,
        reply: &mut ReplyBuf,
    ) -> Queued {
        if !self.features.has_try_sends || reply.len() > TRANSFER_MAX {
            return Queued::No;
        }
        let (content, header) = match reply.as_contiguous() {
            Some(bytes) => (Content::Contiguous(bytes.as_ptr()), None),
            None => match Header::new(reply) {
                Some(header) => (Content::Pieces(header.message()), Some(header)),
                None => return Queued::No,
            },
        };

        let in_flight = &mut *self.in_flight;
        let outgoing = Outgoing {
            socket: types::Fd(socket.as_raw_fd()),
            content,
            len: u32::try_from(reply.len()).expect("a bounded length fits"),
            buffer: reply,
            slot: in_flight.reported.sends.next_index(),
        };
        let submission = in_flight.reported.source.send(&outgoing);
        let send = TrySend {
            token,
            reply: std::mem::replace(reply, in_flight.spare.take().unwrap_or_default()),
            _header: header,
        };

        match submission {
            Submission::Silent(entry) => {
                assert!(
                    !self.has_kernel_thread,
                    "a ring with SQPOLL needs reported sends"
                );
                let index = in_flight.try_sends.len() as u64;
                in_flight.try_sends.push(send);
                let entry = entry.user_data(TRY_SEND | index);
                let pushed = self.push(&entry.flags(Flags::SKIP_SUCCESS));
                self.record_failure(pushed);
                Queued::Silent
            }
            Submission::Reported(entry) => {
                let slot = in_flight.reported.sends.insert(send);
                self.start_request(&entry.user_data(REPORTED | u64::from(slot)));
                Queued::Reported
            }
        }
    }

    /// Receives up to `most` bytes and appends them to `buffer`. Completes as
    /// [`Outcome::Filled`].
    ///
    /// # Panics
    /// When the buffer has no spare capacity.
    pub(crate) fn fill(
        &mut self,
        socket: BorrowedFd<'_>,
        token: u64,
        mut buffer: Vec<u8>,
        most: usize,
    ) {
        let spare = buffer.spare_capacity_mut();
        let len = spare.len().min(most).min(TRANSFER_MAX);
        assert!(len > 0, "nothing can be received into a full buffer");
        let len = u32::try_from(len).expect("a bounded length fits");
        let at = spare.as_mut_ptr().cast();
        let recv = opcode::Recv::new(types::Fd(socket.as_raw_fd()), at, len);
        let entry = recv.build();
        let at = self.in_flight.held.insert(HeldFill { token, buffer });
        self.start_request(&entry.user_data(HELD | u64::from(at)));
    }

    /// Cancels the requests with this token that `fill` has started.
    pub(crate) fn cancel_held(&mut self, token: u64) {
        for at in self.in_flight.held_for(token) {
            self.cancel(HELD | u64::from(at));
        }
    }

    /// Submits the queued requests without waiting.
    fn submit(&mut self) -> Result<(), SystemError> {
        self.enter(0, Some(Micros(0)))
    }

    /// Like [`Self::submit`], but returns only when the kernel has looked up the descriptors of the requests.
    fn submit_all(&mut self) -> Result<(), SystemError> {
        self.submit()?;
        // No system call waits until the kernel's thread has emptied the queue.
        while self.has_kernel_thread && !self.is_submitted() {
            std::thread::yield_now();
            self.submit()?;
        }
        Ok(())
    }

    /// Submits the queued requests, waits for the first completion, and collects the others that are ready.
    ///
    /// # Errors
    /// When the ring is broken; a wait that ends early is no error.
    pub(crate) fn wait(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        let min_completions = u32::from(timeout != Some(Micros(0)));
        self.enter(min_completions, timeout)?;
        self.collect_ready()
    }

    /// Makes the kernel complete the requests that are ready, until there are [`BATCH`] completions. Never sleeps.
    ///
    /// With deferred task work, a recent kernel completes only one request after a sleep, and 20 in each further call,
    /// however many are ready. A flag in shared memory shows whether any remain.
    fn collect_ready(&mut self) -> Result<(), SystemError> {
        let mut collected = self.ring.completion().len();
        while collected < BATCH && self.ring.submission().taskrun() {
            self.submit()?;
            let before = std::mem::replace(&mut collected, self.ring.completion().len());
            // The flag can stay set although the kernel has nothing to complete.
            if collected == before {
                break;
            }
        }
        Ok(())
    }

    /// The further flags of io_uring_enter(2) if a thread of the kernel takes the requests. `None` if the call is needless.
    #[inline(never)]
    fn flags_for_kernel_thread(&mut self, min_completions: u32) -> Option<EnterFlags> {
        let must_sleep = min_completions > 0 && self.ring.completion().is_empty();
        let queue = self.ring.submission();
        let must_wake = !queue.is_empty() && queue.need_wakeup();

        let mut flags = EnterFlags::empty();
        flags.set(EnterFlags::SQ_WAKEUP, must_wake);
        flags.set(EnterFlags::SQ_WAIT, queue.is_full());
        (must_sleep || !flags.is_empty() || queue.cq_overflow()).then_some(flags)
    }

    /// Calls io_uring_enter(2): submits the queued entries, and waits for `min_completions` or `timeout`.
    fn enter(&mut self, min_completions: u32, timeout: Option<Micros>) -> Result<(), SystemError> {
        let mut flags = self.wait_flags;
        if self.has_kernel_thread {
            let Some(further) = self.flags_for_kernel_thread(min_completions) else {
                return Ok(());
            };
            flags |= further;
        }

        self.calls.syscalls += 1;
        let timeout = timeout.map(timespec);
        let argument = WaitArgument {
            mask: 0,
            mask_bytes: 0,
            min_wait_usec: 0,
            timeout: timeout
                .as_ref()
                .map_or(0, |timeout| std::ptr::from_ref(timeout).addr() as u64),
        };

        let queued = self.ring.submission().len();
        let fd = self.registered.unwrap_or_else(|| self.ring.as_raw_fd());
        if self.registered.is_some() {
            flags |= EnterFlags::REGISTERED_RING;
        }

        let call = libc::SYS_io_uring_enter;
        let pointer = &raw const argument;
        let bits = flags.bits();
        let bytes = size_of::<WaitArgument>();
        // SAFETY: the argument and the time it points to outlive the call; entries that were
        // pushed point to memory that this ring owns.
        let done =
            unsafe { libc::syscall(call, fd, queued, min_completions, bits, pointer, bytes) };
        if done >= 0 {
            return Ok(());
        }

        let fault = last_error("io_uring_enter");
        match fault.errno {
            // A timeout, a signal, or a full completion queue: the caller reads completions next.
            libc::ETIME | libc::EINTR | libc::EBUSY | libc::EAGAIN => Ok(()),
            _ => Err(fault),
        }
    }

    /// Moves the completions of sends to `sent`, and all others to `done`, in order. A silent send of this
    /// batch that has no completion has sent everything, so its buffer is reused.
    pub(crate) fn reap(
        &mut self,
        done: &mut VecDeque<Completion>,
        sent: &mut Vec<FinishedSend>,
    ) -> Result<(), SystemError> {
        loop {
            let mut completions = self.ring.completion();
            for entry in completions.by_ref() {
                self.calls.cqes += 1;
                if let Some(completion) = self.in_flight.decode(&entry, sent) {
                    done.push_back(completion);
                }
            }
            drop(completions);
            if !self.ring.submission().cq_overflow() {
                break;
            }
            self.submit()?;
        }

        if !self.in_flight.try_sends.is_empty() && self.ring.submission().is_empty() {
            let mut try_sends = std::mem::take(&mut self.in_flight.try_sends);
            for finished in try_sends.drain(..) {
                self.recycle(finished.reply);
            }
            self.in_flight.try_sends = try_sends;
        }
        Ok(())
    }

    /// The received bytes in the buffer pool that `lease` refers to.
    pub(crate) fn bytes(&mut self, lease: &Lease) -> &mut [u8] {
        self.in_flight.pool.bytes(lease)
    }

    /// Returns leased bytes to the pool.
    pub(crate) fn give_back(&mut self, lease: Lease) {
        self.in_flight.pool.give_back(lease);
    }

    /// Lets the pool have a buffer for each of so many `connections`, as far as it can grow.
    #[inline]
    pub(crate) fn grow_pool_for(&mut self, connections: usize) {
        self.in_flight.pool.grow_to(connections);
    }

    /// Cancels all requests, and waits until only notifications are still to come.
    fn cancel_and_wait(&mut self) -> Result<(), SystemError> {
        const ROUNDS: u32 = 1000;
        self.cancel_all()?;
        let mut done = VecDeque::new();
        let mut sent = Vec::new();
        for _ in 0..ROUNDS {
            self.enter(1, Some(Micros::from_millis(10)))?;
            self.reap(&mut done, &mut sent)?;
            if self.in_flight.requests_in_flight == 0 {
                return Ok(());
            }
        }
        Err(SystemError::new("io_uring_enter", libc::ETIMEDOUT))
    }
}

impl<S: RingSource> Drop for Ring<S> {
    fn drop(&mut self) {
        let is_quiet = self.in_flight.requests_in_flight == 0 || self.cancel_and_wait().is_ok();
        self.unregister();
        // SAFETY: the field is not used again.
        let ring = unsafe { ManuallyDrop::take(&mut self.ring) };
        if is_quiet {
            // SAFETY: the field is not used again, and the kernel uses no memory but that of `reported`. If requests
            // are still in flight, all memory is leaked instead.
            let in_flight = unsafe { ManuallyDrop::take(&mut self.in_flight) };
            in_flight.reported.close(ring);
        }
    }
}
