//! MEMORY TRACE: reports how clients use a sample of the keys, so that a tool can simulate other cache sizes and policies.
//!
//! A key is in the sample if its hash is small enough, so the client sees either all uses of a key or none. It gets
//! neither names nor values. It polls for the accesses, so tracing adds no system call to a request.

use crate::ctx::ServerCtx;
use crate::memory::bytes_of;
use dovetail_base::{ConnId, DbIndex};
use dovetail_command::keys::find_key;
use dovetail_command::options::parse_positive;
use dovetail_command::spec::{Flags, KeyFlags, Traits};
use dovetail_command::table::Row;
use dovetail_command::{CommandId, Outcome, refuse};
use dovetail_resp::Args;

/// The most bytes of accesses that wait for the client.
const BUFFER_MAX: usize = 16 << 20;

/// What a command does with one of its keys, as far as a cache is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyUse {
    /// Reads the key, which is a hit or a miss: GET, HGETALL, EXISTS.
    Read,
    /// Writes the key, and may create it: SET, HSET.
    Write,
    /// Changes the key only if it exists: EXPIRE.
    Change,
    /// Removes the key or a part of it: DEL, LPOP.
    Remove,
}

impl KeyUse {
    /// The uses of a key with these `flags` by the command of `row`. GETEX has two. The call of a script has none, because
    /// its commands are traced one by one.
    #[must_use]
    pub fn of(row: &Row, flags: KeyFlags) -> &'static [Self] {
        let is_traced = row.flags.intersects(Flags::READONLY.union(Flags::WRITE))
            && !row.flags.intersects(Flags::SKIP_MONITOR)
            && !flags.intersects(KeyFlags::NOT_KEY);
        if !is_traced {
            return &[];
        }

        if flags.intersects(KeyFlags::RO) {
            // Subcommands such as MEMORY USAGE only inspect a key.
            let inspects = row.container.is_some();
            return if inspects { &[] } else { &[Self::Read] };
        }
        if flags.intersects(KeyFlags::DELETE) {
            &[Self::Remove]
        } else if row.flags.intersects(Flags::DENYOOM) || flags.intersects(KeyFlags::OW) {
            &[Self::Write]
        } else if row.spec.traits.intersects(Traits::MAY_ONLY_READ) {
            &[Self::Read, Self::Change]
        } else {
            &[Self::Change]
        }
    }
}

/// One use of a key, and the state of the key after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyAccess {
    /// Identifies the key and its database. See [`Self::id_of`].
    pub id: u64,
    /// The Unix time in microseconds.
    pub micros: u64,
    /// The memory of the key in bytes, as MEMORY USAGE reports it; 0 if the key does not exist.
    pub bytes: u32,
    /// The remaining time to live in milliseconds, at most `u32::MAX`; 0 if the key has no expire time.
    pub ttl_ms: u32,
    /// What the command has done.
    pub kind: KeyUse,
}

impl KeyAccess {
    /// The length of an access in the reply of MEMORY TRACE: the fields in their order, little-endian.
    pub const BYTES: usize = 25;

    /// The ID of the key whose name has this `hash`. IDs are evenly distributed, although the hash of a key in a cluster
    /// contains its slot.
    #[inline]
    #[must_use]
    pub const fn id_of(db: DbIndex, hash: u64) -> u64 {
        const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
        (hash ^ db.0 as u64).wrapping_mul(GOLDEN_RATIO)
    }

    /// The highest ID in a sample of one in `one_in` keys.
    ///
    /// # Panics
    /// If `one_in` is 0.
    #[must_use]
    pub const fn highest_id(one_in: u64) -> u64 {
        u64::MAX / one_in
    }

    fn encode(self, out: &mut Vec<u8>) {
        let mut record = [0; Self::BYTES];
        record[..8].copy_from_slice(&self.id.to_le_bytes());
        record[8..16].copy_from_slice(&self.micros.to_le_bytes());
        record[16..20].copy_from_slice(&self.bytes.to_le_bytes());
        record[20..24].copy_from_slice(&self.ttl_ms.to_le_bytes());
        record[24] = self.kind as u8;
        out.extend_from_slice(&record);
    }

