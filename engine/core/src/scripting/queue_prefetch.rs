//! Reads ahead for scripts that take an ID from a queue, and then use a key that is named after it.
//!
//! BullMQ, for example, runs `RPOPLPUSH bull:mail:wait bull:mail:active`, gets `17`, and reads the hash `bull:mail:17`. The script
//! cannot declare that key, and it cannot pause, so all clients wait if the value is cold. But the queue shows which IDs come
//! next, and their keys have the same prefix and suffix.
//!
//! Shape: nothing is tracked until a script has needed a blocking read. From then on, each script remembers the last element that
//! it has taken from a list or sorted set. When it fetches a key whose name contains that element, the values for the next
//! elements are read into the cache of a [`ReadBatch`]. They stay cold, so they displace no hot values.
//! Invariant: reading ahead only saves time. It changes no key, and no reply depends on it.

use crate::ctx::ServerCtx;
use crate::server_state::ServerState;
use dovetail_base::{DbIndex, Micros};
use dovetail_command::CommandId;
use dovetail_command::options::is;
use dovetail_dataset::keyspace::cold::{PageFetch, ReadBatch, ReadMode, Tier, TieredKeyspace};
use dovetail_dataset::keyspace::{Key, Keyspace};
use dovetail_dataset::value::list::ListRef;
use dovetail_dataset::value::zset::{Direction, ZsetRef};
use dovetail_dataset::value::{Item, Value, with_text};
use dovetail_resp::{Args, split_header};
use std::ops::Range;
use std::rc::Rc;

/// The bounds of the number of elements that are read ahead in one queue.
const WINDOW_MIN: usize = 2;
const WINDOW_MAX: usize = 64;
/// A longer element or name of a queue is ignored.
const NAME_BYTES_MAX: usize = 256;
/// Tracking ends, and the cache is freed, when scripts have needed no cold value for this long.
const IDLE_TIME: Micros = Micros::from_secs(10);

/// The end of a list or sorted set from which a script takes elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The head of a list, or the lowest score.
    First,
    Last,
}

impl End {
    /// The end at which the command with `name` finds the first element of its reply. The queue is at argument 1.
    fn of_command(name: &str, args: &Args<'_>) -> Option<Self> {
        match name {
            "lpop" | "zpopmin" | "zrangebyscore" => Some(Self::First),
            "rpop" | "rpoplpush" | "zpopmax" => Some(Self::Last),
            "lmove" if is(args.get(3), "left") => Some(Self::First),
            "lmove" => Some(Self::Last),
            _ => None,
        }
    }

    /// The indexes of up to `count` elements at this end, in a queue of `len` elements.
    fn indexes(self, count: usize, len: usize) -> Range<usize> {
        match self {
            Self::First => 0..count.min(len),
            Self::Last => len.saturating_sub(count)..len,
        }
    }
}

/// An element that the running script has taken from a queue.
#[derive(Debug)]
struct Taken {
    db: DbIndex,
    queue: Vec<u8>,
    end: End,
    element: Vec<u8>,
}

/// A cold key that a command of the script is about to use, and whose name contains the taken element.
#[derive(Debug)]
pub(super) struct DerivedKey {
    /// The index of the key among the arguments.
    index: usize,
    /// Where the element is in its name.
    element: Range<usize>,
    /// Whether its value is in the cache, or is being read.
    was_predicted: bool,
    /// The tier's number of fetches before the command.
    fetches: u64,
}

/// The state of reading ahead. It exists only while scripts need cold values.
#[derive(Debug)]
pub(crate) struct QueuePrefetch {
    taken: Option<Taken>,
    /// The number of elements to read ahead. As in the read-ahead of file systems, it grows while the predictions come true. It
    /// shrinks if they do not, or if so many queues compete for the cache that values leave it unused.
    window: usize,
    /// The latest reads. It keeps the cache alive.
    batch: Option<ReadBatch>,
    idle_at: Micros,
}

impl QueuePrefetch {
    /// Begins to track scripts, because one has needed a blocking read.
    pub(super) const fn new(now: Micros) -> Self {
        Self {
            taken: None,
            window: WINDOW_MIN,
            batch: None,
            idle_at: now.plus(IDLE_TIME),
        }
    }

    /// Forgets what the script has taken, because it has ended.
    pub(super) fn end_script(&mut self) {
        self.taken = None;
    }

    /// Call this before a command of a script, and pass the result to [`Self::after_command`].
    pub(super) fn derived_key(
        &self,
        ctx: &ServerCtx<'_>,
        command: CommandId,
        args: &Args<'_>,
    ) -> Option<DerivedKey> {
        let taken = self.taken.as_ref().filter(|taken| taken.db == ctx.db)?;
        let tier = ctx.keyspace.tier()?;
        let index = usize::from(ctx.commands.row(command).only_key);
        let name = args.try_get(index).filter(|_| index > 0)?;

        // The prefix can contain the element too, as in `queue1:1`.
        let mut places = name.windows(taken.element.len());
        let start = places.rposition(|part| part == taken.element)?;
        let db = ctx.keyspace.peek_db(ctx.db);
        let handle = db.cold_handle(&ctx.keyspace.key(name))?;

        Some(DerivedKey {
            index,
            element: start..start + taken.element.len(),
            was_predicted: tier.is_reading(handle) || tier.batched_bytes(handle).is_some(),
            fetches: tier.stats().fetched,
        })
    }

