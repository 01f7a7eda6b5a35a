//! The allocator of a Lua state: it enforces the memory limit, and recycles small blocks.
//!
//! Lua's collector frees thousands of small objects at a time, and the next script allocates the same sizes again.
//! A free list for each size class serves them without a call to the global allocator.

use dovetail_memory::prefetch;
use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ffi::c_int;
use std::ptr::{self, NonNull};

/// The alignment of Lua's objects, which hold only pointers, integers and doubles.
const ALIGN: usize = 8;
/// The distance between two size classes.
const CLASS_BYTES: usize = 16;
/// The largest block that is recycled: the hash part of a table with 32 fields.
const SMALL_BYTES_MAX: usize = 1280;
/// The size of a slot in the array part of a table: a value and its type.
const ELEMENT_BYTES: usize = size_of::<(f64, c_int)>();
/// The size of a slot in the hash part of a table: a value, and a key with its type and a link.
const FIELD_BYTES: usize = ELEMENT_BYTES + size_of::<(f64, c_int, usize)>();

/// The first word of a block in a free list: the next block of the same class.
type Link = Option<NonNull<u8>>;

/// The memory of one Lua state.
pub(crate) struct Heap {
    /// The bytes that Lua has asked for and not freed.
    used: Cell<usize>,
    /// The bytes that Lua has asked for since the start, including freed ones. Wraps around.
    allocated: Cell<usize>,
    /// The length that Lua has asked for in its last successful request.
    last_len: Cell<usize>,
    limit: Cell<usize>,
    /// Whether an allocation beyond the limit fails. Lua raises an error if one does, so this is true only while Lua
    /// code runs.
    pub(super) may_fail: Cell<bool>,
    free_lists: [Cell<Link>; SMALL_BYTES_MAX / CLASS_BYTES + 1],
    /// The bytes in the free lists.
    spare: Cell<usize>,
    spare_max: usize,
}

impl Heap {
    /// Creates a heap without a limit, whose free lists hold at most `spare_max` bytes.
    pub(super) const fn new(spare_max: usize) -> Self {
        Self {
            used: Cell::new(0),
            allocated: Cell::new(0),
            last_len: Cell::new(0),
            limit: Cell::new(usize::MAX),
            may_fail: Cell::new(false),
            free_lists: [const { Cell::new(None) }; _],
            spare: Cell::new(0),
            spare_max,
        }
    }

    /// The bytes of Lua's objects, including garbage.
    #[inline]
    pub(crate) const fn used(&self) -> usize {
        self.used.get()
    }

    /// Runs `work`, and also returns how many bytes it has allocated. Freeing does not reduce that number.
    pub(crate) fn measure<R>(&self, work: impl FnOnce() -> R) -> (R, usize) {
        let before = self.allocated.get();
        let result = work();
        (result, self.allocated.get().wrapping_sub(before))
    }

    /// The bytes of Lua's objects and of the free lists.
    pub(crate) const fn reserved(&self) -> usize {
        self.used.get() + self.spare.get()
    }

    /// The bytes that may still be allocated.
    #[inline]
    pub(crate) const fn left(&self) -> usize {
        self.limit.get().saturating_sub(self.used.get())
    }

    #[inline]
    pub(crate) const fn is_over_limit(&self) -> bool {
        self.used.get() > self.limit.get()
    }

    pub(crate) fn set_limit(&self, bytes: usize) {
        self.limit.set(bytes);
    }

    /// Returns the free lists to the global allocator.
    pub(crate) fn release_spare(&self) {
        for size in (CLASS_BYTES..=SMALL_BYTES_MAX).step_by(CLASS_BYTES) {
            while let Some(block) = self.take_spare(size) {
                // SAFETY: the block was allocated with this layout, and has left its list.
                unsafe { alloc::dealloc(block.as_ptr(), layout(size)) };
            }
        }
    }

    /// Allocates, resizes or frees a block, as Lua's `lua_Alloc` specifies. Returns null after freeing, and if the
    /// block cannot grow while [`Self::may_fail`] is set.
    ///
    /// # Safety
    /// `block` must be null with an `old_len` of 0, or an unfreed result of this heap for `old_len` bytes.
    #[inline]
    pub(super) unsafe fn reallocate(
        &self,
        block: *mut u8,
        old_len: usize,
        new_len: usize,
    ) -> *mut u8 {
        let growth = new_len.saturating_sub(old_len);
        let may_fail = growth > 0 && self.may_fail.get();
        if may_fail && growth > self.left() && !self.could_complete_rehash(old_len, new_len) {
            return ptr::null_mut();
        }

        let (old_size, new_size) = (block_size(old_len), block_size(new_len));
        let resized = match NonNull::new(block) {
            _ if old_size == new_size => block,
            None => self.allocate(new_size),
            Some(block) if new_size == 0 => {
                // SAFETY: the caller gives up the block, which has this size.
                unsafe { self.free(block, old_size) };
                ptr::null_mut()
            }
            // SAFETY: as above. The sizes differ, and neither is 0.
            Some(block) => unsafe { self.resize(block, old_size, new_size) },
        };

        if resized.is_null() && new_size > 0 {
            if !may_fail {
                alloc::handle_alloc_error(layout(new_size));
            }
            return resized;
        }
        self.used.set(self.used.get() - old_len + new_len);
        self.allocated
            .set(self.allocated.get().wrapping_add(growth));
        self.last_len.set(new_len);
        resized
    }

