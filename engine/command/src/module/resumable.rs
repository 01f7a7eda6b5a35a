//! How a long request yields, and continues in a later iteration of the event loop.

use crate::budget::OverBudget;
use crate::{CmdError, Ctx, Outcome, Waiting, module};
use dovetail_resp::Args;
use std::any::Any;

/// Why a request has no result at the end of this time slice. It travels up to the function that
/// owns the progress, and [`Self::outcome`] turns it into the result of the handler.
#[derive(Debug)]
pub enum Stop {
    /// The steps of this time slice are used up.
    Yield,
    /// The request is already [`Waiting`], for example for cold values or for other nodes.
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
        match error {
            CmdError::Waits => Self::Waits,
            error => Self::Failed(error),
        }
    }
}

impl From<Waiting> for Stop {
    fn from(_: Waiting) -> Self {
        Self::Waits
    }
}

impl From<String> for Stop {
    fn from(text: String) -> Self {
        Self::Failed(CmdError::text(text))
    }
}

impl Stop {
    /// Ends this run of the handler. After a pause, the request runs again and can resume
    /// `progress`.
    ///
    /// # Errors
    /// Always: [`CmdError::Waits`] after a pause. Another error when the request has failed, or
    /// must yield in a transaction or a script.
    pub fn outcome<T>(self, ctx: &mut Ctx<'_>, progress: impl Any) -> Result<T, CmdError> {
        Err(match self {
            Self::Yield if !module::may_suspend(ctx) => OverBudget::Steps.into(),
            Self::Yield => module::suspend(ctx, progress).into(),
            Self::Waits => {
                module::keep(ctx, progress);
                CmdError::Waits
            }
            Self::Failed(error) => error,
        })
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
    continuation
        .take()?
        .downcast()
        .ok()
        .map(|progress| *progress)
}
