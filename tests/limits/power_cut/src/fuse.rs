//! A FUSE server for a single file, which backs a loop device and records its requests.
//!
//! The loop driver turns each write of the device into a write of the file, and each flush into an fsync. It has no FUA, so
//! the kernel flushes instead. The numbers and layouts are those of `linux/fuse.h`, in version 7.31 of the protocol.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::mem;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use rustix::io::Errno;

use crate::image::{DEVICE_BYTES, Image};
use crate::recording::{Recording, Request};

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;

/// The length of `fuse_in_header`, and that of `fuse_write_in`.
const HEADER_BYTES: usize = 40;
const WRITE_BYTES_MAX: u32 = 128 << 10;

/// The file behind a loop device.
pub(crate) struct BackingFile(Mutex<State>);

struct State {
    /// The contents while the power is on.
    image: Image,
    recording: Recording,
    /// The next write that contains these bytes fails.
    poison: Option<&'static [u8]>,
}

impl BackingFile {
    pub(crate) fn new(image: &Image) -> Self {
        Self(Mutex::new(State {
            image: image.clone(),
            recording: Recording {
                start: image.clone(),
                requests: Vec::new(),
            },
            poison: None,
        }))
    }

    /// The contents with all writes, whether they were flushed or not.
    pub(crate) fn image(&self) -> Image {
        self.state().image.clone()
    }

    pub(crate) fn take_recording(&self) -> Recording {
        mem::take(&mut self.state().recording)
    }

    /// Makes the next write that contains `bytes` fail with an I/O error.
    pub(crate) fn fail_write_of(&self, bytes: &'static [u8]) {
        self.state().poison = Some(bytes);
    }

    pub(crate) fn is_failure_pending(&self) -> bool {
        self.state().poison.is_some()
    }

    /// Answers the kernel until the file is unmounted, and no loop device has it open.
    pub(crate) fn serve(&self, mut connection: File) {
        let mut buffer = vec![0; 2 * HEADER_BYTES + WRITE_BYTES_MAX as usize];
        loop {
            let length = match connection.read(&mut buffer) {
                Ok(length) => length,
                Err(error) => match Errno::from_io_error(&error) {
                    Some(Errno::INTR | Errno::NOENT) => continue,
                    _ => return,
                },
            };
            let (header, body) = buffer[..length].split_at(HEADER_BYTES);
            let opcode = u32::from_ne_bytes(field(header, 4));
            if matches!(opcode, FORGET | BATCH_FORGET | INTERRUPT) {
                continue;
            }

            let result = self.state().answer(opcode, body);
            // This fails only if the kernel no longer waits for the reply.
            let _ignored = connection.write(&reply(field(header, 8), result));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn answer(&mut self, opcode: u32, body: &[u8]) -> Result<Vec<u8>, Errno> {
        let offset = || usize::from_ne_bytes(field(body, 8));
        let size = || u32::from_ne_bytes(field(body, 16));
        match opcode {
            INIT => Ok(init_out()),
            GETATTR => Ok(attr_out()),
            OPEN => Ok(open_out()),
            READ => Ok(self.image.read(offset(), size() as usize)),
            WRITE => {
                self.write(offset(), &body[HEADER_BYTES..])?;
                Ok(structure(8, &[(0, &size().to_ne_bytes())]))
            }
            FSYNC => {
                self.record(Request::Flush);
                Ok(Vec::new())
            }
            RELEASE => Ok(Vec::new()),
            _ => Err(Errno::NOSYS),
        }
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Errno> {
        let is_hit = |poison: &mut &[u8]| bytes.windows(poison.len()).any(|part| part == *poison);
        if self.poison.take_if(is_hit).is_some() {
            return Err(Errno::IO);
        }

        self.image.write(offset, bytes);
        let bytes = bytes.to_vec();
        self.record(Request::Write { offset, bytes });
        Ok(())
    }

    fn record(&mut self, request: Request) {
        self.recording.requests.push((Instant::now(), request));
    }
}

fn init_out() -> Vec<u8> {
    const BIG_WRITES: u32 = 1 << 5;
    let (major, minor) = (7_u32.to_ne_bytes(), 31_u32.to_ne_bytes());
    let (flags, max_write) = (BIG_WRITES.to_ne_bytes(), WRITE_BYTES_MAX.to_ne_bytes());
    structure(
        64,
        &[(0, &major), (4, &minor), (12, &flags), (20, &max_write)],
    )
}

fn attr_out() -> Vec<u8> {
    let valid_seconds = 3600_u64.to_ne_bytes();
    let size = DEVICE_BYTES.to_ne_bytes();
    let (mode, links) = (0o100_600_u32.to_ne_bytes(), 1_u32.to_ne_bytes());
    structure(
        104,
        &[(0, &valid_seconds), (24, &size), (76, &mode), (80, &links)],
    )
}

fn open_out() -> Vec<u8> {
    /// No page cache may hide requests of the loop device.
    const DIRECT_IO: u32 = 1;
    structure(16, &[(8, &DIRECT_IO.to_ne_bytes())])
}

/// `fuse_out_header` for the request with the ID `unique`, and then the body.
fn reply(unique: [u8; 8], result: Result<Vec<u8>, Errno>) -> Vec<u8> {
    let (error, body) = match result {
        Ok(body) => (0, body),
        Err(errno) => (-errno.raw_os_error(), Vec::new()),
    };
    let length = u32::try_from(16 + body.len()).expect("the kernel asks for at most 128 KiB");
    [
        &length.to_ne_bytes()[..],
        &error.to_ne_bytes(),
        &unique,
        &body,
    ]
    .concat()
}

/// A C structure of `length` bytes, which are zero except for `fields` at their offsets.
fn structure(length: usize, fields: &[(usize, &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; length];
    for (offset, field) in fields {
        bytes[*offset..][..field.len()].copy_from_slice(field);
    }
    bytes
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    *bytes[offset..]
        .first_chunk()
        .expect("the kernel sends whole requests")
}