    /// Reads one access of a reply. `None` if the record has another length, or an unknown kind.
    #[must_use]
    pub fn decode(record: &[u8]) -> Option<Self> {
        let (id, rest) = record.split_first_chunk()?;
        let (micros, rest) = rest.split_first_chunk()?;
        let (bytes, rest) = rest.split_first_chunk()?;
        let (ttl_ms, &[kind]) = rest.split_first_chunk()? else {
            return None;
        };
        let kinds = [KeyUse::Read, KeyUse::Write, KeyUse::Change, KeyUse::Remove];
        Some(Self {
            id: u64::from_le_bytes(*id),
            micros: u64::from_le_bytes(*micros),
            bytes: u32::from_le_bytes(*bytes),
            ttl_ms: u32::from_le_bytes(*ttl_ms),
            kind: *kinds.get(usize::from(kind))?,
        })
    }
}

/// A running trace.
#[derive(Debug)]
pub(super) struct KeyTrace {
    client: ConnId,
    highest_id: u64,
    /// The encoded accesses since the client's last call.
    accesses: Vec<u8>,
    /// Set once accesses were dropped, because the client has not fetched them in time.
    has_overflowed: bool,
}

impl KeyTrace {
    pub(super) fn is_of(&self, client: ConnId) -> bool {
        self.client == client
    }

    /// The bytes of the buffer.
    pub(super) const fn memory(&self) -> usize {
        self.accesses.capacity()
    }

    fn push(&mut self, access: KeyAccess) {
        if self.accesses.len() + KeyAccess::BYTES > BUFFER_MAX {
            self.has_overflowed = true;
            self.accesses = Vec::new();
        }
        if !self.has_overflowed {
            access.encode(&mut self.accesses);
        }
    }
}

/// `MEMORY TRACE one-in`: replies with the accesses since the last call, as one string. The first call starts the trace,
/// which ends with the connection.
pub(crate) fn trace(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let Some(one_in) = parse_positive(args.get(2)) else {
        return refuse("ERR the sampling ratio must be a positive integer");
    };
    let stats = &mut *ctx.server.stats;
    let accesses = match &mut stats.key_trace {
        None => Vec::new(),
        Some(trace) if !trace.is_of(ctx.conn) => {
            return refuse("ERR another client is already tracing the keys");
        }
        Some(trace) if trace.has_overflowed => {
            stats.set_key_trace(None);
            return refuse(
                "ERR the trace has ended, because its buffer was full: call MEMORY TRACE more often, or sample fewer keys",
            );
        }
        Some(trace) => std::mem::take(&mut trace.accesses),
    };

    stats.set_key_trace(Some(KeyTrace {
        client: ctx.conn,
        highest_id: KeyAccess::highest_id(one_in as u64),
        accesses: Vec::new(),
        has_overflowed: false,
    }));
    ctx.reply.bulk(&accesses);
    Ok(())
}

/// Adds the sampled keys of a command that has just run to the trace, if there is one.
#[inline]
pub(super) fn trace_keys(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    let Some(trace) = &ctx.server.stats.key_trace else {
        return;
    };
    // Most requests have one key, whose hash is known, and end here.
    let highest_id = trace.highest_id;
    if let Some((_, hash)) = ctx.first_key_hash
        && KeyAccess::id_of(ctx.db, hash) > highest_id
        && ctx.commands.row(command).only_key > 0
    {
        return;
    }
    trace_each_key(ctx, command, args, highest_id);
}

#[inline(never)]
fn trace_each_key(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>, highest_id: u64) {
    let row = ctx.commands.row(command);
    // Ignore the error: a request with invalid key arguments was refused, so it has used no keys.
    let _ignored = find_key(row.spec, args, |key_arg| {
        let key = ctx.key(args.get(key_arg.index));
        let id = KeyAccess::id_of(ctx.db, key.hash);
        if id > highest_id {
            return false;
        }

        let db = ctx.keyspace.peek_db(ctx.db);
        let entry = db.peek(&key);
        let bytes = entry.map_or(0, |entry| bytes_of(db, entry));
        let expire_time = entry.and_then(|entry| entry.expire_time());
        let ttl_ms = expire_time.map_or(0, |at| at.saturating_sub(ctx.now.unix_ms()).max(1));
        for &kind in KeyUse::of(row, key_arg.flags) {
            let access = KeyAccess {
                id,
                micros: ctx.now.unix_us,
                bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
                ttl_ms: u32::try_from(ttl_ms).unwrap_or(u32::MAX),
                kind,
            };
            if let Some(trace) = &mut ctx.server.stats.key_trace {
                trace.push(access);
            }
        }
        // Go on to the next key.
        false
    });
}
