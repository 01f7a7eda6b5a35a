//! Reads single values, each with one request to the disk.

use super::appender::Appender;
use super::buffer::Buffer;
use super::device::Device;
use super::files::Files;
use super::io::{FileId, IoResult, Operation, Request};
use super::places::{Place, Places};
use super::record::{self, Identity};
use dovetail_seam::cold::{ColdError, ColdResult, Handle, ReadVisitor};
use std::collections::VecDeque;

/// The number of reads in flight.
const READS_MAX: usize = 256;
/// One iteration of the event loop starts at most this many reads, and takes at most as many results. Each costs some
/// microseconds, and requests for values in memory wait meanwhile.
const READS_PER_ITERATION: usize = 32;
/// Marks the token of the read of a single value. Bits 32 to 47 of such a token have the start of the record in the
/// buffer, and the lowest 32 bits have the handle.
const VALUE_TOKEN: u64 = 1 << 63;

/// The parts of the log that say where the bytes of a value are.
#[derive(Debug)]
pub(super) struct Contents {
    pub(super) places: Places,
    pub(super) files: Files,
    pub(super) appender: Appender,
}

/// A buffer with one record. A read covers whole sectors, so the buffer may have other bytes before and after it.
#[derive(Debug)]
struct Window {
    file: FileId,
    identity: Identity,
    /// The offset of the buffer in the file.
    offset: usize,
    /// The start of the record in the buffer.
    start: usize,
    buffer: Buffer,
    /// Whether the record was still in a write buffer and has been copied, so that no read is needed.
    is_from_memory: bool,
}

impl Window {
    /// Prepares the window for a value: a buffer for the range of the file that has its record.
    fn of(
        handle: Handle,
        place: Option<Place>,
        contents: &Contents,
        device: &mut Device,
    ) -> ColdResult<Self> {
        let place =
            place.ok_or_else(|| ColdError::invalid(format!("there is no value {}", handle.0)))?;
        let file = place.file();
        let record_offset = place.offset();
        let size = place.rounded_size();

        let unwritten = contents.appender.unwritten(place, &contents.files);
        let (offset, buffer) = if let Some(bytes) = unwritten {
            let bytes = &bytes[..size.min(bytes.len())];
            let mut buffer = device.pool.empty(bytes.len());
            buffer.push(bytes);
            (record_offset, buffer)
        } else {
            // Direct I/O reads whole aligned units, so the window may begin before the record.
            let unit = device.io.read_alignment();
            let offset = record_offset / unit * unit;
            let end = (record_offset + size).next_multiple_of(unit);
            let end = end.min(contents.files[file].written());
            (offset, device.pool.of_len(end - offset))
        };

        Ok(Self {
            file,
            identity: contents.files[file].identity,
            offset,
            start: record_offset - offset,
            buffer,
            is_from_memory: unwritten.is_some(),
        })
    }

    /// The value, after its record was checked.
    fn value(&self, handle: Handle, device: &Device) -> ColdResult<&[u8]> {
        let range = record::find_value(&self.buffer, self.start, self.identity, handle);
        let range = range.ok_or_else(|| device.damage(self.file, self.offset + self.start))?;
        Ok(&self.buffer[range])
    }
}

/// Replaces the contents of `into` by a value, and waits for the disk.
pub(super) fn read_now(
    handle: Handle,
    into: &mut Vec<u8>,
    contents: &Contents,
    device: &mut Device,
) -> ColdResult<()> {
    let place = contents.places.get(handle);
    let mut window = Window::of(handle, place, contents, device)?;
    if !window.is_from_memory {
        let read = device
            .io
            .read_now(window.file, window.offset as u64, &mut window.buffer);
        read.map_err(|fault| device.error(window.file, fault))?;
    }
    window.value(handle, device)?.clone_into(into);
    device.pool.recycle(window.buffer);
    Ok(())
}

