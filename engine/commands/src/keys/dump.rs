//! DUMP and RESTORE: values as bytes that other servers understand.

mod paged_dump;

use super::row;
use crate::common::overwrites::{Overwrite, without_overwrite_events};
use bytes::Bytes;
use dovetail_base::lzf;
use dovetail_base::number::Digits;
use dovetail_command::budget::{GROWS_TOO_MUCH, value_input};
use dovetail_command::collections::notify_key_miss;
use dovetail_command::computation::{STEP_BYTES, Steps, compute, continue_computation};
use dovetail_command::error::{UNREADABLE_FOOTER, UNREADABLE_VALUE};
use dovetail_command::expire::{Unit, to_unix_ms};
use dovetail_command::module::resume;
use dovetail_command::options::{compression, integer, payload_target};
use dovetail_command::paged;
use dovetail_command::rows::{GROW, OVERWRITE, READ, VARIES};
use dovetail_command::spec::Traits;
use dovetail_command::{
    Categories, CmdError, CommandInfo, Ctx, Flags, Group, Keys, Options, Outcome, Spec, refuse,
};
use dovetail_dataset::keyspace::cold::page_in_if_few;
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Key, Stored};
use dovetail_dataset::rdb::dump::{
    FooterCheck, PartialRestore, PayloadError, Restored, dump_for, for_older_servers,
    has_older_type, restore as restored, restore_within,
};
use dovetail_dataset::rdb::{RdbErrorKind, Usage};
use dovetail_dataset::value::restore::Limits;
use dovetail_dataset::value::{Kind, kind_of};
use dovetail_resp::Args;
use dovetail_seam::host::{Claim, Headroom};
use paged_dump::Measuring;
use std::borrow::Cow;

const RESTORE: Spec = row("restore", -4, "2.6.0", GROW, restore)
    .cost("O(N) where N is the size of the value in bytes, times log(N) for a sorted set")
    .categories(Categories::DANGEROUS)
    .keys(&[Keys::first(OVERWRITE)])
    .doc(
        "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
        "Creates a key from the bytes that DUMP has returned.",
    )
    .history(&[
        ("3.0.0", "`REPLACE`."),
        ("5.0.0", "`ABSTTL`, `IDLETIME` and `FREQ`."),
    ]);

pub(crate) const SPECS: &[Spec] = &[
    row("dump", 2, "2.6.0", Flags::READONLY, dump)
        .pages(|_, _, value, from| page_in_if_few(from, |from| value.page_in(from)))
        .traits(Traits::BOUNDS_OWN_REPLY)
        .cost("O(N) where N is the size of the value in bytes")
        .keys(&[Keys::first(READ)])
        .tips(VARIES)
        .doc("key", "Returns the value of a key as bytes for RESTORE."),
    RESTORE,
    Spec {
        info: CommandInfo {
            name: "restore-asking",
            group: Group::Server,
            since: "3.0.0",
            summary: "Creates a key in a slot that is being moved to this node.",
            flags: GROW.union(Flags::ASKING),
            categories: Categories::DANGEROUS.union(Categories::KEYSPACE),
            internal: true,
            ..RESTORE.info
        },
        ..RESTORE
    },
];

/// DUMP refuses no value of this size for lack of memory: its payload is like any other reply.
const SMALL_VALUE_BYTES: u64 = 1 << 20;
/// Buffers are large if they take more than the memory of the process divided by this.
const LARGE_BUFFERS_SHARE: u64 = 8;

/// Debug builds check that a DUMP payload can be restored, but only up to this length, to keep the tests fast.
const CHECKED_BYTES: usize = 1024;

/// `DUMP key`. Replies: the payload, or null when the key does not exist.
fn dump(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));

    // A value with cold pages can be larger than memory, so its payload is streamed.
    paged::page_out_first(ctx, args, |_| true)?;
    if let Some(measuring) = resume(ctx).or_else(|| Measuring::of(ctx, &key)) {
        return measuring.advance(ctx, &key);
    }

    let room = room_beside_large_buffers(ctx);
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&key) else {
        ctx.reply.null();
        notify_key_miss(ctx, &key);
        return Ok(());
    };
    if room.is_some_and(|room| value_input(entry) > room) {
        return refuse("OOM the payload does not fit into memory beside the replies that wait");
    }

    let payload = dump_for(entry, compression(ctx), payload_target(ctx));
    debug_assert!(
        payload.len() > CHECKED_BYTES || {
            let limits = ctx.keyspace.limits(&ctx.config.encodings);
            restored(&payload, limits, FooterCheck::STRICT).is_ok()
        },
        "RESTORE could not read what DUMP returns"
    );
    // A copy would need the memory of the payload twice. But only a copy counts against the limit of the buffer.
    if ctx.reply.buf.spliced() == 0 {
        ctx.reply.bulk_shared(&payload.into_boxed_slice().into());
    } else {
        ctx.reply.bulk(&payload);
    }
    Ok(())
}

