//! DIGEST, DELEX and DELIFEQ, and the conditions on a key's current string: IFEQ, IFNE, IFDEQ and IFDNE.
//!
//! A digest is XXH3 with 64 bits and the seed 0, as 16 hexadecimal digits. With it, a client can compare a long
//! string without sending it.

use super::{delete, row};
use crate::common::count_read;
use dovetail_command::collections::read;
use dovetail_command::options::is;
use dovetail_command::paged_strings::{Scan, page_in_if_short, scan};
use dovetail_command::rows::{FAST_READ, FAST_WRITE, READ};
use dovetail_command::string_edits::text_of;
use dovetail_command::{CmdError, Ctx, KeyFlags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::Value;
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;
use std::ops::ControlFlow;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// The length of a digest in a request and in a reply.
const DIGEST_DIGITS: usize = 16;

/// The key flags of a conditional delete. They include read access, because the reply reveals whether the string
/// matched.
const COMPARED: KeyFlags = KeyFlags::RM.union(KeyFlags::ACCESS).union(KeyFlags::DELETE);

pub(crate) const SPECS: &[Spec] = &[
    row("digest", 2, "8.4.0", FAST_READ, digest)
        .pages(pages_of_digest)
        .cost("O(N) where N is the length of the string")
        .keys(&[Keys::first(READ)])
        .doc(
            "key",
            "Returns the XXH3 digest of the string at a key, for `IFDEQ` and `IFDNE`.",
        ),
    row("delex", -2, "8.4.0", FAST_WRITE, delex)
        .cost("O(1), or O(N) for the digest of a string of N bytes")
        .keys(&[Keys::first(COMPARED.union(KeyFlags::VARIABLE_FLAGS))
            .note("ACCESS because of the conditions")])
        .doc(
            "key [IFEQ comparison-value | IFNE comparison-value | IFDEQ digest | IFDNE digest]",
            "Removes a key if the string that it holds meets a condition.",
        ),
    row("delifeq", 3, "9.0.0", FAST_WRITE, delifeq)
        .keys(&[Keys::first(COMPARED)])
        .doc("key value", "Removes a key if it holds this string."),
];

fn pages_of_digest(_: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::PagedString(text) = value {
        page_in_if_short(text, 0..text.len(), from);
    }
}

/// The digest of the part of a paged string that has been read.
struct PartialDigest(Xxh3Default);

impl Scan for PartialDigest {
    fn skips_zeros(&self) -> bool {
        false
    }

    fn visit(&mut self, _: usize, bytes: &[u8]) -> ControlFlow<()> {
        self.0.update(bytes);
        ControlFlow::Continue(())
    }
}

fn digest(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let begin_scan = |len| (0..len, PartialDigest(Xxh3Default::new()));
    if let Some(PartialDigest(hasher)) = scan(ctx, args, begin_scan)? {
        ctx.reply.bulk(digits_of(hasher.digest()).as_bytes());
        return Ok(());
    }

    read(ctx, args, Reply::null, |entry, reply| {
        reply.bulk(digest_of(text_of(entry)?.as_bytes()).as_bytes());
        Ok(())
    })
}

/// Replies: 1 when it was removed, 0 when the key does not exist or the condition does not hold.
fn delex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let comparison = match args.len() {
        2 => return delete_if(ctx, args, None),
        4 => Comparison::read(args.get(2), &mut Options::from(args, 3))?,
        _ => return Err(ctx.arity_error()),
    };
    count_read(ctx, args.get(1));
    let comparison = comparison.ok_or("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")?;
    delete_if(ctx, args, Some(comparison)).map_err(|error| match error {
        CmdError::WrongType => {
            CmdError::Conflict("ERR Key should be of string type if conditions are specified")
        }
        other => other,
    })
}

/// Replies: 1 when it was removed, 0 when the key does not exist or holds another string.
fn delifeq(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let comparison = Comparison {
        operand: args.get(2),
        is_digest: false,
        wants_equal: true,
    };
    delete_if(ctx, args, Some(comparison))
}

/// Removes the key at argument 1 if it exists and `comparison` holds. Without a comparison, the key may have any type.
fn delete_if(ctx: &mut Ctx<'_>, args: &Args<'_>, comparison: Option<Comparison<'_>>) -> Outcome {
    let key = ctx.key(args.get(1));
    let is_removed = match (ctx.keyspace.peek_db(ctx.db).find(&key), comparison) {
        (None, _) => false,
        (Some(_), None) => true,
        (found, Some(comparison)) => comparison.holds(found)?,
    };
    if is_removed {
        let is_lazy = ctx.config.memory.lazyfree_lazy_user_del;
        delete(ctx, &key, is_lazy);
    }
    ctx.reply.integer(i64::from(is_removed));
    Ok(())
}

/// A condition that compares the string at a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Comparison<'a> {
    operand: &'a [u8],
    /// Whether `operand` is a digest in hexadecimal digits. DELEX validates them only if the key holds a string.
    is_digest: bool,
    wants_equal: bool,
}

impl<'a> Comparison<'a> {
    /// Parses the condition `arg`, such as IFEQ, and its operand. `None` if `arg` is not a condition.
    pub(super) fn read(arg: &[u8], options: &mut Options<'a>) -> Result<Option<Self>, CmdError> {
        let (is_digest, wants_equal) = match arg {
            _ if is(arg, "ifeq") => (false, true),
            _ if is(arg, "ifne") => (false, false),
            _ if is(arg, "ifdeq") => (true, true),
            _ if is(arg, "ifdne") => (true, false),
            _ => return Ok(None),
        };
        Ok(Some(Self {
            operand: options.value()?,
            is_digest,
            wants_equal,
        }))
    }

    /// Whether both are the same option, such as IFEQ, whatever their operands.
    pub(super) const fn is_same_option(self, other: Self) -> bool {
        self.is_digest == other.is_digest && self.wants_equal == other.wants_equal
    }

    /// Whether the condition holds for `entry`. A missing key differs from every string.
    pub(super) fn holds(self, entry: Option<Entry<'_>>) -> Result<bool, CmdError> {
        let Some(entry) = entry else {
            return Ok(!self.wants_equal);
        };
        let text = text_of(entry)?;
        let is_equal = if self.is_digest {
            // Like Redis, check only the length, and only here: a replica must accept all that Redis has accepted.
            if self.operand.len() != DIGEST_DIGITS {
                return refuse("ERR must be exactly 16 hexadecimal characters");
            }
            let digest = digest_of(text.as_bytes());
            self.operand.eq_ignore_ascii_case(digest.as_bytes())
        } else {
            text.as_bytes() == self.operand
        };
        Ok(is_equal == self.wants_equal)
    }
}

/// The XXH3 hash of `text`, in hexadecimal digits.
fn digest_of(text: &[u8]) -> String {
    digits_of(xxh3_64(text))
}

fn digits_of(hash: u64) -> String {
    format!("{hash:0DIGEST_DIGITS$x}")
}
