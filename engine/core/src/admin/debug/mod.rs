//! DEBUG: tools for tests. They are disabled unless `enable-debug-command` allows them.
//!
//! Shape: a row of [`SUBS`] per subcommand; dispatch and DEBUG HELP use these rows.

mod crash;
mod encodings;
mod inspect;
mod memory;
mod protocol;
mod switches;

use super::{digest, row};
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec};
use crate::persistence::{Reload, request_reload};
use crate::replication::ReplicationId;
use dovetail_base::Micros;
use dovetail_base::glob::{self, CaseFold};
use dovetail_base::number::{parse_double, parse_i64};
use dovetail_command::cold::spill_if_full;
use dovetail_command::collections::non_negative;
use dovetail_command::options::is;
use dovetail_command::rows::ADMIN;
use dovetail_command::{CmdError, Options, Outcome, refuse};
use dovetail_config::Config;
use dovetail_dataset::keyspace::ExpireTime;
use dovetail_dataset::value::string::{TAG_STRING, body_of};
use dovetail_resp::Args;
use dovetail_seam::log_event;
use std::ops::RangeInclusive;

pub(crate) const SPECS: &[ServerSpec] = &[row("debug", -2, "1.0.0", ADMIN, debug)
    .cost("Depends on the subcommand")
    .doc("subcommand [argument [argument ...]]", "Tools for tests.")];

struct Sub {
    name: &'static str,
    syntax: &'static str,
    summary: &'static str,
    /// How many arguments the request may have.
    arg_count: RangeInclusive<usize>,
    run: ServerHandler,
}

impl Sub {
    /// Sets what DEBUG HELP shows.
    const fn doc(mut self, syntax: &'static str, summary: &'static str) -> Self {
        self.syntax = syntax;
        self.summary = summary;
        self
    }
}

const fn sub(name: &'static str, arg_count: RangeInclusive<usize>, run: ServerHandler) -> Sub {
    assert!(
        *arg_count.start() >= 2 && *arg_count.start() <= *arg_count.end(),
        "a request has at least DEBUG and the subcommand"
    );
    Sub {
        name,
        syntax: "",
        summary: "",
        arg_count,
        run,
    }
}

const ANY: usize = usize::MAX;

