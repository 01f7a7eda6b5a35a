//! The budget of a command: the steps and the memory that it may use.
//!
//! A command may always make a few passes over its *input*: its request and the values that it names. The limits bound
//! *amplification*, where a small input asks for much work or memory: arguments times elements, or a count that a client chooses.
//! A command gets its limits, and an allowance for its input on top.
//!
//! Units: a step is about 10 ns of CPU time. Steps are counted and not measured, so a busy machine refuses no command.
//! Invariant: a handler takes from the budget *before* it works or allocates, and before it changes anything.

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;

/// The steps that one byte of input allows.
const STEPS_PER_INPUT_BYTE: u64 = 1;
/// The bytes of memory that one byte of input allows.
const MEMORY_PER_INPUT_BYTE: u64 = 4;
/// An argument or an element counts as this many bytes of input, besides its own bytes.
pub const ELEMENT_BYTES: u64 = 32;
/// The steps that each item of a bulk request allows. An item of a sketch with usual parameters takes fewer.
const STEPS_PER_ITEM: u64 = 1024;
/// Writing this many bytes of fresh memory takes one step, with its page faults.
pub const BYTES_PER_STEP: u64 = 10;
/// A command that holds at most this many bytes may overdraw a [`Pool`] by half, so that large commands cannot lock it out.
const SMALL_BYTES: u64 = 1 << 20;

/// Why a [`Budget`] refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverBudget {
    /// The command needs too many steps.
    Steps,
    /// The command needs too much memory.
    Memory,
}

impl OverBudget {
    /// The error reply, with its prefix.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Steps => {
                "ERR the command needs more steps than command-max-steps allows; ask for less in one command"
            }
            Self::Memory => {
                "ERR the command needs more memory than command-max-memory allows; ask for less in one command"
            }
        }
    }
}

impl fmt::Display for OverBudget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.text())
    }
}

impl std::error::Error for OverBudget {}

/// The step and memory limits of a command with a small input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The steps that it may take while other clients wait.
    pub steps: u64,
    /// The bytes that it may hold at a time.
    pub memory: u64,
}

impl Limits {
    /// No limits.
    pub const NONE: Self = Self {
        steps: u64::MAX,
        memory: u64::MAX,
    };

    /// The bytes that a command can both hold and write.
    #[must_use]
    pub fn writable_bytes(self) -> u64 {
        self.memory.min(self.steps.saturating_mul(BYTES_PER_STEP))
    }

    /// The allowance for `bytes` bytes of input.
    #[must_use]
    pub const fn of_input(bytes: u64) -> Self {
        Self {
            steps: bytes.saturating_mul(STEPS_PER_INPUT_BYTE),
            memory: bytes.saturating_mul(MEMORY_PER_INPUT_BYTE),
        }
    }
}

/// The bytes that all commands hold between their slices. They share one limit, because any number of them can be under way.
#[derive(Clone, Debug, Default)]
pub struct Pool(Rc<Cell<u64>>);

impl Pool {
    /// The bytes that are held now.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.get()
    }
}

/// The steps and the memory that one command has used, and their limits. All methods take `&self`, so that iterators and
/// closures can share a budget.
///
/// ```
/// use dovetail_base::budget::{Budget, Limits, OverBudget};
///
/// let budget = Budget::new(Limits { steps: 1000, memory: 100 });
/// assert_eq!(budget.reserve(80), Ok(()));
/// assert_eq!(budget.reserve(80), Err(OverBudget::Memory));
/// budget.add_input(50);
/// assert_eq!(budget.reserve(80), Ok(()));
/// ```
#[derive(Debug)]
pub struct Budget {
    limits: Cell<Limits>,
    steps: Cell<u64>,
    memory: Cell<u64>,
    pool: Option<Pool>,
}

impl Budget {
    /// The budget of a command that runs in one piece.
    #[must_use]
    pub const fn new(limits: Limits) -> Self {
        Self {
            limits: Cell::new(limits),
            steps: Cell::new(0),
            memory: Cell::new(0),
            pool: None,
        }
    }

    /// The budget of a command that keeps memory while other commands run. Its memory limit is for all of `pool`, to which
    /// the memory returns when the budget is dropped.
    #[must_use]
    pub fn pooled(limits: Limits, pool: &Pool) -> Self {
        let mut budget = Self::new(limits);
        budget.pool = Some(pool.clone());
        budget
    }

    /// Allows for `bytes` more bytes of input. Add each value once, however often the request names it.
    pub fn add_input(&self, bytes: u64) {
        self.raise(Limits::of_input(bytes));
    }

    /// Allows for `count` items of a bulk request, whose cost the parameters of a key fix, such as the depth of a sketch. With
    /// usual parameters, a request may then have any number of items.
    pub fn add_items(&self, count: usize) {
        self.raise(Limits {
            steps: (count as u64).saturating_mul(STEPS_PER_ITEM),
            memory: 0,
        });
    }

    /// Raises the limits by `more`, for an input whose one pass costs more than [`Self::add_input`] allows.
    pub fn raise(&self, more: Limits) {
        let limits = self.limits.get();
        self.limits.set(Limits {
            steps: limits.steps.saturating_add(more.steps),
            memory: limits.memory.saturating_add(more.memory),
        });
    }

    /// Takes `steps` steps.
    ///
    /// # Errors
    /// [`OverBudget::Steps`]; nothing is taken then.
    #[inline]
    pub fn spend(&self, steps: u64) -> Result<(), OverBudget> {
        let spent = self.steps.get().saturating_add(steps);
        if spent > self.limits.get().steps {
            return Err(OverBudget::Steps);
        }
        self.steps.set(spent);
        Ok(())
    }

