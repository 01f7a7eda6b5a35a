//! The option TIMEOUT and the directive `search-timeout`: a query that takes longer fails, and returns no rows.
//!
//! The limit is checked before each time slice. So a query that needs only one never fails, nor does one in a transaction
//! or a script, which is limited by its steps.

use dovetail_base::Micros;
use dovetail_command::{CmdError, Ctx, Outcome};

/// The same text as in Redis.
const TIMED_OUT: CmdError = CmdError::fixed("Timeout limit was reached");

/// The time until which a request may work on its reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeLimit(Micros);

impl TimeLimit {
    /// A limit that begins now. `option_ms` is the TIMEOUT of the query.
    pub(super) fn start(ctx: &Ctx<'_>, option_ms: Option<u64>) -> Self {
        match option_ms.unwrap_or(ctx.config.search.timeout_ms) {
            0 => Self(Micros::NEVER),
            millis => Self(ctx.now.monotonic.plus(Micros::from_millis(millis))),
        }
    }

    /// Fails if the time is up.
    pub(super) fn check(self, ctx: &Ctx<'_>) -> Outcome {
        if ctx.now.monotonic >= self.0 {
            return Err(TIMED_OUT);
        }
        Ok(())
    }
}

/// `search-timeout` in milliseconds, if it sets a limit.
pub(super) fn configured_ms(ctx: &Ctx<'_>) -> Option<u64> {
    Some(ctx.config.search.timeout_ms).filter(|millis| *millis > 0)
}

/// The arguments that give the shards the `search-timeout` of their coordinator. They go before the options of the client,
/// whose own TIMEOUT then replaces them.
pub(super) fn option_for_shards(ctx: &Ctx<'_>) -> Vec<Vec<u8>> {
    match configured_ms(ctx) {
        Some(millis) => vec![b"TIMEOUT".to_vec(), millis.to_string().into_bytes()],
        None => Vec::new(),
    }
}
