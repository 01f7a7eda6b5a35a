//! How a long request yields, and continues in a later iteration of the event loop.

use crate::budget::OverBudget;
use crate::{CmdError, Ctx, Outcome, module};
use dovetail_resp::Args;
use std::any::Any;

/// Why a request has no result at the end of this time slice.
#[derive(Debug)]
pub enum Stop {
    /// The steps of this time slice are used up.
    Yield,
    /// The handler has already called `Ctx::wait`, for example for cold values or for other nodes.
    Waits,
    /// The client gets this error.
    Failed(CmdError),
}

/// The result of one time slice of work. `?` passes a pause up to the handler, as it does an error.
pub type SliceResult<T = ()> = Result<T, Stop>;

/// The progress that a [`SliceFn`] keeps from one time slice to the next.
pub type Continuation = Option<Box<dyn Any>>;

/// Does one time slice of a query on this node. It writes to the reply only when it returns `Ok`.
pub type SliceFn = fn(&mut Ctx<'_>, &Args<'_>, &mut Continuation) -> SliceResult;

impl From<CmdError> for Stop {
    fn from(error: CmdError) -> Self {
        Self::Failed(error)
    }
}

impl From<String> for Stop {
    fn from(text: String) -> Self {
        Self::Failed(CmdError::text(text))
    }
}

impl Stop {
    /// The outcome that the handler must return. After a pause, the request runs again and can resume `progress`.
    ///
    /// # Errors
    /// When the request has failed, or must yield in a transaction or a script.
    pub fn outcome<T: Any>(self, ctx: &mut Ctx<'_>, progress: T) -> Outcome {
        match self {
            Self::Yield if !module::may_suspend(ctx) => return Err(OverBudget::Steps.into()),
            Self::Yield => module::suspend(ctx, progress),
            Self::Waits => module::keep(ctx, progress),
            Self::Failed(error) => return Err(error),
        }
        Ok(())
    }
}

/// Runs or continues `part` as the handler of a request.
///
/// # Errors
/// See [`Stop::outcome`].
pub fn run(ctx: &mut Ctx<'_>, args: &Args<'_>, part: SliceFn) -> Outcome {
    let mut continuation: Continuation = module::resume(ctx).flatten();
    part(ctx, args, &mut continuation).or_else(|stop| stop.outcome(ctx, continuation))
}

/// Ends a time slice whose steps are used up. In the next time slice, [`resumed`] returns `progress`.
///
/// # Errors
/// Always [`Stop::Yield`].
pub fn pause<T>(continuation: &mut Continuation, progress: impl Any) -> SliceResult<T> {
    *continuation = Some(Box::new(progress));
    Err(Stop::Yield)
}

/// Takes the progress of the previous time slice. `None` in the first time slice.
pub fn resumed<T: Any>(continuation: &mut Continuation) -> Option<T> {
    continuation.take()?.downcast().ok().map(|it| *it)
}
