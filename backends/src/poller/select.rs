//! The poller over select(2): bit sets that are copied to the kernel and back at each wait. It cannot watch
//! descriptors above 1023.

use super::readiness::{Readiness, ReadySource};
use crate::sys::ready::{Interest, Ready};
use crate::sys::select::{LIMIT, Set};
use dovetail_base::Micros;
use dovetail_seam::poller::{OpenOptions, SystemError};
use std::os::fd::{AsRawFd, BorrowedFd};

/// The poller over select.
pub type Select = Readiness<Source>;

/// Reports ready descriptors through select.
///
/// Invariants: the bits of `read` and `write` are the interests of the registered descriptors;
/// `tokens[fd]` is a registered descriptor's token; no bit at or above `below` is set.
#[derive(Debug)]
pub struct Source {
    read: Set,
    write: Set,
    below: usize,
    tokens: Box<[u64]>,
}

impl ReadySource for Source {
    const NAME: &'static str = "select";

    fn open(_options: OpenOptions) -> Result<Self, SystemError> {
        Ok(Self {
            read: Set::EMPTY,
            write: Set::EMPTY,
            below: 0,
            tokens: vec![0; LIMIT].into(),
        })
    }

    fn change(
        &mut self,
        fd: BorrowedFd<'_>,
        token: u64,
        _was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError> {
        self.admit(fd)?;
        let at = usize::try_from(fd.as_raw_fd()).expect("descriptors are not negative");
        self.read.set(at, wanted.read);
        self.write.set(at, wanted.write);
        self.tokens[at] = token;
        if wanted != Interest::NONE {
            self.below = self.below.max(at + 1);
        }
        Ok(())
    }

    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        let mut read = self.read;
        let mut write = self.write;
        let count = crate::sys::select::wait(self.below, &mut read, &mut write, timeout)?;
        if count == 0 {
            return Ok(());
        }

        // Visit each descriptor whose bit is set in one of the two sets.
        for (word_index, (read, write)) in read.words().iter().zip(write.words()).enumerate() {
            let mut any = read | write;
            while any != 0 {
                let bit = any.trailing_zeros();
                any &= any - 1;
                let has = |word: &u64| word >> bit & 1 == 1;
                let token = self.tokens[word_index * u64::BITS as usize + bit as usize];
                ready.push(Ready {
                    token,
                    can: Interest {
                        read: has(read),
                        write: has(write),
                    },
                });
            }
        }
        Ok(())
    }

    fn admit(&self, fd: BorrowedFd<'_>) -> Result<(), SystemError> {
        match usize::try_from(fd.as_raw_fd()) {
            Ok(0..LIMIT) => Ok(()),
            _ => Err(SystemError::new(Self::NAME, libc::EMFILE)),
        }
    }
}