/// The reads that the engine has asked for.
#[derive(Debug, Default)]
pub(super) struct Reads {
    queued: VecDeque<Handle>,
    in_flight: usize,
    ended: VecDeque<(Handle, ColdResult<Window>)>,
    /// The capacity of the buffers of all reads that are in flight or have ended.
    bytes: usize,
    bytes_max: usize,
}

impl Reads {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    /// Whether `token` belongs to the read of a single value.
    pub(super) fn owns(token: u64) -> bool {
        token & VALUE_TOKEN != 0
    }

    pub(super) fn ask(&mut self, handle: Handle) {
        self.queued.push_back(handle);
    }

    /// Whether the next iteration can take results or start reads.
    pub(super) fn has_work(&self) -> bool {
        !self.ended.is_empty() || (!self.queued.is_empty() && self.has_room())
    }

    fn has_room(&self) -> bool {
        self.in_flight < READS_MAX && self.bytes < self.bytes_max
    }

    /// Starts the queued reads of one iteration, as far as the limits allow.
    pub(super) fn start_queued(&mut self, contents: &mut Contents, device: &mut Device) {
        // All locations are looked up first, so that their CPU cache misses overlap.
        let mut places = [None; READS_PER_ITERATION];
        for (place, handle) in places.iter_mut().zip(&self.queued) {
            *place = contents.places.get(*handle);
        }

        for place in places {
            if !self.has_room() {
                break;
            }
            let Some(handle) = self.queued.pop_front() else {
                break;
            };

            let window = Window::of(handle, place, contents, device);
            if let Ok(window) = &window {
                self.bytes += window.buffer.capacity();
            }
            let window = match window {
                Ok(window) if !window.is_from_memory => window,
                // A read needs no disk if it has failed, or if its record is still in memory.
                ended => {
                    self.ended.push_back((handle, ended));
                    continue;
                }
            };

            self.in_flight += 1;
            contents.files[window.file].users += 1;
            // The token tells the completion the record's start in the buffer, and the handle.
            device.start_request(Request {
                token: VALUE_TOKEN | (window.start as u64) << 32 | u64::from(handle.0),
                file: window.file,
                operation: Operation::Read(window.offset as u64, window.buffer),
            });
        }
    }

    pub(super) fn on_read(&mut self, read: EndedRead, files: &Files, device: &Device) {
        self.in_flight -= 1;
        let handle = Handle((read.token & 0xFFFF_FFFF) as u32);
        let window = match read.result {
            Ok(()) => Ok(Window {
                file: read.file,
                identity: files[read.file].identity,
                offset: read.offset,
                start: ((read.token >> 32) & 0xFFFF) as usize,
                buffer: read.buffer,
                is_from_memory: false,
            }),
            Err(fault) => {
                self.bytes -= read.buffer.capacity();
                Err(device.error(read.file, fault))
            }
        };
        self.ended.push_back((handle, window));
    }

    /// Calls `visit` for the oldest reads that have ended.
    pub(super) fn visit_finished(&mut self, visit: &mut ReadVisitor<'_>, device: &mut Device) {
        let count = self.ended.len().min(READS_PER_ITERATION);
        for (handle, window) in self.ended.drain(..count) {
            match window {
                Ok(window) => {
                    visit(handle, window.value(handle, device));
                    self.bytes -= window.buffer.capacity();
                    device.pool.recycle(window.buffer);
                }
                Err(error) => visit(handle, Err(error)),
            }
        }
    }
}

/// A read that has ended, with the fields of its [`Request`] and of its [`Operation::Read`].
#[derive(Debug)]
pub(super) struct EndedRead {
    pub(super) token: u64,
    pub(super) file: FileId,
    pub(super) offset: usize,
    pub(super) buffer: Buffer,
    pub(super) result: IoResult,
}

impl EndedRead {
    /// Returns `None` if `request` is not a read.
    pub(super) fn of(request: Request, result: IoResult) -> Option<Self> {
        let Operation::Read(offset, buffer) = request.operation else {
            return None;
        };
        Some(Self {
            token: request.token,
            file: request.file,
            offset: usize::try_from(offset).ok()?,
            buffer,
            result,
        })
    }
}
