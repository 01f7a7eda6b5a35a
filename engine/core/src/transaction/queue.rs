//! The commands of a transaction. They share their buffers, so that queueing one seldom allocates.
//!
//! Shape: the arguments are in blocks of bounded size, and most transactions need only one. A single buffer would be copied
//! as it grows, and could take twice the memory of a huge transaction.

use dovetail_command::CommandId;
use dovetail_resp::{Args, OwnedArgs};
use std::ops::Range;

/// The initial capacity, which holds a typical transaction: its commands, their arguments, and the bytes of those.
const FIRST_COMMANDS: usize = 8;
const FIRST_ARGS: usize = 32;
const FIRST_BYTES: usize = 384;
/// A block is full if the next command would take its memory beyond this.
const BLOCK_BYTES: usize = 64 << 10;

/// A queued command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueuedCommand<'a> {
    /// The row of the command in the command table.
    pub(crate) command: CommandId,
    pub(crate) args: Args<'a>,
}

/// Where the arguments of a command are.
#[derive(Clone, Debug)]
struct Place {
    command: CommandId,
    /// The index in `full_blocks`. Beyond them comes the open block.
    block: usize,
    args: Range<usize>,
}

/// Commands, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    places: Vec<Place>,
    full_blocks: Vec<OwnedArgs>,
    /// The memory of the full blocks, in bytes.
    full_bytes: usize,
    open_block: OwnedArgs,
}

impl Queue {
    /// Appends a command. Large arguments are shared, and the others are copied.
    pub(super) fn push(&mut self, command: CommandId, args: &Args<'_>) {
        let bytes = args.copied_bytes();
        if self.places.is_empty() {
            self.places.reserve_exact(FIRST_COMMANDS);
            self.open_block_for(args.len(), bytes);
        } else if self.open_block.memory() + bytes > BLOCK_BYTES {
            let mut full = std::mem::take(&mut self.open_block);
            full.shrink_to_fit();
            self.full_bytes += full.memory();
            self.full_blocks.push(full);
            self.open_block_for(args.len(), bytes);
        }

        self.places.push(Place {
            command,
            block: self.full_blocks.len(),
            args: self.open_block.append(args),
        });
    }

    fn open_block_for(&mut self, count: usize, bytes: usize) {
        self.open_block = OwnedArgs::with_capacity(count.max(FIRST_ARGS), bytes.max(FIRST_BYTES));
    }

    pub(crate) const fn len(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn iter(&self) -> QueuedCommands<'_> {
        self.iter_from(0)
    }

    /// The commands from the index `first` on.
    pub(super) fn iter_from(&self, first: usize) -> QueuedCommands<'_> {
        QueuedCommands {
            places: self.places[first..].iter(),
            queue: Some(self),
        }
    }

    /// The memory of the commands in bytes, with the large arguments that they share.
    pub(super) fn memory(&self) -> usize {
        let places = self.places.capacity() * size_of::<Place>();
        let blocks = self.full_blocks.capacity() * size_of::<OwnedArgs>();
        places + blocks + self.full_bytes + self.open_block.memory()
    }

    /// Asserts that the memory of the full blocks is their sum.
    pub(super) fn check(&self) {
        let sum: usize = self.full_blocks.iter().map(OwnedArgs::memory).sum();
        assert_eq!(self.full_bytes, sum, "the memory that MULTI has queued");
    }
}

/// An iterator over commands of a queue. The default has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueuedCommands<'a> {
    places: std::slice::Iter<'a, Place>,
    queue: Option<&'a Queue>,
}

impl<'a> Iterator for QueuedCommands<'a> {
    type Item = QueuedCommand<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (place, queue) = self.places.next().zip(self.queue)?;
        let block = queue.full_blocks.get(place.block);
        Some(QueuedCommand {
            command: place.command,
            args: block.unwrap_or(&queue.open_block).part(place.args.clone()),
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.places.size_hint()
    }
}

impl ExactSizeIterator for QueuedCommands<'_> {}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use dovetail_resp::Span;

    #[test]
    fn commands_keep_their_arguments_across_blocks_and_waste_little_memory() {
        for len in [10, 1000, 17_000, 33_000, 100_000] {
            let value_of = |number: u16| vec![number.to_le_bytes()[0]; len];
            let mut queue = Queue::default();
            for number in 0..300 {
                let request = OwnedArgs::from_argv(&[b"SET", b"k", &value_of(number)]);
                queue.push(number, &request.args());
            }
            queue.check();

            assert_eq!(queue.iter().len(), 300);
            for (number, queued) in (0..).zip(queue.iter()) {
                assert_eq!(queued.command, number);
                let expected = [&b"SET"[..], b"k", &value_of(number)];
                assert!(queued.args.iter_from(0).eq(expected));
            }
            let needed = 300 * (len + 100);
            assert!(queue.memory() < needed + BLOCK_BYTES, "values of {len}");
        }
    }

    #[test]
    fn large_arguments_are_shared_and_counted() {
        let values = [1, 2].map(|byte| Bytes::from(vec![byte; 20_000]));
        let spans = [Span::inline(0, 4), Span::large(0)];
        let mut queue = Queue::default();
        for value in &values {
            queue.push(0, &Args::new(b"ECHO", &spans, std::slice::from_ref(value)));
        }

        let addresses = queue.iter().map(|queued| queued.args.get(1).as_ptr());
        assert!(addresses.eq(values.iter().map(|value| value.as_ptr())));
        assert!(queue.memory() > 40_000);
    }
}