    /// Learns from a command of a script that has run, and whose reply is in `ctx`.
    pub(super) fn after_command(
        &mut self,
        ctx: &mut ServerCtx<'_>,
        command: CommandId,
        args: &Args<'_>,
        derived: Option<DerivedKey>,
    ) {
        // A command such as DEL has not needed the value.
        if let Some(key) = derived
            && let Some(tier) = ctx.keyspace.tier().cloned()
            && tier.stats().fetched > key.fetches
        {
            let window = if key.was_predicted {
                self.window * 2
            } else {
                self.window / 4
            };
            self.window = window.clamp(WINDOW_MIN, WINDOW_MAX);
            self.idle_at = ctx.now.monotonic.plus(IDLE_TIME);
            self.read_ahead(ctx.keyspace, &tier, args.get(key.index), key.element);
        }

        if let Some(end) = End::of_command(ctx.commands.row(command).spec.name, args)
            && let Some(element) = ctx.reply.buf.as_contiguous().and_then(first_string)
            && (1..=NAME_BYTES_MAX).contains(&element.len())
            && args.get(1).len() <= NAME_BYTES_MAX
        {
            self.taken = Some(Taken {
                db: ctx.db,
                queue: args.get(1).to_vec(),
                end,
                element: element.to_vec(),
            });
        }
    }

    /// Starts to read the keys that are named like `example`, with the next elements of the queue in place of `element`.
    fn read_ahead(
        &mut self,
        keyspace: &mut Keyspace,
        tier: &Rc<Tier>,
        example: &[u8],
        element: Range<usize>,
    ) {
        let Some(taken) = self.taken.take() else {
            return;
        };
        let queue = keyspace.key(&taken.queue);
        let count = page_in_next(keyspace, tier, &taken, &queue, self.window);

        let (prefix, suffix) = (&example[..element.start], &example[element.end..]);
        let mut batch = ReadBatch::new(tier);
        for element in next_elements(keyspace, &taken, &queue, count) {
            let name = [prefix, &element, suffix].concat();
            if let Some(entry) = keyspace.peek_db(taken.db).peek(&keyspace.key(&name)) {
                batch.add(entry);
            }
            if batch.is_full() {
                break;
            }
        }
        self.batch = Some(batch);
    }
}

/// Asks for the cold pages with the next `count` elements of the queue, without waiting for the disk. Returns how many of these
/// elements can be looked at now.
fn page_in_next(
    keyspace: &mut Keyspace,
    tier: &Tier,
    taken: &Taken,
    queue: &Key<'_>,
    count: usize,
) -> usize {
    let Some(mut tiering) = TieredKeyspace::of(keyspace) else {
        return 0;
    };
    let Some(value) = tiering.paged_value(taken.db, queue) else {
        return count;
    };

    let mut is_in_memory = |count| {
        let mut fetch = PageFetch::new(tier, ReadMode::Background);
        match value {
            Value::List(list) => {
                list.page_in_range(taken.end.indexes(count, list.len()), &mut fetch)
            }
            Value::Zset(zset) => {
                zset.page_in_ranks(taken.end.indexes(count, zset.len()), &mut fetch)
            }
            _ => {}
        }
        fetch.missing == 0
    };
    let mut count = count;
    while count > 0 && !is_in_memory(count) {
        count /= 2;
    }
    count
}

/// The next `count` elements of the queue, which are in memory, in the order in which they will be taken.
fn next_elements(
    keyspace: &Keyspace,
    taken: &Taken,
    queue: &Key<'_>,
    count: usize,
) -> Vec<Vec<u8>> {
    let mut elements = Vec::new();
    let entry = keyspace.peek_db(taken.db).peek(queue);
    let Some(entry) = entry.filter(|entry| !entry.is_cold()) else {
        return elements;
    };

    let mut add = |element: Item<'_>| {
        with_text(element, |text| {
            if text.len() <= NAME_BYTES_MAX {
                elements.push(text.to_vec());
            }
        });
    };
    if let Some(list) = ListRef::of(entry) {
        list.range(taken.end.indexes(count, list.len()), add);
    } else if let Some(zset) = ZsetRef::of(entry) {
        let ranks = taken.end.indexes(count, zset.len());
        zset.range(ranks, Direction::Ascending, |member, _| add(member));
    }

    if taken.end == End::Last {
        elements.reverse();
    }
    elements
}

/// The first bulk string of a `reply` that is one, or an array that begins with one.
fn first_string(mut reply: &[u8]) -> Option<&[u8]> {
    while let Ok((_, elements)) = split_header(reply, b'*') {
        reply = elements;
    }
    let (len, body) = split_header(reply, b'$').ok()?;
    body.get(..len)
}

/// Ends the tracking when scripts no longer need cold values.
pub(crate) fn on_cron(server: &mut ServerState) {
    let now = server.now.monotonic;
    let prefetch = server.fetching.queue_prefetch();
    prefetch.take_if(|prefetch| prefetch.idle_at <= now);
}
