//! Long computations on strings, such as BITOP of 100 MB. In one piece they would stall the server.
//!
//! A handler begins with [`continue_computation`], and passes its strings and its [`Steps`] to [`compute`]. If one slice is not
//! enough, the computation becomes the request's [continuation](crate::continuation), and holds an input lock on its keys.
//! The handler gets the result in its last run, and changes nothing before. So the command stays atomic, and an event in
//! between, such as a role change, affects it like a request that arrives after the event.
//!
//! Invariant: a result that is stored belongs to the strings as they are in the last run.

use crate::cold::await_read;
use crate::module::{keep, may_suspend, resume, suspend};
use crate::paged::may_reply_later;
use crate::{Ctx, Wait, Waiting};
use bytes::Bytes;
use dovetail_base::DbIndex;
use dovetail_dataset::keyspace::{InputLock, Lane};
use dovetail_resp::{Args, OwnedArgs};
use dovetail_seam::cold::Handle;
use std::any::Any;
use std::ops::Range;

/// The default of [`Steps::at_once_bytes`].
pub const AT_ONCE_BYTES: usize = 256 << 10;
/// How many bytes of the strings a step reads.
pub const STEP_BYTES: usize = 64 << 10;
/// A slice ends after this many nanoseconds.
const SLICE_NANOS: u64 = 200_000;
/// A slice also ends after this many steps, because the clock of a simulation does not move.
const SLICE_STEPS: usize = 16;

/// The steps of a computation, and its result.
///
/// A BITCOUNT that other clients need not wait for:
///
/// ```
/// use bytes::Bytes;
/// use dovetail_command::computation::{STEP_BYTES, Steps};
///
/// #[derive(Debug, Default)]
/// struct BitCount {
///     offset: usize,
///     ones: u32,
/// }
///
/// impl Steps for BitCount {
///     fn advance(&mut self, strings: &[Bytes]) -> bool {
///         let end = strings[0].len().min(self.offset + STEP_BYTES);
///         self.ones += strings[0][self.offset..end].iter().map(|byte| byte.count_ones()).sum::<u32>();
///         self.offset = end;
///         end == strings[0].len()
///     }
/// }
///
/// let strings = [Bytes::from(vec![1; STEP_BYTES + 1])];
/// let mut count = BitCount::default();
/// assert!(!count.advance(&strings));
/// assert!(count.advance(&strings));
/// assert_eq!(count.ones as usize, STEP_BYTES + 1);
/// ```
pub trait Steps: Any {
    /// Computes the next part of the result from about [`STEP_BYTES`] of the strings. Returns whether the result is
    /// complete.
    fn advance(&mut self, strings: &[Bytes]) -> bool;

    /// If the strings have at most this many bytes in total, the result is computed at once. That should take about 0.1 ms.
    fn at_once_bytes(&self) -> usize {
        AT_ONCE_BYTES
    }

    /// A copy of the complete result, for other clients that wait with the same request. `None` if a copy is not cheap, or
    /// if the command writes.
    fn share(&self) -> Option<Box<dyn Steps>> {
        None
    }

    /// The total length of the inputs. Steps that read paged strings, which are empty in `strings`, must include those.
    fn input_bytes(&self, strings: &[Bytes]) -> usize {
        strings.iter().map(Bytes::len).sum()
    }

    /// Says that other clients are served between the steps. A step may then end early, instead of blocking for the disk.
    fn allow_waiting(&mut self) {}

    /// What the next step needs from the cold store, if the last one has ended early.
    fn awaited(&self) -> Option<StoreWait> {
        None
    }
}

/// What a computation needs from the cold store.
#[derive(Clone, Copy, Debug)]
pub enum StoreWait {
    /// The end of this running read.
    Read(Handle),
    /// Room for more pages.
    Room,
}

/// The continuation of a request that holds the lock.
struct Computation {
    lock: InputLock,
    strings: Vec<Bytes>,
    steps: Box<dyn Steps>,
    is_complete: bool,
}

/// The continuation of a request that waits for the lock, and would also take the result of an equal request.
struct Queued {
    db: DbIndex,
    request: OwnedArgs,
    result: Option<Box<dyn Steps>>,
}

/// Runs the next slice, if the running request is in the middle of a computation. A handler calls this first, so that it
/// prepares its inputs only in its first and its last run.
///
/// # Errors
/// [`Waiting`] if it has run a slice.
#[inline]
pub fn continue_computation(ctx: &mut Ctx<'_>) -> Result<(), Waiting> {
    if ctx.keyspace.input_locks().is_any_held()
        && let Some(mut computation) = resume::<Computation>(ctx)
    {
        if !computation.is_complete && !computation.lock.has_input_changed() {
            computation.run_slice(ctx);
            return Err(computation.pause(ctx));
        }
        keep(ctx, computation);
    }
    Ok(())
}

