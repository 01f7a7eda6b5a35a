//! Files for direct I/O, which bypasses the page cache: open(2) with `O_DIRECT`, pwrite(2) and fallocate(2).

use super::file::{self, Purpose};
use super::inherited::{DESCRIPTORS_MAX, Inherited};
use super::{Fd, checked, checked_len, is_interrupted, process};
use dovetail_seam::poller::SystemError;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd};
use std::path::Path;
use std::sync::Once;

/// The number of descriptors that [`make_room_for_descriptors`] adds to the limit.
const FILES_MAX: u64 = 1 << 16;

/// A file that is read and written at offsets, with aligned memory. It stays open in forked children.
#[derive(Debug)]
pub struct DirectFile(Inherited);

impl DirectFile {
    /// Opens an existing file.
    ///
    /// # Errors
    /// See open(2).
    pub fn open(path: &Path) -> Result<Self, SystemError> {
        Self::of(file::open(path, Purpose::Append)?)
    }

    /// Creates a file, or empties it if it exists.
    ///
    /// # Errors
    /// See open(2).
    pub fn create(path: &Path) -> Result<Self, SystemError> {
        Self::of(file::open(path, Purpose::Create)?)
    }

    fn of(fd: Fd) -> Result<Self, SystemError> {
        file::expect_regular(fd.as_fd())?;
        // Both calls also clear `O_APPEND` and `O_NONBLOCK`. Some file systems have no direct I/O.
        fcntl(&fd, libc::F_SETFL, libc::O_DIRECT).or_else(|_| fcntl(&fd, libc::F_SETFL, 0))?;
        // Without this flag each read checks the time of the last access. Only the owner of a file may set it.
        let flags = fcntl(&fd, libc::F_GETFL, 0)?;
        let _ignored = fcntl(&fd, libc::F_SETFL, flags | libc::O_NOATIME);
        // select(2) can only watch low descriptors, so these are left to sockets if the limit allows it.
        let lowest = libc::c_int::try_from(libc::FD_SETSIZE).unwrap_or(0);
        let fd = match fcntl(&fd, libc::F_DUPFD_CLOEXEC, lowest) {
            // SAFETY: the descriptor has just been created, and no other value owns it.
            Ok(high) => unsafe { Fd::from_raw_fd(high) },
            Err(_) => fd,
        };
        Inherited::new(fd).map(Self)
    }

    /// Fills `into` from `offset`.
    ///
    /// # Errors
    /// When the file is too short, or as in pread(2).
    pub fn read_all_at(&self, offset: u64, into: &mut [u8]) -> Result<(), SystemError> {
        repeat(into.len(), "the file is shorter than expected", |done| {
            file::read_at(self.as_fd(), offset + done as u64, &mut into[done..])
        })
    }

    /// Writes all `bytes` at `offset`.
    ///
    /// # Errors
    /// See pwrite(2).
    pub fn write_all_at(&self, offset: u64, bytes: &[u8]) -> Result<(), SystemError> {
        repeat(bytes.len(), "the disk takes no more bytes", |done| {
            let (rest, to) = (
                &bytes[done..],
                file::offset("pwrite", offset + done as u64)?,
            );
            let fd = self.as_fd().as_raw_fd();
            // SAFETY: pointer and length describe `rest`, which outlives the call.
            checked_len("pwrite", unsafe {
                libc::pwrite(fd, rest.as_ptr().cast(), rest.len(), to)
            })
        })
    }
}

impl AsFd for DirectFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn fcntl(fd: &Fd, command: libc::c_int, argument: libc::c_int) -> Result<libc::c_int, SystemError> {
    // SAFETY: the commands of this file take no pointers.
    checked("fcntl", unsafe {
        libc::fcntl(fd.as_raw_fd(), command, argument)
    })
}

/// Calls `transfer` with the number of bytes that are done, until all `len` are.
fn repeat(
    len: usize,
    if_stuck: &'static str,
    mut transfer: impl FnMut(usize) -> Result<usize, SystemError>,
) -> Result<(), SystemError> {
    let mut done = 0;
    while done < len {
        match transfer(done) {
            Ok(0) => return Err(SystemError::described(if_stuck)),
            Ok(bytes) => done += bytes,
            Err(fault) if is_interrupted(fault) => {}
            Err(fault) => return Err(fault),
        }
    }
    Ok(())
}

/// Creates a file if necessary, and makes it occupy `bytes` on the disk, if the file system can allocate in advance.
///
/// # Errors
/// See open(2) and fallocate(2).
pub fn allocate(path: &Path, bytes: u64) -> Result<(), SystemError> {
    let fd = file::open(path, Purpose::Append).or_else(|_| file::open(path, Purpose::Create))?;
    file::truncate(fd.as_fd(), bytes)?;
    let len = file::offset("fallocate", bytes)?;
    // SAFETY: takes no pointers.
    match checked("fallocate", unsafe {
        libc::fallocate(fd.as_raw_fd(), 0, 0, len)
    }) {
        Err(fault) if fault.errno != libc::EOPNOTSUPP => Err(fault),
        _ => Ok(()),
    }
}

/// Raises the soft limit of descriptors once, as far as the hard limit allows, so that many open files take none from
/// the clients.
pub fn make_room_for_descriptors() {
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        if let Ok((now, most)) = process::descriptor_limit() {
            let wanted = now
                .saturating_add(FILES_MAX)
                .min(most)
                .min(DESCRIPTORS_MAX as u64);
            // Without the higher limit, a file may fail to open, and the store then reports that.
            let _ignored = process::set_descriptor_limit(wanted.max(now), most);
        }
    });
}
