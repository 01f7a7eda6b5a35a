//! The state of a transaction between MULTI and EXEC.

use dovetail_base::DbIndex;
use dovetail_resp::OwnedArgs;

/// A queued command.
#[derive(Debug)]
pub(crate) struct QueuedCommand {
    /// The row of the command in the command table.
    pub(crate) command: u16,
    /// The arguments of the command.
    pub(crate) args: OwnedArgs,
}

/// The queue of a transaction.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    /// The queued commands, in order.
    pub(crate) queue: Vec<QueuedCommand>,
    /// Whether a command could not be queued. EXEC then replies with EXECABORT.
    pub(crate) broken: bool,
    /// The database that the next command will use, if a queued SELECT changes it.
    pub(crate) db: Option<DbIndex>,
    /// Memory of the queued arguments in bytes.
    words_bytes: usize,
}

impl Multi {
    /// Appends a command.
    pub(crate) fn push(&mut self, queued: QueuedCommand) {
        debug_assert!(
            !self.broken,
            "EXEC will refuse the transaction, so its queue must not grow"
        );
        self.words_bytes += queued.args.memory();
        self.queue.push(queued);
    }

    /// Asserts that the memory of the arguments is the sum over the queue.
    pub(crate) fn check(&self) {
        let words = self.queue.iter().map(|queued| queued.args.memory());
        assert_eq!(
            self.words_bytes,
            words.sum::<usize>(),
            "the memory of the arguments that MULTI has queued"
        );
    }

    /// Memory of the queue in bytes.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        size_of::<Self>() + self.queue.capacity() * size_of::<QueuedCommand>() + self.words_bytes
    }
}
