//! The store `memory`, which saves no memory. It is for tests, and shows what tiering costs without a disk.

use dovetail_base::Micros;
use dovetail_seam::cold::{
    ColdError, ColdResult, ColdSizes, ColdStore, Handle, ReadVisitor, Refusal, Scanned, Scanner,
    StartFrom,
};
use std::ops::Range;

/// Keeps each value in an allocation of its own.
#[derive(Debug, Default)]
pub struct InMemory {
    /// The value of each handle; `None` if the handle is free.
    values: Vec<Option<Box<[u8]>>>,
    free: Vec<Handle>,
    reads: Vec<Handle>,
    /// The handles that the running scan has not shown yet.
    unscanned: Range<u32>,
    limit: u64,
    sizes: ColdSizes,
}

impl InMemory {
    fn get(&self, handle: Handle) -> ColdResult<&[u8]> {
        let value = self
            .values
            .get(handle.0 as usize)
            .and_then(Option::as_deref);
        value.ok_or_else(|| ColdError::invalid(format!("there is no value {}", handle.0)))
    }

    /// The first handle that was never used.
    fn end(&self) -> u32 {
        u32::try_from(self.values.len()).unwrap_or(u32::MAX)
    }
}

impl ColdStore for InMemory {
    fn start(&mut self, _nonce: u64, from: StartFrom<'_>) -> ColdResult<()> {
        from.without_index()
    }

    fn set_limit(&mut self, bytes: u64) {
        self.limit = bytes;
    }

    fn put(&mut self, parts: &[&[u8]]) -> Result<Handle, Refusal> {
        self.refusal().map_or(Ok(()), Err)?;
        let handle = self.free.pop().unwrap_or_else(|| {
            self.values.push(None);
            Handle(self.end() - 1)
        });
        let value = parts.concat();
        self.sizes.values += 1;
        self.sizes.live_bytes += value.len() as u64;
        self.sizes.written_bytes += value.len() as u64;
        self.values[handle.0 as usize] = Some(value.into());
        Ok(handle)
    }

    fn remove(&mut self, handle: Handle) {
        if let Some(value) = self.values[handle.0 as usize].take() {
            self.sizes.values -= 1;
            self.sizes.live_bytes -= value.len() as u64;
            self.free.push(handle);
        }
    }

    fn value_bytes(&self, handle: Handle) -> u64 {
        self.get(handle).map_or(0, |value| value.len() as u64)
    }

    fn start_read(&mut self, handle: Handle) {
        self.reads.push(handle);
    }

    fn take_reads(&mut self, visit: &mut ReadVisitor<'_>) {
        for handle in std::mem::take(&mut self.reads) {
            visit(handle, self.get(handle));
        }
    }

    fn read_now(&mut self, handle: Handle, into: &mut Vec<u8>) -> ColdResult<()> {
        self.get(handle).map(|value| value.clone_into(into))
    }

    fn tick(&mut self, now: Micros) -> Micros {
        if self.reads.is_empty() {
            Micros::NEVER
        } else {
            now
        }
    }

    fn refusal(&self) -> Option<Refusal> {
        let is_at_limit = self.limit > 0 && self.sizes.live_bytes >= self.limit;
        let has_no_handle = self.free.is_empty() && self.end() == u32::MAX;
        (is_at_limit || has_no_handle).then_some(Refusal::Full)
    }

    fn wait_until_ready(&mut self) {}

    fn begin_scan(&mut self) {
        self.unscanned = 0..self.end();
    }

    fn scan(&mut self, _: Scanner, visit: &mut dyn FnMut(Handle, &[u8])) -> ColdResult<Scanned> {
        let Some(handle) = self.unscanned.next().map(Handle) else {
            return Ok(Scanned::End);
        };
        if let Ok(value) = self.get(handle) {
            visit(handle, value);
        }
        Ok(Scanned::More)
    }

    fn end_scan(&mut self) {}

    /// It has no files.
    fn begin_erasure(&mut self) -> bool {
        true
    }

    fn allows_child(&self) -> bool {
        true
    }

    fn sizes(&self) -> ColdSizes {
        ColdSizes {
            disk_bytes: self.sizes.live_bytes,
            ..self.sizes
        }
    }

    fn buffer_memory(&self) -> usize {
        let table = self.values.capacity() * size_of::<Option<Box<[u8]>>>();
        table + usize::try_from(self.sizes.live_bytes).unwrap_or(0)
    }
}