    /// Whether this request could be the second of the two with which Lua resizes a table. It must then succeed.
    ///
    /// Lua first grows the array part, then allocates a new hash part, and only then moves the keys (`resize` in
    /// ltable.c). After an error in between, the array would hide keys that are still in the old hash part: their values
    /// would be lost, and a traversal would never end. Whenever keys move to the array, the new hash part is no larger
    /// than the old one, which Lua frees right away.
    ///
    /// Another request can have the same sizes by chance. The heap then stays over its limit by that one block, and
    /// cannot grow any further.
    #[cold]
    fn could_complete_rehash(&self, old_len: usize, new_len: usize) -> bool {
        let is_part = |len: usize, slot| len.is_multiple_of(slot) && (len / slot).is_power_of_two();
        let follows_array = is_part(self.last_len.get(), ELEMENT_BYTES) && !self.is_over_limit();
        follows_array && old_len == 0 && is_part(new_len, FIELD_BYTES) && new_len <= self.used()
    }

    /// Returns a block of `size` bytes, which must not be 0, or null if the system has no memory.
    #[inline]
    fn allocate(&self, size: usize) -> *mut u8 {
        assert!(size > 0, "an empty block needs no memory");
        match self.take_spare(size) {
            Some(block) => block.as_ptr(),
            // SAFETY: the size is not 0.
            None => unsafe { alloc::alloc(layout(size)) },
        }
    }

    #[inline]
    fn take_spare(&self, size: usize) -> Option<NonNull<u8>> {
        let list = self.free_list(size)?;
        let block = list.get()?;
        // SAFETY: the list owns the block, and `free` has written a link to its first word.
        let next = unsafe { block.cast::<Link>().read() };
        if let Some(next) = next {
            // A block is reused a whole collection cycle after it was freed, when it has often left the CPU's cache.
            // SAFETY: as above.
            prefetch(unsafe { next.cast::<Link>().as_ref() });
        }
        list.set(next);
        self.spare.set(self.spare.get() - size);
        Some(block)
    }

    /// # Safety
    /// `block` must come from [`Self::allocate`] with this size, and must not be used again.
    #[inline]
    unsafe fn free(&self, block: NonNull<u8>, size: usize) {
        let spare = self.spare.get() + size;
        match self.free_list(size) {
            Some(list) if spare <= self.spare_max => {
                // SAFETY: the block is ours now, and is large enough and aligned for a pointer.
                unsafe { block.cast::<Link>().write(list.replace(Some(block))) };
                self.spare.set(spare);
            }
            // SAFETY: the block was allocated with this layout.
            _ => unsafe { alloc::dealloc(block.as_ptr(), layout(size)) },
        }
    }

    /// Moves a block to one of another size. If the system has no memory, returns null and keeps the old block.
    ///
    /// # Safety
    /// As for [`Self::free`], and `new_size` must not be 0.
    unsafe fn resize(&self, block: NonNull<u8>, old_size: usize, new_size: usize) -> *mut u8 {
        if old_size.min(new_size) > SMALL_BYTES_MAX {
            let new_size = layout(new_size).size();
            // SAFETY: the block was allocated with this layout, and the new size is valid for a layout.
            return unsafe { alloc::realloc(block.as_ptr(), layout(old_size), new_size) };
        }

        let moved = self.allocate(new_size);
        if !moved.is_null() {
            // SAFETY: these are two different blocks, and both have at least this many bytes.
            unsafe { ptr::copy_nonoverlapping(block.as_ptr(), moved, old_size.min(new_size)) };
            // SAFETY: the caller gives up the old block.
            unsafe { self.free(block, old_size) };
        }
        moved
    }

    /// The free list for blocks of `size` bytes, if they are small.
    #[inline]
    fn free_list(&self, size: usize) -> Option<&Cell<Link>> {
        self.free_lists.get(size / CLASS_BYTES)
    }
}

impl Drop for Heap {
    fn drop(&mut self) {
        self.release_spare();
    }
}

/// The size of the block that holds `len` bytes.
#[inline]
const fn block_size(len: usize) -> usize {
    len.next_multiple_of(CLASS_BYTES)
}

#[inline]
fn layout(size: usize) -> Layout {
    Layout::from_size_align(size, ALIGN).expect("the memory limit is far below isize::MAX")
}
