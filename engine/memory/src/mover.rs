//! Active defrag of heap blocks: moves the blocks of a value out of the allocator's partly used pages.
//!
//! Shape: a value shows each of its blocks to a [`Mover`], which asks the [`Heap`] and replaces the block by a copy.
//! Loops over many blocks are run by the mover, so that it can pause them. To continue, it is shown the value again,
//! skips the loops that were finished, and enters the paused ones where they stopped.
//! Invariant: only addresses change. Contents, order and capacities stay, so a position in the value remains valid.
//! A value that changes during a pause may have blocks skipped or shown twice, which does no harm.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::marker::PhantomData;
use std::mem::{self, MaybeUninit};

/// The cost of asking the heap about a block, in steps of the work budget.
const QUESTION_STEPS: u32 = 24;
/// The cost of allocating one block and freeing another.
const MOVE_STEPS: u32 = 48;
/// Copying this many bytes costs one step.
const BYTES_PER_STEP: usize = 32;
/// The nodes of a B-tree can only be moved by building it again, so one with more entries stays where it is.
const TREE_ENTRIES_MAX: usize = 4096;
/// The heap is asked about one in this many entries of a B-tree, which is about one for each node.
const NODE_ENTRIES: usize = 8;

/// The cost of copying `bytes` bytes, in steps of the work budget.
pub(crate) fn copy_steps(bytes: usize) -> u32 {
    u32::try_from(bytes / BYTES_PER_STEP).unwrap_or(u32::MAX)
}

/// A live block of the global allocator.
#[derive(Clone, Copy, Debug)]
pub struct HeapBlock<'a> {
    inside: *const u8,
    life: PhantomData<&'a u8>,
}

impl HeapBlock<'_> {
    /// No larger block is moved. It has pages of its own, which the allocator releases when the block is freed.
    pub const BYTES_MAX: usize = 256 << 10;

    /// An address in the block, which need not be its first.
    #[must_use]
    pub const fn address(self) -> *const u8 {
        self.inside
    }
}

/// The global allocator, as active defrag sees it. [`Mover`] has an example.
pub trait Heap: Debug {
    /// The bytes that are unused in partly used pages.
    fn idle_memory(&self) -> u64;

    /// Whether replacing `block` by a new allocation helps to empty a page.
    fn should_move(&self, block: HeapBlock<'_>) -> bool;

    /// Announces that this thread is about to move blocks. Until [`Self::end_moving`], the allocator should bypass its
    /// caches, which would hand out the very blocks that were just vacated.
    fn begin_moving(&self) {}

    /// Undoes [`Self::begin_moving`].
    fn end_moving(&self) {}
}

/// A loop that has run out of steps.
#[derive(Clone, Copy, Debug)]
struct PausedLoop {
    /// How many loops come before it in the value, or in the same turn of the enclosing loop.
    number: usize,
    position: u128,
}

/// Moves the heap blocks of values, with a limited amount of work at a time.
///
/// ```
/// use dovetail_memory::{Heap, HeapBlock, Mover};
///
/// #[derive(Debug)]
/// struct Sparse;
///
/// impl Heap for Sparse {
///     fn idle_memory(&self) -> u64 {
///         1 << 30
///     }
///     fn should_move(&self, _: HeapBlock<'_>) -> bool {
///         true
///     }
/// }
///
/// let mut rows = vec![vec![7_u8; 100]; 50];
/// let mut mover = Mover::new(&Sparse);
/// while !mover.run(&mut 1000, |mover| mover.items(&mut rows, Mover::vec)) {}
/// assert_eq!(mover.take_moved(), 50);
/// ```
#[derive(Debug)]
pub struct Mover {
    heap: &'static dyn Heap,
    steps: u32,
    moved: usize,
    /// The number of the next loop at the current depth.
    next_loop: usize,
    /// The loops that the last run has paused and this one has not entered yet, the outermost last.
    to_resume: Vec<PausedLoop>,
    /// The loops that this run has paused, the outermost last.
    paused: Vec<PausedLoop>,
}

impl Mover {
    /// A mover that follows the advice of `heap`.
    #[must_use]
    pub const fn new(heap: &'static dyn Heap) -> Self {
        Self {
            heap,
            steps: 0,
            moved: 0,
            next_loop: 0,
            to_resume: Vec::new(),
            paused: Vec::new(),
        }
    }

    /// Lets `show` show a value for about `steps` steps, and subtracts them. Returns whether the value is finished.
    /// If not, the next call continues in it.
    pub fn run(&mut self, steps: &mut u32, show: impl FnOnce(&mut Self)) -> bool {
        self.steps = *steps;
        self.next_loop = 0;
        self.to_resume = mem::take(&mut self.paused);

        show(self);
        *steps = self.steps;
        self.paused.is_empty()
    }

    /// The number of blocks that were moved since the last call.
    pub fn take_moved(&mut self) -> usize {
        mem::take(&mut self.moved)
    }