/// The free memory of the process, if buffers take much of it, as the payload of an earlier DUMP may. Otherwise `None`: waiting
/// would not help, and a payload can be far smaller than its value.
fn room_beside_large_buffers(ctx: &mut Ctx<'_>) -> Option<u64> {
    let buffers = ctx.transient_memory() + ctx.reply.buf.len() as u64;
    if buffers <= SMALL_VALUE_BYTES {
        return None;
    }
    let headroom = Headroom::measure(ctx.host)?;
    let room = headroom.spare(Claim::LargeRequest).max(SMALL_VALUE_BYTES);
    (buffers > headroom.limit() / LARGE_BUFFERS_SHARE).then_some(room)
}

#[derive(Clone, Copy, Debug, Default)]
struct RestoreOptions {
    replaces: bool,
    is_absolute: bool,
    idle_secs: Option<u64>,
    frequency: Option<u8>,
}

impl RestoreOptions {
    /// The expire time for the argument `ttl`, which is not negative. A TTL of 0 means none.
    fn expire_time(self, ctx: &Ctx<'_>, ttl: i64) -> ExpireTime {
        if ttl == 0 {
            return ExpireTime::Clear;
        }
        let unit = if self.is_absolute {
            Unit::PXAT
        } else {
            Unit::PX
        };
        // If the time overflows an `i64`, use the largest one, so that the key never expires.
        let unix_ms = to_unix_ms(ctx, ttl, unit).unwrap_or(i64::MAX);
        ExpireTime::At(u64::try_from(unix_ms).unwrap_or(0))
    }

    /// The value of IDLETIME or FREQ, for the eviction policy.
    fn usage(self) -> Option<Usage> {
        let idle = self.idle_secs.map(Usage::Idle);
        idle.or(self.frequency.map(Usage::Frequency))
    }

    /// Reads the options of RESTORE. IDLETIME and FREQ exclude each other.
    fn read(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut found = Self::default();
        let mut options = Options::from(args, 4);
        while options.left() > 0 {
            if options.take("replace") {
                found.replaces = true;
            } else if options.take("absttl") {
                found.is_absolute = true;
            } else if options.left() > 1 && found.frequency.is_none() && options.take("idletime") {
                let secs = u64::try_from(options.integer()?).ok();
                found.idle_secs = Some(secs.ok_or("ERR Invalid IDLETIME value, must be >= 0")?);
            } else if options.left() > 1 && found.idle_secs.is_none() && options.take("freq") {
                let frequency = u8::try_from(options.integer()?).ok();
                let invalid = "ERR Invalid FREQ value, must be >= 0 and <= 255";
                found.frequency = Some(frequency.ok_or(invalid)?);
            } else {
                return Err(CmdError::Syntax);
            }
        }

        debug_assert!(
            found.idle_secs.is_none() || found.frequency.is_none(),
            "an access clock shows the idle time or the frequency"
        );
        Ok(found)
    }
}

/// The progress of a RESTORE whose payload is decoded in several steps.
#[derive(Debug)]
struct Decoding(PartialRestore);

impl Steps for Decoding {
    fn advance(&mut self, _: &[Bytes]) -> bool {
        self.0.advance(STEP_BYTES)
    }
}