/// Runs `steps` on `strings`: the values of the keys at the indexes `keys`, followed by other arguments. Returns the finished
/// `steps`, which hold the result.
///
/// # Errors
/// [`Waiting`] if the computation takes long. The command then runs again from its start, so call this before any change.
#[expect(clippy::missing_panics_doc, reason = "the steps keep their type")]
pub fn compute<T: Steps>(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    keys: Range<usize>,
    strings: Vec<Bytes>,
    mut steps: T,
) -> Result<T, Waiting> {
    let may_wait = may_suspend(ctx) || ctx.server.is_lone_change(ctx.conn);
    if steps.input_bytes(&strings) <= steps.at_once_bytes() || !may_wait {
        while !steps.advance(&strings) {}
        return Ok(steps);
    }

    let done = compute_in_slices(ctx, args, keys.clone(), strings, Box::new(steps));
    let done: Box<dyn Any> = done.inspect_err(|_| uncount_lookups(ctx, args, keys))?;
    Ok(*done
        .downcast()
        .expect("only steps of the same type are resumed"))
}

fn compute_in_slices(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    keys: Range<usize>,
    strings: Vec<Bytes>,
    mut steps: Box<dyn Steps>,
) -> Result<Box<dyn Steps>, Waiting> {
    let shared = resume::<Queued>(ctx).and_then(|queued| queued.result);
    if let Some(result) = shared.filter(|result| have_same_type(&**result, &*steps)) {
        return Ok(result);
    }

    let lock = match resume::<Computation>(ctx) {
        Some(done) if done.is_result_for(&*steps, &strings) => return Ok(done.finish(ctx, args)),
        Some(outdated) => outdated.lock.for_next_attempt(),
        None => take_lock(ctx, args, &*steps)?,
    };
    if !lock.allows_slices() {
        while !steps.advance(&strings) {}
        return Ok(steps);
    }

    steps.allow_waiting();
    let mut computation = Computation {
        lock,
        strings,
        steps,
        is_complete: false,
    };
    computation.run_slice(ctx);
    if computation.is_complete {
        return Ok(computation.finish(ctx, args));
    }

    let names = keys.map(|index| args.get(index));
    computation.lock.guard(ctx.keyspace, ctx.db, names);
    Err(computation.pause(ctx))
}

/// Takes the lock, or queues the request for it.
fn take_lock(ctx: &mut Ctx<'_>, args: &Args<'_>, steps: &dyn Steps) -> Result<InputLock, Waiting> {
    if let Some(lock) = ctx.keyspace.try_lock_inputs(Lane::Strings, ctx.conn) {
        return Ok(lock);
    }

    // A shared result was true while the request waited, but the string can change before it replies.
    if may_reply_later(ctx) && steps.share().is_some() {
        let queued = Queued {
            db: ctx.db,
            request: OwnedArgs::copy_of(args),
            result: None,
        };
        keep(ctx, queued);
    }
    Err(ctx.server.wait(Wait::Lock(Lane::Strings)))
}

impl Computation {
    fn run_slice(&mut self, ctx: &Ctx<'_>) {
        let end = ctx.measured_ns + SLICE_NANOS;
        for _ in 0..SLICE_STEPS {
            self.is_complete = self.steps.advance(&self.strings);
            if self.is_complete || self.steps.awaited().is_some() || (ctx.clock_ns)() >= end {
                return;
            }
        }
    }

    /// Makes the request run again when it can go on.
    fn pause(self, ctx: &mut Ctx<'_>) -> Waiting {
        let waiting = match self.steps.awaited().filter(|_| !self.is_complete) {
            None => return suspend(ctx, self),
            Some(StoreWait::Read(handle)) => await_read(ctx, handle, false),
            Some(StoreWait::Room) => ctx.server.wait(Wait::RoomInStore),
        };
        keep(ctx, self);
        waiting
    }

    /// Whether this is the result that the new `steps` would get from `strings`.
    fn is_result_for(&self, steps: &dyn Steps, strings: &[Bytes]) -> bool {
        // The lock does not notice a key that has expired but is still stored. The inputs are shorter then.
        self.is_complete
            && !self.lock.has_input_changed()
            && self.steps.input_bytes(&self.strings) == steps.input_bytes(strings)
            && have_same_type(&*self.steps, steps)
    }

    /// Returns the result, and gives a copy to each client that waits with the same request.
    fn finish(self, ctx: &mut Ctx<'_>, args: &Args<'_>) -> Box<dyn Steps> {
        let mut served = Vec::new();
        for (conn, queued) in ctx.server.continuations_mut().all_mut::<Queued>() {
            if queued.db == ctx.db && queued.request.args().iter_from(0).eq(args.iter_from(0)) {
                queued.result = self.steps.share();
                served.push(conn);
            }
        }

        for conn in served {
            ctx.server.end_wait_for_lock(conn, Lane::Strings);
        }
        self.steps
    }
}

/// A handler can choose other steps in a later run, for example after `maxmemory` has changed.
fn have_same_type(one: &dyn Any, other: &dyn Any) -> bool {
    one.type_id() == other.type_id()
}

/// Takes back the hits and misses of the keys at the indexes `keys`, because the command will look them up again.
fn uncount_lookups(ctx: &Ctx<'_>, args: &Args<'_>, keys: Range<usize>) {
    let db = ctx.keyspace.peek_db(ctx.db);
    for index in keys {
        let key = ctx.keyspace.key(args.get(index));
        db.uncount_lookup(db.peek(&key).is_some());
    }
}
