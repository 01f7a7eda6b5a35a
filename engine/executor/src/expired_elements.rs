//! Expired elements of values: removing those that matter to a command before it runs, and recording the removals.
//!
//! The log and the replicas execute commands without hiding anything. So they must remove an expired element before a
//! command for which it would make a difference.

use super::CommandRunner;
use dovetail_context::command::keys::keys_of;
use dovetail_context::command::propagation::RemovalCommand;
use dovetail_context::command::{CommandId, Flags, KeyFlags};
use dovetail_dataset::keyspace::{ElementUse, ExpiredElements};
use dovetail_dataset::value::Kind;
use dovetail_resp::Args;

impl CommandRunner<'_> {
    /// Removes expired elements from the keys of a command that writes.
    #[cold]
    pub(super) fn expire_elements_before(&mut self, command: CommandId, args: &Args<'_>) {
        let row = self.ctx.commands.row(command);
        if !row.flags.intersects(Flags::WRITE) {
            return;
        }
        let Ok(keys) = keys_of(row.spec, args) else {
            return;
        };
        for word in keys {
            // A command that only reads a key stores what it has read somewhere else.
            let used = match word.flags.intersects(KeyFlags::RO) {
                true => ElementUse::Any,
                false => ElementUse::Named,
            };
            let key = self.ctx.keyspace.key(args.get(word.index));
            let words = &mut args.iter_from(1);
            self.ctx
                .keyspace
                .expire_elements_before(self.ctx.db, &key, used, words);
        }
    }

    /// Records the removal of expired elements for the log and the replicas.
    pub(super) fn record_expired_elements(&mut self, removed: &ExpiredElements) {
        if !self.ctx.propagation.is_recording() {
            return;
        }
        let propagation = &mut *self.ctx.propagation;
        if removed.elements.is_empty() {
            let by = RemovalCommand::of(self.ctx.config.memory.lazyfree_lazy_expire);
            propagation.record_removal(removed.db, &removed.key, by);
            return;
        }
        let name: &[u8] = match removed.kind {
            Kind::Hash => b"HDEL",
            _ => b"SREM",
        };
        let elements = removed.elements.iter().map(|element| &**element);
        let words: Vec<&[u8]> = [name, &removed.key].into_iter().chain(elements).collect();
        propagation.record(removed.db, &words);
    }
}