/// Decodes the payload of RESTORE. The request waits while a large payload is decoded in steps.
fn decode(ctx: &mut Ctx<'_>, args: &Args<'_>, limits: Limits) -> Result<Restored, CmdError> {
    let unreadable = |error| match error {
        PayloadError::Footer => UNREADABLE_FOOTER,
        PayloadError::Value(error) => match error.reason {
            RdbErrorKind::ExpandsTooFar => GROWS_TOO_MUCH,
            RdbErrorKind::RepeatsFieldNames => CmdError::fixed(
                "ERR a node of the stream has too many entries for its long field names; copy the stream with XRANGE and XADD",
            ),
            _ => UNREADABLE_VALUE,
        },
    };

    let check = ctx.footer_check();
    let longest = lzf::longest_expansion(args.get(3).len() as u64);
    let expansion = (!ctx.replays_records()).then(|| ctx.growth_limit(longest));
    if !args.is_large(3) {
        let value = restore_within(args.get(3), limits, check, expansion);
        return value.map_err(unreadable);
    }

    let payload = args.keep(3);
    let mut steps = PartialRestore::new(payload.clone(), limits, check).map_err(unreadable)?;
    steps.limit_expansion(expansion);
    let Decoding(steps) = compute(ctx, args, 0..0, vec![payload], Decoding(steps))?;
    steps.finish().map_err(unreadable)
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`.
/// Errors: the key exists and REPLACE is not given; the payload is damaged. Effects: notifies
/// `restore`. If the expire time has already passed, nothing is stored, and an existing key is removed
/// with the notification `del`.
fn restore(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    continue_computation(ctx)?;

    let options = RestoreOptions::read(args)?;
    let key = ctx.key(args.get(1));
    let exists = ctx.keyspace.peek_db(ctx.db).find(&key).is_some();
    if exists && !options.replaces {
        return Err(CmdError::Conflict(
            "BUSYKEY Target key name already exists.",
        ));
    }

    let ttl = integer(args.get(2))?;
    if ttl < 0 {
        return refuse("ERR Invalid TTL value, must be >= 0");
    }
    let limits = ctx.keyspace.limits(&ctx.config.encodings);
    let mut value = decode(ctx, args, limits)?;
    // Some streams are propagated as one command for each entry, which can be far larger than the payload.
    if ctx.propagation.is_recording() && !ctx.replays_records() && !has_older_type(args.get(3)) {
        let bytes = value.repeated_name_bytes(key.bytes.len(), ctx.now.unix_ms());
        ctx.check_growth_budget(bytes)?;
    }

    let expire_time = options.expire_time(ctx, ttl);
    if matches!(expire_time, ExpireTime::At(unix_ms) if ctx.keyspace.is_past(unix_ms)) {
        ctx.keyspace.stats.expired += 1;
        if exists {
            super::delete(ctx, &key);
            let is_lazy = ctx.config.memory.lazyfree_lazy_server_del;
            ctx.propagate_removal(key.bytes, is_lazy);
        }
        ctx.reply.ok();
        return Ok(());
    }

    // Replicas may have another form of listpacks than the server that wrote the payload.
    let portable = (!value.depends_on_listpack_form()).then(|| args.get(3));
    ctx.keyspace.depends_on_listpack_form |= portable.is_none();

    // Note the old value's type, and store with the overwrite notifications turned off.
    // `overwrite.notify` sends those below, after `new` and `restore`.
    let overwrite = Overwrite::of(ctx.keyspace, ctx.db, &key);
    let stored = without_overwrite_events(ctx.keyspace, ctx.db, |db| {
        value.put(|tag, body| db.import(&key, tag, body, expire_time))
    });
    debug_assert_eq!(
        stored == Stored::Replaced,
        exists,
        "whether RESTORE has replaced a key"
    );
    if let Some(usage) = options.usage() {
        ctx.keyspace.peek_db(ctx.db).set_usage(&key, usage);
    }

    record(ctx, &key, portable, expire_time, options.replaces);
    ctx.notify(EventClasses::NEW, "new", key.bytes);
    ctx.notify(EventClasses::GENERIC, "restore", key.bytes);
    overwrite.notify(ctx.keyspace);
    ctx.reply.ok();
    Ok(())
}

/// The stream at `key` in a payload that Redis 7.0 accepts, if there is such a stream and such a payload can hold it.
fn stream_for_older_servers(ctx: &Ctx<'_>, key: &Key<'_>) -> Option<Vec<u8>> {
    let entry = ctx.keyspace.peek_db(ctx.db).peek(key)?;
    if kind_of(entry) != Kind::Stream {
        return None;
    }
    let payload = dump_for(entry, compression(ctx), payload_target(ctx));
    has_older_type(&payload).then_some(payload)
}

/// Propagates RESTORE with an absolute expire time. Without a payload that older servers can read, propagates the value
/// instead. A stream stays a payload where it can, because its commands would repeat the key for each entry.
fn record(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    payload: Option<&[u8]>,
    expire_time: ExpireTime,
    replaces: bool,
) {
    if !ctx.propagation.is_recording() {
        return;
    }

    let payload = payload.and_then(for_older_servers);
    let Some(payload) = payload.or_else(|| stream_for_older_servers(ctx, key).map(Cow::Owned))
    else {
        let entry = ctx.keyspace.peek_db(ctx.db).peek(key);
        ctx.propagation.replace_with_value(key.bytes, entry);
        return;
    };

    let unix_ms = match expire_time {
        ExpireTime::At(unix_ms) => unix_ms,
        // With its own payload and no expire time, the request is propagated as it is.
        _ if matches!(payload, Cow::Borrowed(_)) => return,
        _ => 0,
    };

    let unix_ms = Digits::of_u64(unix_ms);
    let argv = [
        b"RESTORE",
        key.bytes,
        unix_ms.as_bytes(),
        &payload,
        b"ABSTTL",
        b"REPLACE",
    ];
    let len = if replaces { argv.len() } else { argv.len() - 1 };
    ctx.propagation.replace_with(&argv[..len]);
}
