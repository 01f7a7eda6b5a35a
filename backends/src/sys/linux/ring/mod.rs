//! A safe wrapper of io_uring(7), which owns the memory of all requests in flight.
//!
//! Shape: the submission queue and the completion queue; a pool of buffers to receive into; replies of the
//! current batch; buffers that the kernel fills. Memory that the kernel may read or
//! write is owned here until the completion of its request was read. That makes the functions safe.
//! Invariants: `in_flight` counts the requests whose last completion is still to come. A try-send is finished
//! once its batch was submitted and all completions were read.
//! Errors: queuing a request fails only if the ring is broken. The ring remembers that, and [`Ring::check`] returns it.
//! Units: a token is a number of the caller, below 2^61, which comes back with the completion.

mod in_flight;
mod pool;
mod probe;

pub(crate) use in_flight::{Completion, Filled, FinishedSend, Outcome};
pub(crate) use pool::Lease;
pub(crate) use probe::features;

use crate::sys::{last_error, system_error, timespec};
use dovetail_base::Micros;
use dovetail_resp::{ReplyBuf, SpareBuffers};
use dovetail_seam::poller::{CallCounts, RingFeatures, SystemError};
use in_flight::{Header, HeldFill, InFlight, TrySend};
use io_uring::squeue::{Entry, Flags};
use io_uring::types::CancelBuilder;
use io_uring::{EnterFlags, IoUring, opcode, types};
use pool::Pool;
use std::collections::VecDeque;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};

/// Entries of the submission queue. When it is full, it is submitted before the wait.
const SUBMISSIONS: u32 = 512;
/// Entries of the completion queue. The kernel keeps completions that do not fit.
const COMPLETIONS: u32 = 16 * 1024;
/// A wait stops collecting ready requests when it has this many completions. The next wait gets the others.
const BATCH: usize = 1024;
/// The maximum number of bytes of one send or receive.
const TRANSFER_MAX: usize = 1 << 30;
/// Reply buffers larger than this are freed instead of reused.
const REPLY_KEPT_BYTES_MAX: usize = 64 * 1024;
/// The buffer group id of the pool.
const GROUP: u16 = 0;
/// Flag in the user data of try-sends, whose memory is in `try_sends`.
const TRY_SEND: u64 = 1 << 62;
/// Flag in the user data of requests whose memory is in `held`.
const HELD: u64 = 1 << 63;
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

/// A ring with the memory of its requests.
pub(crate) struct Ring {
    ring: ManuallyDrop<IoUring>,
    in_flight: ManuallyDrop<InFlight>,
    features: RingFeatures,
    /// The index under which this thread has registered the ring, if the kernel supports that.
    registered: Option<RawFd>,
    /// Flags of every wait.
    wait_flags: EnterFlags,
    spare: SpareBuffers,
    calls: CallCounts,
    /// The first error while a request was queued.
    failure: Option<SystemError>,
}