const SUBS: &[Sub] = &[
    sub("AOF-FLUSH-SLEEP", 3..=3, switches::aof_flush_sleep).doc(
        "<microseconds>",
        "Sleep before each write of the append-only file.",
    ),
    sub("ASSERT", 2..=2, crash::crash).doc("", "Crash by a failed assertion."),
    sub("CHANGE-REPL-ID", 2..=2, change_repl_id).doc("", "Change the replication id."),
    sub("CLIENT-EVICTION", 2..=2, memory::client_eviction).doc(
        "",
        "Count the clients that maxmemory-clients may close, by memory.",
    ),
    sub("CONFIG-REWRITE-FORCE-ALL", 2..=2, config_rewrite_force_all).doc(
        "",
        "Write all directives to the configuration file, including default values.",
    ),
    sub("CRASH-AND-RECOVER", 2..=ANY, crash::crash_and_recover).doc(
        "[<milliseconds>]",
        "End without saving anything, and start again after a pause.",
    ),
    sub("DICT-RESIZING", 3..=3, switches::dict_resizing).doc(
        "<0|1>",
        "Accepted for tests of Redis; tables always grow in small steps.",
    ),
    sub("DIGEST", 2..=2, digest_all).doc("", "Return a digest of all data."),
    sub("DIGEST-VALUE", 2..=ANY, digest_value).doc("[key ...]", "Return a digest for each value."),
    sub("ERROR", 3..=3, error).doc("<text>", "Reply with this error."),
    sub("HELP", 2..=2, help).doc("", "Explain the subcommands."),
    sub("HTSTATS", 3..=4, inspect::htstats)
        .doc("<db> [full]", "Describe the hash table of a database."),
    sub("HTSTATS-KEY", 3..=4, inspect::htstats_key)
        .doc("<key> [full]", "Describe the hash table of a value."),
    sub("LEAK", 3..=3, crash::leak).doc("<text>", "Lose the memory of this text."),
    sub("LISTPACK", 3..=3, encodings::listpack)
        .doc("<key>", "Describe the elements of a small collection."),
    sub("LOADAOF", 2..=2, loadaof).doc("", "Replace the dataset by that of the append-only file."),
    sub("LOG", 3..=3, log).doc("<text>", "Write a line to the log."),
    sub("MALLCTL", 3..=4, memory::mallctl).doc(
        "<name> [<number>]",
        "Read or set a number of the allocator.",
    ),
    sub("MALLCTL-STR", 3..=4, memory::mallctl_str).doc(
        "<name> [VOID]",
        "Read a text of the allocator, or run one of its actions.",
    ),
    sub("OBJECT", 3..=4, inspect::object).doc("<key> [fast]", "Describe a key and its value."),
    sub("OOM", 2..=2, crash::crash).doc("", "Crash as if memory had run out."),
    sub("PANIC", 2..=2, crash::crash).doc("", "Crash the process with a panic."),
    sub("PAUSE-CRON", 3..=3, pause_cron).doc("<0|1>", "Stop or continue the periodic tasks."),
    sub("POPULATE", 3..=5, populate).doc("<count> [prefix] [size]", "Create many small strings."),
    sub("PROTOCOL", 3..=3, protocol::protocol).doc("<type>", "Reply with a value of this type."),
    sub("QUICKLIST", 3..=4, encodings::quicklist).doc(
        "<key> [<0|1>]",
        "Describe the nodes of a long list; with 1 also their elements.",
    ),
    sub(
        "QUICKLIST-PACKED-THRESHOLD",
        3..=3,
        switches::quicklist_packed_threshold,
    )
    .doc(
        "<size>",
        "Accepted for tests of Redis; lists store long elements like all others.",
    ),
    sub("RELOAD", 2..=3, reload).doc("[NOSAVE]", "Save the dataset and load it again."),
    sub("REPLICATE", 3..=ANY, replicate).doc(
        "<command> [argument ...]",
        "Send a command to the replicas without running it here.",
    ),
    sub("REPLYBUFFER", 4..=4, switches::reply_buffer).doc(
        "PEAK-RESET-TIME <ms|NEVER|RESET> | RESIZING <0|1>",
        "Accepted for tests of Redis; no timer resizes reply buffers.",
    ),
    sub("RESTART", 2..=ANY, crash::restart).doc(
        "[<milliseconds>]",
        "Save the configuration and the dataset, and start again after a pause.",
    ),
    sub("SDSLEN", 3..=3, encodings::sdslen).doc(
        "<key>",
        "Show the lengths and the free space of a key and its string.",
    ),
    sub("SEGFAULT", 2..=2, crash::crash).doc("", "Crash the process with a segmentation fault."),
    sub("SET-ACTIVE-EXPIRE", 3..=3, switches::set_active_expire)
        .doc("<0|1>", "Switch the active expiry of keys on or off."),
    sub(
        "SET-DISABLE-DENY-SCRIPTS",
        3..=3,
        switches::set_disable_deny_scripts,
    )
    .doc("<0|1>", "Let scripts call DEBUG, or forbid it again."),
    sub(
        "SET-SKIP-CHECKSUM-VALIDATION",
        3..=3,
        switches::set_skip_checksum_validation,
    )
    .doc(
        "<0|1>",
        "Switch the check of checksums in RESTORE and in snapshots off or on.",
    ),
    sub("SLEEP", 3..=3, sleep).doc("<seconds>", "Block the whole server."),
    sub("STRINGMATCH-TEST", 2..=2, stringmatch_test)
        .doc("", "Match many random texts against random patterns."),
    sub("STRUCTSIZE", 2..=2, memory::structsize)
        .doc("", "Show the sizes of the main types of this server."),
];

fn loadaof(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    request_reload(ctx, Reload::Aof)
}

fn reload(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut options = Options::from(args, 2);
    let reload = if options.take("nosave") {
        Reload::StoredSnapshot
    } else {
        Reload::NewSnapshot
    };
    options.end()?;
    request_reload(ctx, reload)
}

/// DEBUG subcommand [argument ...]: runs a row of [`SUBS`], if `enable-debug-command` allows it.
fn debug(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let permission = ctx.config.security.enable_debug_command;
    if !permission.allows(super::locality(ctx)) {
        return refuse(
            "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can \
             run it from a local connection, otherwise you need to set this option in the \
             configuration file, and then restart the server.",
        );
    }

    let found = SUBS.iter().find(|sub| is(args.get(1), sub.name));
    match found.filter(|sub| sub.arg_count.contains(&args.len())) {
        Some(sub) => (sub.run)(ctx, args),
        None => Err(ctx.usage_error(args)),
    }
}

fn change_repl_id(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    // Start a new replication id and forget the previous one, so that replicas need a full resync.
    ctx.server
        .replication
        .reset_history(ReplicationId::draw(ctx.rng));
    ctx.reply.ok();
    Ok(())
}

fn config_rewrite_force_all(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    super::config::rewrite_file(ctx, Config::rewrite_all)
}

fn digest_all(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let digest = digest::of_all(ctx.keyspace)?;
    ctx.reply.simple(&digest::hex(digest));
    Ok(())
}

fn digest_value(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut digests = Vec::new();
    for arg in args.iter_from(2) {
        let entry = ctx.keyspace.peek_db(ctx.db).peek(&ctx.key(arg));
        let digest = entry.map(|entry| digest::of_value(ctx.keyspace, &[], entry));
        digests.push(digest.transpose()?.unwrap_or_default());
    }
    ctx.reply.array(digests.len());
    for digest in digests {
        ctx.reply.simple(&digest::hex(digest));
    }
    Ok(())
}

/// DEBUG ERROR: replies with its argument as an error. INFO errorstats does not count it.
fn error(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    ctx.reply.error(args.get(2));
    Ok(())
}

