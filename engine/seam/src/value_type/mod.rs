//! The seam for types of values: everything that the engine asks a value.
//!
//! Every value that is stored outside the record of its key is a [`ValueType`]. The types of Redis itself stop there:
//! snapshots have a format for each of them. All other types are a [`ModuleValue`] too, and are stored as the values
//! of Redis modules are: as an id and a list of items. A [`ModuleType`] reads such values again.
//!
//! Contract (`tests/conformance/value_types` checks it for every backend):
//! 1. A value that is saved and loaded, rebuilt from its commands, or duplicated has the same digest as before.
//! 2. Saving in parts gives the same items as saving at once. The work for one part is bounded, for any size of value.
//! 3. [`ModuleType::load`] never panics, and allocates no more than a fixed multiple of the items that it was given.
//! 4. A value uses no clock and no randomness of its own, and shares no changeable state with another value.
//! 5. Dropping a value needs a bounded stack, and [`ValueType::drain`] brings its effort down to 0.
//! 6. [`ValueType::defragment`] changes only addresses, and does a bounded amount of work outside the mover's loops.
//!
//! Not here: the commands of a type. They are rows of a `Module` in `dovetail_command::module`.

mod delta;
mod directory;
mod id;
mod items;
mod packed_items;
mod pages;

pub use delta::Draft;
pub use directory::{DirectoryReader, DirectoryWriter};
pub use dovetail_memory::Mover;
pub use id::{ModuleId, TypeName};
pub use items::{
    Damaged, ItemReader, ItemWriter, ModuleItem, ProduceText, WHOLE_TEXT_BYTES_MAX, collect_items,
};
pub use pages::{Page, PageInfo, PageReader, PageWriter, Pageable};

use bytes::Bytes;
use dovetail_memory::{HeapBlock, heap_bytes};
use std::any::Any;
use std::fmt::Debug;
use std::ops::RangeInclusive;

/// A value that takes more bytes of memory than this is usually written in parts.
pub const LONG_BYTES: usize = 32 << 10;
/// A string longer than this is written in parts. The limit is higher than for other values, because strings are only
/// copied.
pub const LONG_STRING_BYTES: usize = 1 << 20;
/// The maximum length of the bytes that [`ModuleValue::packed`] returns.
pub const PACKED_BYTES_MAX: usize = 16 << 10;

/// A value of any type. It is `Send` because another thread may free it.
///
/// A value with many allocations, which lazy freeing takes apart and active defrag moves in slices:
///
/// ```
/// use dovetail_seam::value_type::{Mover, ValueType};
///
/// #[derive(Debug)]
/// struct Pages(Vec<Box<[u8; 4096]>>);
///
/// impl ValueType for Pages {
///     fn memory(&self) -> usize {
///         size_of::<Self>() + self.0.capacity() * size_of::<usize>() + self.0.len() * 4096
///     }
///     fn free_effort(&self) -> usize {
///         self.0.len()
///     }
///     fn drain(&mut self, budget: &mut u32) {
///         while *budget > 0 && self.0.pop().is_some() {
///             *budget -= 1;
///         }
///     }
///     fn defragment(&mut self, mover: &mut Mover) {
///         mover.vec(&mut self.0);
///         mover.items(&mut self.0, Mover::boxed);
///     }
/// }
///
/// let mut value = Pages(vec![Box::new([0; 4096]); 10]);
/// assert!(value.is_long());
/// value.drain(&mut 7);
/// assert_eq!(value.free_effort(), 3);
/// ```
pub trait ValueType: Debug + Send {
    /// Bytes of memory that the value has allocated, its own box included. If this costs more than O(1), implement
    /// [`Self::estimated_memory`], too.
    fn memory(&self) -> usize;

    /// An estimate of [`Self::memory`] that costs O(1) and stays the same until the value changes. Eviction policies
    /// that weigh keys ask for it each time they look at a key.
    fn estimated_memory(&self) -> usize {
        self.memory()
    }

    /// The approximate number of allocations that the value owns. A value with many is freed in slices.
    fn free_effort(&self) -> usize {
        0
    }

    /// Frees up to `budget` allocations, and subtracts their number from `budget`. It must use up the budget unless
    /// [`Self::free_effort`] is 0 afterwards. The value is then only drained further or dropped.
    fn drain(&mut self, _budget: &mut u32) {}

    /// Shows the heap blocks that the value owns to active defrag, except for its own box. A block that is not shown
    /// stays where it is, and keeps its page resident.
    fn defragment(&mut self, _mover: &mut Mover) {}