    /// A loop that can pause. `turn` shows the blocks at a position, beginning with 0, and returns the next position,
    /// or `None` at the end. It must accept any position, because the value can change during a pause.
    pub fn walk(&mut self, mut turn: impl FnMut(&mut Self, u128) -> Option<u128>) {
        let number = self.next_loop;
        let mut next = self.first_position(number);

        while let Some(position) = next {
            self.next_loop = 0;
            next = turn(self, position);
            self.to_resume.clear();
            self.spend(1);

            let pause_at = if self.paused.is_empty() {
                next.filter(|_| self.steps == 0)
            } else {
                // A loop inside this turn has paused.
                Some(position)
            };
            if let Some(position) = pause_at {
                self.paused.push(PausedLoop { number, position });
                break;
            }
        }

        self.next_loop = number + 1;
    }

    /// Where the loop `number` begins in this run; `None` if it was finished earlier, or must wait for a later run.
    fn first_position(&mut self, number: usize) -> Option<u128> {
        if !self.paused.is_empty() {
            return None;
        }
        if self.to_resume.is_empty() {
            return Some(0);
        }
        let resumed = self.to_resume.pop_if(|paused| paused.number == number);
        resumed.map(|paused| paused.position)
    }

    /// A loop over `0..len` that can pause.
    pub fn each(&mut self, len: usize, mut show: impl FnMut(&mut Self, usize)) {
        self.walk(|mover, position| {
            let index = usize::try_from(position).ok().filter(|&it| it < len)?;
            show(mover, index);
            Some(position + 1)
        });
    }

    /// A loop over `items` that can pause.
    pub fn items<T>(&mut self, items: &mut [T], mut show: impl FnMut(&mut Self, &mut T)) {
        self.each(items.len(), |mover, index| show(mover, &mut items[index]));
    }

    /// Shows the block of a vector, but none that its items own.
    pub fn vec<T>(&mut self, items: &mut Vec<T>) {
        if self.chooses(items.as_ptr(), items.capacity()) {
            let mut moved = Vec::with_capacity(items.capacity());
            moved.append(items);
            *items = moved;
        }
    }

    /// Like [`Self::vec`], for a boxed slice.
    pub fn slice<T>(&mut self, items: &mut Box<[T]>) {
        let mut vec = mem::take(items).into_vec();
        self.vec(&mut vec);
        *items = vec.into_boxed_slice();
    }

    /// Like [`Self::vec`], for a double-ended queue.
    pub fn deque<T>(&mut self, items: &mut VecDeque<T>) {
        if let Some(front) = items.front()
            && self.chooses(front, items.capacity())
        {
            let mut moved = VecDeque::with_capacity(items.capacity());
            moved.append(items);
            *items = moved;
        }
    }

    /// Like [`Self::vec`], for a box.
    pub fn boxed<T>(&mut self, item: &mut Box<T>) {
        if !self.chooses(&raw const **item, 1) {
            return;
        }

        let room = Box::<T>::new_uninit();
        // SAFETY: the item is valid. Its old box is freed below without dropping it, and nothing can panic until then.
        let content = unsafe { (&raw const **item).read() };
        let old = Box::into_raw(mem::replace(item, Box::write(room, content)));
        // SAFETY: the pointer is that of a box, and `MaybeUninit<T>` has the layout of `T`.
        drop(unsafe { Box::from_raw(old.cast::<MaybeUninit<T>>()) });
    }

    /// Like [`Self::vec`], for the nodes of a map with up to a few thousand entries.
    pub fn map<K: Ord, V>(&mut self, map: &mut BTreeMap<K, V>) {
        if self.chooses_tree(map.keys()) {
            *map = mem::take(map).into_iter().collect();
        }
    }

    /// Like [`Self::map`], for a set.
    pub fn set<K: Ord>(&mut self, set: &mut BTreeSet<K>) {
        if self.chooses_tree(set.iter()) {
            *set = mem::take(set).into_iter().collect();
        }
    }

    /// Whether the B-tree with these keys should be built again.
    fn chooses_tree<'k, K: 'k>(&mut self, keys: impl ExactSizeIterator<Item = &'k K>) -> bool {
        let len = keys.len();
        let is_chosen = self.is_at_work()
            && len <= TREE_ENTRIES_MAX
            && keys.step_by(NODE_ENTRIES).any(|key| self.chooses(key, 1));
        if is_chosen {
            let nodes = u32::try_from(len / NODE_ENTRIES).unwrap_or(u32::MAX);
            self.spend(nodes.saturating_mul(MOVE_STEPS));
        }
        is_chosen
    }

    /// Whether to move the block around `inside`, which has room for `capacity` items. Counts the work.
    fn chooses<T>(&mut self, inside: *const T, capacity: usize) -> bool {
        let bytes = capacity * size_of::<T>();
        if !self.is_at_work() || !(1..=HeapBlock::BYTES_MAX).contains(&bytes) {
            return false;
        }

        self.spend(QUESTION_STEPS);
        let is_chosen = self.heap.should_move(HeapBlock {
            inside: inside.cast(),
            life: PhantomData,
        });
        if is_chosen {
            self.spend(MOVE_STEPS + copy_steps(bytes));
            self.moved += 1;
        }
        is_chosen
    }

    /// Whether this run has reached the point where the last one stopped, and has not stopped itself.
    const fn is_at_work(&self) -> bool {
        self.to_resume.is_empty() && self.paused.is_empty()
    }

    const fn spend(&mut self, steps: u32) {
        self.steps = self.steps.saturating_sub(steps);
    }
}