fn help(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.array(1 + 2 * SUBS.len());
    ctx.reply
        .simple("DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    for sub in SUBS {
        ctx.reply
            .simple(format!("{} {}", sub.name, sub.syntax).trim_end());
        ctx.reply.simple(&format!("    {}", sub.summary));
    }
    Ok(())
}

fn log(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let line = format!("DEBUG LOG: {}", String::from_utf8_lossy(args.get(2)));
    ctx.host.log(log_event::DEBUG_LOG, &line);
    ctx.reply.ok();
    Ok(())
}

fn pause_cron(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    ctx.server.cron.set_paused(is_on(args.get(2)));
    ctx.reply.ok();
    Ok(())
}

/// DEBUG POPULATE: creates numbered string keys, and skips those that exist. If a size is given, values are cut to
/// it or padded with zero bytes.
fn populate(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let count = non_negative(args.get(2))?;
    let prefix = args.try_get(3).unwrap_or(b"key");
    let size = args.try_get(4).map(non_negative).transpose()?;
    if size.is_some_and(|size| size as u64 > ctx.config.limits.proto_max_bulk_len) {
        return Err(CmdError::StringTooLong);
    }

    let mut name = Vec::new();
    for number in 0..count {
        name.clear();
        name.extend_from_slice(prefix);
        name.extend_from_slice(format!(":{number}").as_bytes());
        let key = ctx.keyspace.key(&name);
        let db = ctx.keyspace.db(ctx.db);
        if db.peek(&key).is_none() {
            let mut value = format!("value:{number}").into_bytes();
            if let Some(size) = size.filter(|size| *size > 0) {
                value.resize(size, 0);
            }
            db.import(&key, TAG_STRING, body_of(&value), ExpireTime::Clear);
            // With tiering, move the value to disk if memory is over `maxmemory`.
            spill_if_full(ctx, &key);
        }
    }

    ctx.reply.ok();
    Ok(())
}

fn replicate(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let argv: Vec<&[u8]> = args.iter_from(2).collect();
    ctx.propagation.force_for_replicas(&argv);
    ctx.reply.ok();
    Ok(())
}

fn sleep(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let seconds = parse_double(args.get(2)).filter(|seconds| seconds.is_finite());
    let micros = sleep_micros(seconds.unwrap_or(0.0));
    ctx.host.sleep(micros);
    if !ctx.server.scripts.is_running {
        // Advance the clock, so that the next commands of this iteration see the time that has passed. In a script, the
        // clock is frozen.
        let testing = ctx.server.clients.testing();
        if !testing.is_some_and(crate::testing::Testing::is_frozen) {
            ctx.now.unix_us = ctx.now.unix_us.saturating_add(micros);
        }
        ctx.now.monotonic = ctx.now.monotonic.plus(Micros(micros));
        ctx.keyspace.set_now(ctx.now);
    }
    ctx.reply.ok();
    Ok(())
}

/// The longest sleep: one hour.
const MICROS_MAX: f64 = 3.6e9;
/// The timer that measures command durations may run slower than the system clock, by less than this fraction.
const CLOCK_ERROR: f64 = 0.001;

/// The microseconds that DEBUG SLEEP sleeps: slightly more than `seconds`, so that its measured duration is not
/// less.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "clamped"
)]
fn sleep_micros(seconds: f64) -> u64 {
    let micros = seconds * 1e6 * (1.0 + CLOCK_ERROR);
    micros.clamp(0.0, MICROS_MAX).ceil() as u64
}

/// Matches random patterns, and ignores the results. It only tests that each match ends without a crash.
fn stringmatch_test(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let mut pattern = [0; PATTERN_BYTES];
    let mut text = [0; PATTERN_BYTES];
    for _ in 0..RANDOM_MATCHES {
        for (index, byte) in pattern.iter_mut().enumerate() {
            let drawn = ctx.rng.below(PATTERN_LETTERS.len() as u64);
            *byte = PATTERN_LETTERS[usize::try_from(drawn).unwrap_or(0)];
            text[index] = b'a' + u8::from(ctx.rng.bits() & 1 == 1);
        }
        std::hint::black_box(glob::matches(&pattern, &text, CaseFold::Sensitive));
    }
    ctx.reply
        .simple("Apparently Redis did not crash: test passed");
    Ok(())
}

const RANDOM_MATCHES: u32 = 10_000;
const PATTERN_BYTES: usize = 32;
const PATTERN_LETTERS: &[u8] = b"**?[]^-\\ab";

/// Parses the argument of a DEBUG switch: any integer except 0 means on.
fn is_on(arg: &[u8]) -> bool {
    parse_i64(arg).is_some_and(|number| number != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sleep_is_never_shorter_than_asked_for() {
        assert_eq!(sleep_micros(0.3), 300_300);
        assert_eq!(sleep_micros(0.000_000_1), 1);
        assert_eq!(sleep_micros(-1.0), 0);
        assert_eq!(sleep_micros(1e9), 3_600_000_000);
    }
}