    /// Whether saving the value takes so long that clients should be served between its parts.
    fn is_long(&self) -> bool {
        self.memory() > LONG_BYTES
    }

    /// The number of elements, for a collection whose key is removed with its last element; `None` for other values.
    fn elements(&self) -> Option<usize> {
        None
    }

    /// The value as one that can move to the cold store in pages. Other values move as a whole.
    fn pageable(&self) -> Option<&dyn Pageable> {
        None
    }

    /// Like [`Self::pageable`].
    fn pageable_mut(&mut self) -> Option<&mut dyn Pageable> {
        None
    }

    /// Asserts that the value is consistent. Only tests call it.
    fn check(&self) {}
}

/// A long string.
impl ValueType for Bytes {
    fn memory(&self) -> usize {
        heap_bytes(self.len())
    }

    fn free_effort(&self) -> usize {
        usize::from(!self.is_empty())
    }

    fn drain(&mut self, budget: &mut u32) {
        *self = Self::new();
        *budget -= 1;
    }

    fn is_long(&self) -> bool {
        self.len() > LONG_STRING_BYTES
    }

    fn defragment(&mut self, mover: &mut Mover) {
        // A copy of shared bytes would free nothing. Unique ones become a vector without being copied.
        if self.len() <= HeapBlock::BYTES_MAX && self.is_unique() {
            let mut bytes = Vec::from(std::mem::take(self));
            mover.vec(&mut bytes);
            *self = bytes.into();
        }
    }
}

/// The position in a value at which saving continues. The type chooses what the two numbers mean. A position is
/// valid until the value changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position(pub usize, pub usize);

impl Position {
    /// The beginning of a value. No later part may have this position.
    pub const START: Self = Self(0, 0);
}

/// The result of [`ModuleValue::commands`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rebuilt {
    /// The type has no commands that build a value. The engine writes a RESTORE instead.
    ByRestore,
    /// More commands follow, from this position on.
    Until(Position),
    /// All commands were written.
    Whole,
}

/// Lets active defrag move a `Box<dyn ModuleValue>`, which only the concrete type can do. Every [`ModuleValue`] has it.
pub trait MovableBox {
    /// Shows the box itself to `mover`.
    fn move_box(self: Box<Self>, mover: &mut Mover) -> Box<dyn ModuleValue>;
}

impl<T: ModuleValue> MovableBox for T {
    fn move_box(mut self: Box<Self>, mover: &mut Mover) -> Box<dyn ModuleValue> {
        mover.boxed(&mut self);
        self
    }
}

/// A value that snapshots store as they store the values of Redis modules.
///
/// A counter that is saved and loaded. `server/examples/value_type/main.rs` adds commands to such a type.
///
/// ```
/// use dovetail_seam::value_type::{
///     ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, TypeName, ValueType, collect_items,
/// };
///
/// static TYPE: ModuleType =
///     ModuleType::new(TypeName::new("mycounter"), 0..=0, |_, items| Ok(Box::new(Counter(items.unsigned()?))));
///
/// #[derive(Clone, Debug)]
/// struct Counter(u64);
///
/// impl ValueType for Counter {
///     fn memory(&self) -> usize {
///         size_of::<Self>()
///     }
/// }
///
/// impl ModuleValue for Counter {
///     fn id(&self) -> ModuleId {
///         ModuleId::new(TYPE.name, 0)
///     }
///     fn save(&self, _from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
///         out.unsigned(self.0);
///         None
///     }
///     fn duplicate(&self) -> Box<dyn ModuleValue> {
///         Box::new(self.clone())
///     }
/// }
///
/// let (items, _) = collect_items(&Counter(7), false);
/// let loaded = (TYPE.load)(0, &mut ItemReader::new(items)).unwrap();
/// assert_eq!(format!("{loaded:?}"), "Counter(7)");
/// ```
pub trait ModuleValue: ValueType + Any + MovableBox {
    /// The name of the type, which TYPE returns, and the version of the items that [`Self::save`] writes.
    fn id(&self) -> ModuleId;

    /// Writes the items of the value, beginning at `from`. A long value stops when [`ItemWriter::is_full`] says so,
    /// and returns the position of its next part. Returns `None` after the last item.
    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position>;

    /// A copy of the value, for COPY. The engine stores it as it is, and does not ask whether it could be [`Self::packed`].
    fn duplicate(&self) -> Box<dyn ModuleValue>;

    /// A copy that is saved exactly as this value is. A snapshot writes it instead of a value that has cold pages.
    ///
    /// Implement it if [`Self::duplicate`] leaves something out, such as the links to other keys.
    fn exact_copy(&self) -> Box<dyn ModuleValue> {
        self.duplicate()
    }

