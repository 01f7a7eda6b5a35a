//! Two pollers over `io_uring`: one with SQPOLL, and one with zero-copy sends. `docs/writing-a-poller.md` explains them.

#![expect(
    unsafe_code,
    reason = "the kernel reads the memory that a request names"
)]

use dovetail_bench::backends::poller::PollerEntry;
use dovetail_bench::backends::poller::io_uring::Uring;
use dovetail_bench::backends::sys::ring_source::io_uring::{IoUring, Probe, cqueue, opcode};
use dovetail_bench::backends::sys::ring_source::{
    Content, Outgoing, RingSource, Source, Submission, build_ring,
};
use dovetail_bench::seam::counters::Counters;
use dovetail_bench::seam::parameters::Parameter;
use dovetail_bench::seam::poller::{OpenOptions, RingFeatures, SystemError};

const IDLE_MS: Parameter = Parameter::integer(
    "idle-ms",
    1,
    1..=10_000,
    "how long the kernel's thread spins before it sleeps",
);

pub(crate) const SQPOLL: PollerEntry =
    PollerEntry::of::<Uring<SqPoll>>().with_parameters(&[IDLE_MS]);

/// A thread of the kernel takes the requests from the queue, so the server submits them without a system call.
pub(crate) struct SqPoll;

// SAFETY: the ring is new. The request is the ordinary one, which has one completion.
unsafe impl RingSource for SqPoll {
    const NAME: &'static str = "sqpoll";

    fn open(options: OpenOptions) -> Result<(Self, IoUring), SystemError> {
        let idle_ms = options.parameters.get_integer(IDLE_MS);
        let ring = build_ring(|flags| flags.setup_sqpoll(idle_ms))?;
        Ok((Self, ring))
    }

    fn send(&mut self, reply: &Outgoing<'_>) -> Submission {
        Submission::Reported(reply.copying_request())
    }
}

const MIN_BYTES: Parameter = Parameter::integer(
    "min-bytes",
    4096,
    1..=1 << 30,
    "the shortest reply that is not copied",
);

pub(crate) const ZERO_COPY: PollerEntry =
    PollerEntry::of::<Uring<ZeroCopy>>().with_parameters(&[MIN_BYTES]);

/// The network card reads long replies where they are. Short ones are cheaper to copy, and go to the built-in source.
pub(crate) struct ZeroCopy {
    copying: Source,
    min_bytes: u32,
    sends: u64,
    released: u64,
}

// SAFETY: the ring and the silent requests are those of `Source`. The others read only their reply, have its flags, and
// announce their notification.
unsafe impl RingSource for ZeroCopy {
    const NAME: &'static str = "zero-copy";
    /// A notification may come after a switch of pollers.
    const FEATURES: RingFeatures = RingFeatures {
        is_deferred: false,
        ..RingFeatures::ALL
    };

    fn open(options: OpenOptions) -> Result<(Self, IoUring), SystemError> {
        let (copying, ring) = Source::open(options)?;
        if !supports(&ring, opcode::SendMsgZc::CODE) {
            return Err(SystemError::unsupported("zero-copy sends need Linux 6.1"));
        }

        let source = Self {
            copying,
            min_bytes: options.parameters.get_integer(MIN_BYTES),
            sends: 0,
            released: 0,
        };
        Ok((source, ring))
    }

    fn send(&mut self, reply: &Outgoing<'_>) -> Submission {
        if reply.len < self.min_bytes {
            return self.copying.send(reply);
        }

        self.sends += 1;
        Submission::Reported(match reply.content {
            Content::Contiguous(bytes) => opcode::SendZc::new(reply.socket, bytes, reply.len)
                .flags(Outgoing::FLAGS)
                .build(),
            Content::Pieces(header) => opcode::SendMsgZc::new(reply.socket, header)
                .flags(Outgoing::FLAGS.cast_unsigned())
                .build(),
        })
    }

    fn on_completion(&mut self, _slot: u32, completion: &cqueue::Entry) {
        self.released += u64::from(!cqueue::more(completion.flags()));
    }

    fn report_counters(&self, counters: &mut Counters) {
        counters.total("zero_copy_sends", self.sends);
        counters.level("held_replies", self.sends - self.released);
    }
}

fn supports(ring: &IoUring, opcode: u8) -> bool {
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe).is_ok() && probe.is_supported(opcode)
}
