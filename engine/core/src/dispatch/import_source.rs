//! Runs the commands of a client with CLIENT IMPORT-SOURCE ON, for which nothing has expired.
//!
//! Such a client replays the changes of another server with some delay. That server may have extended a TTL in time, so it
//! alone decides when a key expires, as a primary does for its replicas.

use super::{Dispatcher, Flow};
use crate::client::SessionFlags;
use crate::stats::reply_with_error;
use crate::tiering::fetch_now;
use dovetail_command::{CommandId, Flags};
use dovetail_resp::Args;

impl Dispatcher<'_> {
    /// Whether the source of an import reads or writes keys with this command. EXEC and scripts do so only through the commands
    /// that they run.
    #[cold]
    pub(super) fn is_imported(&self, command: CommandId) -> bool {
        let ctx = &self.ctx;
        let flags = ctx.commands.row(command).flags;
        let uses_keys = flags.intersects(Flags::READONLY.union(Flags::WRITE));
        let runs_others = flags.intersects(Flags::SKIP_MONITOR);

        uses_keys
            && !runs_others
            && ctx
                .server
                .clients
                .has_flag(ctx.conn, SessionFlags::IMPORT_SOURCE)
            && !ctx.server.replication.is_replica()
    }

    /// Like `execute`, with expiry suspended. It resumes before the effects, which may run commands of other clients.
    #[cold]
    pub(super) fn execute_imported(&mut self, command: CommandId, args: &Args<'_>) -> Flow {
        self.ctx.keyspace.suspend_expiry(true);

        // The cold values of expired keys were not fetched with the others.
        let fetched = match self.ctx.keyspace.tier() {
            Some(_) => fetch_now(&mut self.ctx, self.eviction, command, args),
            None => Ok(()),
        };
        let flow = match fetched {
            Ok(()) => self.execute(command, args),
            Err(error) => {
                reply_with_error(&mut self.ctx, &error);
                Flow::Continue
            }
        };

        self.ctx.keyspace.suspend_expiry(false);
        flow
    }
}