    /// Passes `out` some of the commands that build the value at `key`, which does not exist before. Rewritten AOFs
    /// and slot migrations consist of such commands.
    fn commands(&self, _key: &[u8], _from: Position, _out: &mut dyn FnMut(&[&[u8]])) -> Rebuilt {
        Rebuilt::ByRestore
    }

    /// Passes `feed` bytes that are equal for equal values, for DEBUG DIGEST. By default these are the saved items.
    fn digest(&self, feed: &mut dyn FnMut(&[u8])) {
        let mut out = items::Digested(feed);
        let mut from = Position::START;
        while let Some(next) = self.save(from, &mut out) {
            from = next;
        }
    }

    /// The value as text that other programs can read, for change data capture. With `None`, they get the payload of DUMP.
    fn to_text(&self) -> Option<Vec<u8>> {
        None
    }

    /// The whole value as at most [`PACKED_BYTES_MAX`] bytes, if it is small. The engine then stores these bytes in
    /// the record of the key instead of the value, and calls [`ModuleType::unpack`] when it needs the value again.
    fn packed(&self) -> Option<&[u8]> {
        None
    }

    /// The name and the value of the label at `position`, counted from 0; `None` after the last label. Must cost
    /// O(1). The engine keeps an index that finds keys by their labels. A packed value has no labels.
    ///
    /// A value with labels or linked keys is never spilled as a whole. Make it [`Pageable`], so that its elements can leave memory.
    fn label(&self, _position: usize) -> Option<(&[u8], &[u8])> {
        None
    }

    /// The other keys that this value refers to, and whose values refer to it. When its key is renamed, the engine
    /// calls [`Self::linked_key_renamed`] on their values. Nothing tells a value that a linked key is gone.
    fn linked_keys(&self) -> Vec<Box<[u8]>> {
        Vec::new()
    }

    /// Updates the references of this value after the key `from` was renamed to `to`, which has lost its old value.
    /// Returns whether this value has changed.
    fn linked_key_renamed(&mut self, _from: &[u8], _to: &[u8]) -> bool {
        false
    }

    /// Loads the memory that a command will need for `element` into the CPU cache. The engine calls it before it
    /// runs several requests for one key, if their syntax has a `member`, `field` or `item`.
    fn prefetch(&self, _element: &[u8]) {}

    /// Whether a change of this value can unblock clients that wait for its key.
    fn unblocks_clients(&self) -> bool {
        false
    }
}

/// Reads a value from its items. The number is the version with which the items were written.
pub type Load = fn(u16, &mut ItemReader) -> Result<Box<dyn ModuleValue>, Damaged>;
/// Makes a value from the bytes that [`ModuleValue::packed`] has returned.
pub type Unpack = fn(&[u8]) -> Box<dyn ModuleValue>;
/// Makes a value from what [`Pageable::save_directory`] has written. The number is the version of [`ModuleValue::id`] at that time.
pub type LoadDirectory = fn(u16, &mut DirectoryReader<'_>) -> Result<Box<dyn ModuleValue>, Damaged>;

/// A type of module values. Declare it as a `static`: the engine tells types apart by their addresses.
#[derive(Debug)]
#[non_exhaustive]
pub struct ModuleType {
    /// The name in snapshots and in the reply of TYPE.
    pub name: TypeName,
    /// The versions that `load` can read. The engine keeps opaque values of other versions without reading them.
    pub versions: RangeInclusive<u16>,
    /// Reads a value. It must take all items.
    pub load: Load,
    /// `None` for a type whose values are never packed.
    pub unpack: Option<Unpack>,
    /// It must take all pages and bytes. `None` for a type whose values save no directory.
    pub load_directory: Option<LoadDirectory>,
}

impl ModuleType {
    /// A type whose values are never packed and save no directory.
    #[must_use]
    pub const fn new(name: TypeName, versions: RangeInclusive<u16>, load: Load) -> Self {
        Self {
            name,
            versions,
            load,
            unpack: None,
            load_directory: None,
        }
    }

    /// For a type that implements [`ModuleValue::packed`]: sets the function that reads those bytes.
    #[must_use]
    pub const fn unpack(mut self, unpack: Unpack) -> Self {
        self.unpack = Some(unpack);
        self
    }

    /// For a type that implements [`Pageable::save_directory`]: sets the function that reads the directory.
    #[must_use]
    pub const fn load_directory(mut self, load: LoadDirectory) -> Self {
        self.load_directory = Some(load);
        self
    }
}