impl std::fmt::Debug for Ring {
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

/// Creates a ring with the best flags that the kernel supports. Returns whether task work is deferred.
fn set_up(is_deferred: bool) -> Result<(IoUring, bool), SystemError> {
    let with = |deferred: bool, modern: bool| {
        let mut builder = IoUring::builder();
        builder.dontfork().setup_clamp().setup_cqsize(COMPLETIONS);
        if deferred {
            builder.setup_single_issuer().setup_defer_taskrun();
            builder.setup_taskrun_flag();
        } else if modern {
            builder.setup_coop_taskrun();
        }
        if modern {
            builder.setup_submit_all();
        }
        builder.build(SUBMISSIONS)
    };

    // Older kernels refuse newer flags, so try with fewer and fewer.
    if is_deferred && let Ok(ring) = with(true, true) {
        return Ok((ring, true));
    }
    with(false, true)
        .or_else(|_| with(false, false))
        .map(|ring| (ring, false))
        .map_err(|error| system_error("io_uring_setup", &error))
}

impl Ring {
    /// Opens a ring that uses no features beyond `wanted`.
    ///
    /// # Errors
    /// When the kernel has no io_uring, forbids it, or does not support provided buffer rings.
    pub(crate) fn open(wanted: RingFeatures) -> Result<Self, SystemError> {
        let (ring, is_deferred) = set_up(wanted.is_deferred)?;
        let parameters = ring.params();
        if !parameters.is_feature_nodrop() || !parameters.is_feature_ext_arg() {
            return Err(SystemError::new("io_uring_setup", libc::ENOSYS));
        }

        let pool = Self::open_pool(&ring)?;
        let mut this = Self {
            ring: ManuallyDrop::new(ring),
            in_flight: ManuallyDrop::new(InFlight::new(pool)),
            features: RingFeatures {
                is_deferred,
                ..wanted
            },
            registered: None,
            wait_flags: EnterFlags::GETEVENTS | EnterFlags::EXT_ARG,
            spare: SpareBuffers::default(),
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
        // SAFETY: the pool starts with a ring of that many entries and outlives the ring that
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

    /// Number of requests whose last completion is still to come.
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
        let submitted = pushed.and_then(|()| self.submit());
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
    pub(crate) fn recycle(&mut self, mut reply: ReplyBuf) {
        reply.clear(REPLY_KEPT_BYTES_MAX);
        if self.spare.has_room() && reply.capacity() > 0 {
            self.spare.put(reply);
        }
    }

    /// The number of reply buffers that are kept for reuse.
    pub(crate) const fn spare_buffers(&self) -> usize {
        self.spare.count()
    }

    /// Frees the reply buffers that were not used since the last call.
    #[cold]
    pub(crate) fn free_unused_buffers(&mut self) {
        self.spare.age();
    }

    /// Queues a non-blocking send of `reply`. It completes, as a [`FinishedSend`], only if the kernel could not send
    /// everything. Call it at most once per socket and batch: otherwise a second reply could be sent after only a
    /// part of the first.
    ///
    /// Returns false, and does not take the reply, if the reply is too long or has too many parts.
    pub(crate) fn try_send(
        &mut self,
        socket: BorrowedFd<'_>,
        token: u64,
        reply: &mut ReplyBuf,
    ) -> bool {
        if !self.features.has_try_sends || reply.len() > TRANSFER_MAX {
            return false;
        }
        let (entry, header, described) = send_request(socket, reply);
        if described != reply.len() {
            return false;
        }

        let spare = self.spare.take().unwrap_or_default();
        let reply = std::mem::replace(reply, spare);
        let index = self.in_flight.try_sends.len() as u64;
        self.in_flight.try_sends.push(TrySend {
            token,
            reply,
            _header: header,
        });
        let pushed = self.push(&entry.user_data(TRY_SEND | index).flags(Flags::SKIP_SUCCESS));
        self.record_failure(pushed);
        true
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
        let at = self.in_flight.hold(HeldFill { token, buffer });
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

    /// Calls io_uring_enter(2): submits the queued entries, and waits for `min_completions` or `timeout`.
    fn enter(&mut self, min_completions: u32, timeout: Option<Micros>) -> Result<(), SystemError> {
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
        let mut flags = self.wait_flags;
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

    /// Moves the completions of sends to `sent`, and all others to `done`, in order. A non-blocking send of this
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
                done.extend(self.in_flight.decode(&entry, sent));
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

    /// Cancels all requests and waits until the kernel no longer uses their memory.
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

impl Drop for Ring {
    fn drop(&mut self) {
        let is_quiet = self.in_flight.requests_in_flight == 0 || self.cancel_and_wait().is_ok();
        self.unregister();
        // SAFETY: the ring is not used again. Dropped first: it refers to the pool.
        unsafe { ManuallyDrop::drop(&mut self.ring) };
        if is_quiet {
            // SAFETY: neither this process nor the kernel uses the memory any more. If requests are
            // still in flight, the memory is leaked instead.
            unsafe { ManuallyDrop::drop(&mut self.in_flight) };
        }
    }
}

/// Builds the request that tries to send `reply`. Returns it with the message header that it
/// points to, if it needs one, and the number of bytes that it covers.
fn send_request(socket: BorrowedFd<'_>, reply: &ReplyBuf) -> (Entry, Option<Box<Header>>, usize) {
    let fd = types::Fd(socket.as_raw_fd());
    let flags = libc::MSG_WAITALL | libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    if let Some(bytes) = reply.as_contiguous() {
        let len = u32::try_from(bytes.len().min(TRANSFER_MAX)).expect("a bounded length fits");
        let entry = opcode::Send::new(fd, bytes.as_ptr(), len)
            .flags(flags)
            .build();
        return (entry, None, len as usize);
    }

    let (header, described) = Header::new(reply);
    let flags = flags.cast_unsigned();
    let entry = opcode::SendMsg::new(fd, header.message())
        .flags(flags)
        .build();
    (entry, Some(header), described)
}
