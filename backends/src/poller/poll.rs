//! The poller over poll(2): this process keeps the list of descriptors, and the kernel scans all of it at
//! each wait.

use super::readiness::{Readiness, ReadySource};
use crate::sys;
use crate::sys::ready::{Interest, Ready};
use dovetail_base::Micros;
use dovetail_seam::poller::{OpenOptions, SystemError};
use std::os::fd::{AsRawFd, BorrowedFd};

/// The poller over poll.
pub type Poll = Readiness<Source>;

/// Row number of a descriptor that is not in the list.
const ABSENT: u32 = u32::MAX;

/// Reports ready descriptors through poll.
///
/// Invariants: `entries` and `tokens` have one row for each registered descriptor; `row_of_fd[fd]` is the
/// number of that row. `tokens` holds the token and the descriptor.
#[derive(Debug)]
pub struct Source {
    entries: Vec<sys::poll::Entry>,
    tokens: Vec<(u64, usize)>,
    row_of_fd: Vec<u32>,
}

impl Source {
    fn remove(&mut self, fd: usize) {
        let row = std::mem::replace(&mut self.row_of_fd[fd], ABSENT) as usize;
        self.entries.swap_remove(row);
        self.tokens.swap_remove(row);
        if let Some((_, moved)) = self.tokens.get(row) {
            self.row_of_fd[*moved] = u32::try_from(row).expect("rows are counted as descriptors");
        }
    }

    fn add(&mut self, fd: BorrowedFd<'_>, at: usize, token: u64, wanted: Interest) {
        if self.row_of_fd.len() <= at {
            self.row_of_fd.resize(at + 1, ABSENT);
        }
        self.row_of_fd[at] = u32::try_from(self.tokens.len()).expect("descriptors have 31 bits");
        self.entries
            .push(sys::poll::Entry::new(fd.as_raw_fd(), wanted));
        self.tokens.push((token, at));
    }
}

impl ReadySource for Source {
    const NAME: &'static str = "poll";

    fn open(options: OpenOptions) -> Result<Self, SystemError> {
        Ok(Self {
            entries: Vec::with_capacity(options.expected),
            tokens: Vec::with_capacity(options.expected),
            row_of_fd: Vec::new(),
        })
    }

    fn change(
        &mut self,
        fd: BorrowedFd<'_>,
        token: u64,
        was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError> {
        let at = usize::try_from(fd.as_raw_fd()).expect("descriptors are not negative");
        if was == Interest::NONE {
            self.add(fd, at, token, wanted);
        } else if wanted == Interest::NONE {
            self.remove(at);
        } else {
            self.entries[self.row_of_fd[at] as usize].set(wanted);
        }
        Ok(())
    }

    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        let mut left = sys::poll::wait(&mut self.entries, timeout)?;
        for (entry, (token, _)) in self.entries.iter().zip(&self.tokens) {
            if left == 0 {
                break;
            }
            if entry.is_ready() {
                left -= 1;
                ready.push(Ready {
                    token: *token,
                    can: entry.readiness(),
                });
            }
        }
        Ok(())
    }
}
