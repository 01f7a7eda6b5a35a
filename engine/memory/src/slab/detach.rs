//! Takes all records out of a slab at once, so that another thread can free them.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::ptr::NonNull;
use std::rc::Rc;

use super::{LARGE, Page, Slab, large_layout};
use crate::cell_pool::DetachedChunk;
use crate::pages::{HeapPages, PageSource};
use crate::record::{Kind, Record};

/// The former records of a slab, whose objects have the type `T`. Dropping this frees them.
pub(crate) struct DetachedRecords<T> {
    addresses: Vec<NonNull<u8>>,
    pages: Vec<Page>,
    /// Without objects, the records need not be read.
    has_objects: bool,
    /// The memory of the pages. As a field, it is freed after `drop` has read the records.
    _chunks: Vec<DetachedChunk>,
    objects: PhantomData<Box<T>>,
}

// SAFETY: the addresses point into the chunks and to heap blocks, of which this is the only owner. Records own nothing
// but their objects, which are `Send`.
unsafe impl<T: Send> Send for DetachedRecords<T> {}

impl Slab {
    /// Takes all records, and leaves the slab empty. Cost: O(chunks); no record is read.
    ///
    /// # Safety
    ///
    /// All records are written, their objects are `T`s, and their ids are not used any longer.
    pub(crate) unsafe fn detach<T>(&mut self, has_objects: bool) -> DetachedRecords<T> {
        let mut chunks = Vec::new();
        self.heap.detach(&mut chunks);
        for pool in &mut self.pools {
            // SAFETY: only the result knows the pages, and it reads them before it drops the chunks.
            unsafe { pool.detach(&mut chunks) }
        }

        let records = DetachedRecords {
            addresses: std::mem::take(&mut self.addresses),
            pages: std::mem::take(&mut self.pages),
            has_objects,
            _chunks: chunks,
            objects: PhantomData,
        };

        // SAFETY: the slab has no pages and no blocks left, so this only resets its lists and counters.
        unsafe { self.leak() }
        records
    }
}

impl<T> Drop for DetachedRecords<T> {
    fn drop(&mut self) {
        // Walking the records needs only the page table, so a slab that owns no chunks can do it.
        let unused_source: Rc<dyn PageSource> = Rc::new(HeapPages);
        let mut slab = Slab::new(&unused_source);
        slab.addresses = std::mem::take(&mut self.addresses);
        slab.pages = std::mem::take(&mut self.pages);

        if self.has_objects {
            let Ok(()) = slab.each(&mut |_, address| {
                // SAFETY: the walk visits each live record once, and its object is a `T`.
                unsafe { drop_object::<T>(address) }
                Ok::<(), Infallible>(())
            });
        }

        // Entry 0 of the page table is only a placeholder.
        for (page, address) in slab.pages.iter().zip(&slab.addresses).skip(1) {
            if page.class == LARGE && page.live > 0 {
                // SAFETY: the block was allocated with this layout, and its record is not read again.
                unsafe { std::alloc::dealloc(address.as_ptr(), large_layout(page.block_bytes)) }
            }
        }
    }
}

/// Drops the object of a record, if it has one.
///
/// # Safety
///
/// There is a record at `address`. Its object is a `T`, and is not used again.
unsafe fn drop_object<T>(address: NonNull<u8>) {
    // SAFETY: the caller's promise.
    let record = unsafe { Record::new(address) };
    let plan = record.plan();
    if plan.kind() != Kind::Object {
        return;
    }

    // SAFETY: the kind says that there is an object.
    let object = unsafe { record.object::<T>(&plan) };
    // SAFETY: it was leaked from a box when the record was written.
    drop(unsafe { Box::from_raw(object.as_ptr()) });
}