    /// Takes `bytes` bytes of memory, and the steps for writing them.
    ///
    /// # Errors
    /// When either is not left; nothing is taken then.
    #[inline]
    pub fn reserve(&self, bytes: u64) -> Result<(), OverBudget> {
        self.hold(bytes)?;
        self.spend(bytes / BYTES_PER_STEP)
            .inspect_err(|_| self.release(bytes))
    }

    /// Takes `bytes` bytes of memory without steps, for a caller that counts the writing itself.
    ///
    /// # Errors
    /// [`OverBudget::Memory`]; nothing is taken then.
    #[inline]
    pub fn hold(&self, bytes: u64) -> Result<(), OverBudget> {
        if bytes > self.memory_left_for(bytes) {
            return Err(OverBudget::Memory);
        }
        self.memory.set(self.memory.get() + bytes);
        if let Some(pool) = &self.pool {
            pool.0.set(pool.bytes().saturating_add(bytes));
        }
        Ok(())
    }

    /// The bytes that are left for a reservation of `wanted` bytes.
    fn memory_left_for(&self, wanted: u64) -> u64 {
        let limit = self.limits.get().memory;
        let own = self.memory.get();
        let own_left = limit.saturating_sub(own);
        let Some(pool) = &self.pool else {
            return own_left;
        };
        let is_small = own.saturating_add(wanted) <= SMALL_BYTES;
        let overdraft = if is_small { limit / 2 } else { 0 };
        own_left.min(limit.saturating_add(overdraft).saturating_sub(pool.bytes()))
    }

    /// Gives back up to `bytes` bytes that the command has freed.
    #[inline]
    pub fn release(&self, bytes: u64) {
        let bytes = bytes.min(self.memory.get());
        self.memory.set(self.memory.get() - bytes);
        if let Some(pool) = &self.pool {
            pool.0.set(pool.bytes().saturating_sub(bytes));
        }
    }

    /// Moves up to `bytes` bytes into a budget of their own, for memory that outlives the command.
    #[must_use]
    pub fn split_off(&self, bytes: u64) -> Self {
        let bytes = bytes.min(self.memory.get());
        self.memory.set(self.memory.get() - bytes);
        let mut part = Self::new(self.limits.get());
        part.memory.set(bytes);
        part.pool.clone_from(&self.pool);
        part
    }

    /// Starts the count of steps again, because other clients have been served.
    pub fn begin_slice(&self) {
        self.steps.set(0);
    }

    /// The bytes that the command holds.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.memory.get()
    }

    /// The steps that were taken.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.steps.get()
    }

    /// The steps that [`Self::spend`] would still grant.
    #[must_use]
    pub fn steps_left(&self) -> u64 {
        self.limits.get().steps.saturating_sub(self.steps.get())
    }

    /// The bytes that [`Self::reserve`] would still grant at least.
    #[must_use]
    pub fn memory_left(&self) -> u64 {
        let writable = self.steps_left().saturating_mul(BYTES_PER_STEP);
        self.memory_left_for(u64::MAX).min(writable)
    }
}

impl Drop for Budget {
    #[inline]
    fn drop(&mut self) {
        self.release(u64::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn memory_only(memory: u64) -> Limits {
        Limits {
            memory,
            ..Limits::NONE
        }
    }

    #[test]
    fn a_refusal_takes_nothing() {
        let budget = Budget::new(Limits {
            steps: 10,
            memory: 500,
        });
        assert_eq!(budget.spend(11), Err(OverBudget::Steps));
        assert_eq!(budget.reserve(501), Err(OverBudget::Memory));
        assert_eq!(budget.reserve(200), Err(OverBudget::Steps));
        assert_eq!(budget.reserve(u64::MAX), Err(OverBudget::Memory));
        assert_eq!((budget.steps_left(), budget.memory()), (10, 0));
        assert_eq!(budget.reserve(budget.memory_left()), Ok(()));
        assert_eq!(budget.spend(1), Err(OverBudget::Steps));
    }

    #[test]
    fn input_raises_the_limits() {
        let budget = Budget::new(Limits {
            steps: 100,
            memory: 400,
        });
        budget.add_input(60);
        assert_eq!((budget.steps_left(), budget.memory_left()), (160, 640));
    }

    #[test]
    fn a_slice_has_new_steps_and_keeps_its_memory() {
        let budget = Budget::new(Limits {
            steps: 10,
            memory: 150,
        });
        assert_eq!(budget.reserve(100), Ok(()));
        budget.begin_slice();
        assert_eq!((budget.steps_left(), budget.memory_left()), (10, 50));
    }

    #[test]
    fn pooled_commands_share_one_limit_which_small_ones_may_overdraw() {
        let pool = Pool::default();
        let open = || Budget::pooled(memory_only(2 * MIB), &pool);
        let large = open();
        let small = open();
        let late = open();
        assert_eq!(large.reserve(2 * MIB), Ok(()));
        assert_eq!(small.reserve(MIB + 1), Err(OverBudget::Memory));
        assert_eq!(small.reserve(MIB), Ok(()));
        assert_eq!(late.reserve(1), Err(OverBudget::Memory));
        drop(large);
        assert_eq!((late.reserve(1), pool.bytes()), (Ok(()), MIB + 1));
    }

    #[test]
    fn memory_that_is_split_off_stays_in_the_pool_until_it_is_dropped() {
        let pool = Pool::default();
        let budget = Budget::pooled(memory_only(100), &pool);
        assert_eq!(budget.reserve(70), Ok(()));
        let part = budget.split_off(30);
        drop(budget);
        assert_eq!(pool.bytes(), 30);
        drop(part);
        assert_eq!(pool.bytes(), 0);
    }
}
