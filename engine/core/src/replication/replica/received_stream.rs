//! Changes that a replica receives from its primary. The bytes are kept until they are executed, and then
//! appended to the backlog.

use crate::replication::stream::backlog::Backlog;
use dovetail_aof::Reader;
use dovetail_resp::OwnedArgs;

/// The incoming replication stream.
#[derive(Debug)]
pub(crate) struct Stream {
    /// Parses the commands, and retains their bytes until they are in the backlog. Its offsets are those of the replication stream.
    pub(in crate::replication) reader: Reader,
    /// An unfinished transaction: the offset of its MULTI, and the commands so far.
    pub(in crate::replication) queue: Option<(u64, Vec<OwnedArgs>)>,
    /// The primary's command that waits for a long computation, such as a large BITOP: its offset and its arguments.
    pub(in crate::replication) postponed: Option<(u64, OwnedArgs)>,
    /// The command or transaction that waits until a snapshot has written the huge values that it changes, and its offset.
    pub(in crate::replication) held: Option<(u64, Vec<OwnedArgs>)>,
    /// The offset of the primary's last GETACK, until it is answered.
    pub(in crate::replication) ack_requested_at: Option<u64>,
    /// Reading from the connection is paused, because too many bytes are waiting.
    pub(in crate::replication) is_paused: bool,
    /// The next change waits for room or for cold values.
    pub(in crate::replication) has_stopped: bool,
    has_news: bool,
    /// The memory of the stream that [`Self::lend`] has returned.
    lent_memory: usize,
}

impl Stream {
    /// A stream that continues at `offset`.
    #[must_use]
    pub(crate) fn new(offset: u64) -> Self {
        Self {
            reader: Reader::for_replica(offset),
            queue: None,
            postponed: None,
            held: None,
            ack_requested_at: None,
            is_paused: false,
            has_stopped: false,
            has_news: false,
            lent_memory: 0,
        }
    }

    /// Returns the stream, and leaves an empty one that reports its memory until the caller puts it back.
    #[must_use]
    pub(crate) fn lend(&mut self) -> Self {
        let stream = std::mem::replace(self, Self::new(0));
        self.lent_memory = stream.memory();
        stream
    }

    /// The bytes of memory in the buffer.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        self.reader.memory() + self.lent_memory
    }

    /// Frees the room that large changes have needed, but keeps `needed` bytes.
    pub(in crate::replication) fn trim(&mut self, needed: usize) {
        self.reader.trim(needed);
    }

    /// Adds received bytes.
    pub(crate) fn take(&mut self, bytes: &[u8]) {
        self.has_news |= !bytes.is_empty();
        self.reader.receive(bytes);
    }

    /// Number of received bytes that are not in the backlog yet.
    #[must_use]
    pub(in crate::replication) fn pending_bytes(&self) -> usize {
        self.reader.retained_bytes()
    }

    /// Whether there is work to do: bytes have arrived since the last [`Self::pass_on`], or a change is postponed or held.
    #[must_use]
    pub(crate) const fn has_news(&self) -> bool {
        self.has_news || self.postponed.is_some() || self.held.is_some()
    }

    /// Whether complete changes may have been received that are not executed yet.
    #[must_use]
    pub(in crate::replication) fn has_unexecuted(&self) -> bool {
        self.has_news() || (self.has_stopped && self.pending_bytes() > 0)
    }

    /// Moves the executed bytes, those before offset `until`, to `backlog`. The backlog must end where the pending
    /// bytes begin.
    pub(crate) fn pass_on(&mut self, until: u64, backlog: &mut Backlog) {
        self.has_news = false;
        self.reader.release(until, |bytes| backlog.append(bytes));
    }

    /// The primary's command that waits for a long computation, such as a large BITOP: its offset and its arguments.
    pub(crate) const fn postponed(&self) -> Option<&(u64, OwnedArgs)> {
        self.postponed.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_larger_than_the_buffer_reaches_the_backlog_unchanged() {
        use dovetail_aof::write::command;
        let mut wire = Vec::new();
        for round in 0..3 {
            command(&mut wire, [b"MULTI"]);
            for number in 0..30 {
                command(
                    &mut wire,
                    [&b"SET"[..], b"key", &vec![round + number; 50_000]],
                );
            }
            command(&mut wire, [b"EXEC"]);
        }

        let mut backlog = Backlog::new(0);
        let mut stream = Stream::new(0);
        for chunk in wire.chunks(70_000) {
            stream.take(chunk);
            while stream.reader.next_item().unwrap().is_some() {}
            stream.pass_on(stream.reader.cut_at(), &mut backlog);
            stream.trim(0);
        }
        let mut passed_on = Vec::new();
        backlog.copy(0..backlog.end(), &mut passed_on);
        assert!(passed_on == wire);
        assert_eq!(stream.pending_bytes(), 0);
    }

    #[test]
    fn only_complete_commands_and_transactions_reach_the_backlog() {
        let wire = b"*1\r\n$4\r\nPING\r\n*1\r\n$5\r\nMULTI\r\n*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nEXEC\r\n*1\r\n";
        let mut backlog = Backlog::new(100);
        let mut stream = Stream::new(100);
        let mut ends = Vec::new();
        for byte in wire {
            stream.take(&[*byte]);
            while stream.reader.next_item().unwrap().is_some() {}
            stream.pass_on(stream.reader.cut_at(), &mut backlog);
            ends.push(backlog.end() - 100);
        }
        ends.dedup();
        assert_eq!(ends, [0, 14, 57]);
    }
}
