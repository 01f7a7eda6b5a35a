//! Counts the input of one iteration against the shares of the scheduling contract, for every poller.
//!
//! A *round* gives each ready connection one share. That is one iteration, or several if the input does not fit into one.

use dovetail_seam::poller::{ITERATION_BYTES, Share};

/// The current iteration of a poller.
#[derive(Debug, Default)]
pub(super) struct Iteration {
    number: u64,
    /// The input of all connections so far, in bytes.
    bytes: usize,
}

impl Iteration {
    /// Begins the next iteration, which renews every [`Allowance`].
    pub(super) const fn advance(&mut self) {
        self.number += 1;
        self.bytes = 0;
    }

    /// Counts input that has come from the kernel.
    pub(super) const fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Whether `bytes` more fit into this iteration.
    #[cfg_attr(portable, expect(dead_code, reason = "only io_uring needs it"))]
    pub(super) const fn has_room(&self, bytes: usize) -> bool {
        self.bytes + bytes <= ITERATION_BYTES
    }

    /// Whether further connections must wait for the next iteration.
    pub(super) const fn is_full(&self) -> bool {
        self.bytes >= ITERATION_BYTES
    }
}

/// A connection's share of input, and how much of it is used.
#[derive(Debug)]
pub(super) struct Allowance {
    pub(super) share: Share,
    /// The iteration that `used` refers to. So a new iteration need not visit the connections.
    iteration: u64,
    used: usize,
}

impl Allowance {
    pub(super) const fn new(share: Share) -> Self {
        Self {
            share,
            iteration: 0,
            used: 0,
        }
    }

    /// The bytes that the connection has delivered in this iteration.
    const fn used(&self, now: &Iteration) -> usize {
        if self.iteration == now.number {
            self.used
        } else {
            0
        }
    }

    /// The bytes that the connection may still deliver in this iteration.
    pub(super) const fn left(&self, now: &Iteration) -> usize {
        self.share.bytes().saturating_sub(self.used(now))
    }

    pub(super) const fn spend(&mut self, now: &Iteration, bytes: usize) {
        self.used = self.used(now) + bytes;
        self.iteration = now.number;
    }

    pub(super) const fn refund(&mut self, now: &Iteration, bytes: usize) {
        self.used = self.used(now).saturating_sub(bytes);
        self.iteration = now.number;
    }
}
