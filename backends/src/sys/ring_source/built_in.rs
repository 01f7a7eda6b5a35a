//! The source of the poller `io_uring`: deferred task work, and sends without completions.

use super::{Outgoing, RingSource, Submission, build_ring};
use dovetail_seam::poller::{OpenOptions, RingFeatures, SystemError};
use io_uring::{Builder, IoUring};

/// Uses the best flags that the kernel supports.
#[derive(Debug)]
pub struct Source;

// SAFETY: the ring is new and has no `SQPOLL`, so the kernel copies a reply while it submits the request.
unsafe impl RingSource for Source {
    const NAME: &'static str = "io_uring";

    fn open(options: OpenOptions) -> Result<(Self, IoUring), SystemError> {
        // Older kernels refuse newer flags, so try with fewer and fewer.
        if options.ring.is_deferred
            && let Ok(ring) = build_ring(defer_task_work)
        {
            return Ok((Self, ring));
        }
        let ring = build_ring(|flags| flags.setup_coop_taskrun().setup_submit_all())
            .or_else(|_| build_ring(|flags| flags))?;
        Ok((Self, ring))
    }

    #[inline]
    fn send(&mut self, reply: &Outgoing<'_>) -> Submission {
        Submission::Silent(reply.copying_request())
    }
}

fn defer_task_work(flags: &mut Builder) -> &mut Builder {
    flags
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_taskrun_flag()
        .setup_submit_all()
}

/// [`Source`] with only the features of the oldest supported kernel. Tests use it to run the fallbacks.
#[derive(Debug)]
pub struct Minimal(Source);

// SAFETY: the ring and the requests are those of `Source`.
unsafe impl RingSource for Minimal {
    const NAME: &'static str = Source::NAME;
    const FEATURES: RingFeatures = RingFeatures::MINIMUM;

    fn open(options: OpenOptions) -> Result<(Self, IoUring), SystemError> {
        Source::open(options).map(|(source, ring)| (Self(source), ring))
    }

    fn send(&mut self, reply: &Outgoing<'_>) -> Submission {
        self.0.send(reply)
    }
}
