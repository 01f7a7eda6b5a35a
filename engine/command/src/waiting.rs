//! How a handler ends when its request must wait.
//!
//! Every function that makes the request wait returns [`Waiting`], by itself or in the error of its
//! result. `?` passes it up like an error, so the handler cannot go on by mistake. The dispatcher
//! writes no reply, and postpones the request or blocks the client, as the [`Wait`](crate::Wait)
//! says.

use crate::CmdError;

/// The request now waits, so this run of its handler ends without a reply.
///
/// Like `WouldBlock` in `std::io`, it travels as an error but is not a failure. `?` converts it to
/// [`CmdError::Waits`], so code that catches errors checks [`CmdError::is_waiting`] first.
///
/// ```
/// use dovetail_command::{Ctx, Outcome, cold, module};
/// use dovetail_resp::Args;
///
/// /// Replies when the value of the key `settings` has been fetched.
/// fn warm_up(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
///     cold::await_values(ctx, [b"settings".to_vec()].into_iter())?;
///     ctx.reply.ok();
///     Ok(())
/// }
///
/// /// Lets other clients run before it replies.
/// fn yield_once(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
///     let is_first_run = module::resume::<()>(ctx).is_none();
///     if is_first_run && module::may_suspend(ctx) {
///         return Err(module::suspend(ctx, ()).into());
///     }
///     ctx.reply.ok();
///     Ok(())
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the request waits now: end its handler with `Err(waiting.into())`"]
pub struct Waiting;

impl From<Waiting> for CmdError {
    fn from(_: Waiting) -> Self {
        Self::Waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome;
    use crate::module::resumable::Stop;

    #[test]
    fn a_wait_stays_a_wait_in_each_conversion() {
        let error = CmdError::from(Waiting);
        assert!(error.is_waiting());
        assert!(matches!(Stop::from(error), Stop::Waits));
        assert!(matches!(Stop::from(Waiting), Stop::Waits));
        assert!(matches!(Stop::from(CmdError::Syntax), Stop::Failed(_)));
    }

    #[test]
    fn an_outcome_is_no_larger_than_the_text_of_an_error() {
        assert_eq!(size_of::<Outcome>(), size_of::<CmdError>());
        assert!(size_of::<Outcome>() <= size_of::<String>());
    }
}
