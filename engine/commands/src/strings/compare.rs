//! DIGEST, DELEX and DELIFEQ, and the conditions on a key's current string: IFEQ, IFNE, IFDEQ and IFDNE.
//!
//! A digest is XXH3 with 64 bits and the seed 0, as 16 hexadecimal digits. With it, a client can compare a long
//! string without sending it.

use super::{delete, row};
use dovetail_command::collections::read;
use dovetail_command::options::is;
use dovetail_command::rows::{FAST_READ, FAST_WRITE, READ};
use dovetail_command::string_edits::text_of;
use dovetail_command::{CmdError, Ctx, KeyFlags, Keys, Options, Outcome, Spec};
use dovetail_dataset::keyspace::Entry;
use dovetail_resp::{Args, Reply};
use xxhash_rust::xxh3::xxh3_64;

/// The length of a digest in a request and in a reply.
const DIGEST_DIGITS: usize = 16;

/// The key flags of a conditional delete. They include read access, because the reply reveals whether the string
/// matched.
const COMPARED: KeyFlags = KeyFlags::RM.union(KeyFlags::ACCESS).union(KeyFlags::DELETE);

pub(crate) const SPECS: &[Spec] = &[
    row("digest", 2, "8.4.0", FAST_READ, digest)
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

fn digest(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, Reply::null, |entry, reply| {
        let digest = xxh3_64(text_of(entry)?.as_bytes());
        let text = format!("{digest:0DIGEST_DIGITS$x}");
        debug_assert_eq!(
            parse_digest(text.as_bytes()),
            Ok(digest),
            "clients could not use the digest in a condition"
        );
        reply.bulk(text.as_bytes());
        Ok(())
    })
}

/// Replies: 1 when it was removed, 0 when the key does not exist or the condition does not hold.
fn delex(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut options = Options::from(args, 2);
    let comparison = match options.next() {
        Some(arg) => Some(Comparison::read(arg, &mut options)?.ok_or(CmdError::Syntax)?),
        None => None,
    };
    options.end()?;
    delete_if(ctx, args, comparison)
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

    /// Checks that a digest has 16 hexadecimal digits.
    pub(super) fn check(self) -> Result<Self, CmdError> {
        if self.is_digest {
            parse_digest(self.operand)?;
        }
        Ok(self)
    }

    /// Whether the condition holds for `entry`. A missing key differs from every string.
    pub(super) fn holds(self, entry: Option<Entry<'_>>) -> Result<bool, CmdError> {
        let Some(entry) = entry else {
            return Ok(!self.wants_equal);
        };
        let text = text_of(entry)?;
        let is_equal = if self.is_digest {
            xxh3_64(text.as_bytes()) == parse_digest(self.operand)?
        } else {
            text.as_bytes() == self.operand
        };
        Ok(is_equal == self.wants_equal)
    }
}

/// Parses `arg` as a digest of 16 hexadecimal digits.
fn parse_digest(arg: &[u8]) -> Result<u64, CmdError> {
    let is_digest = arg.len() == DIGEST_DIGITS && arg.iter().all(u8::is_ascii_hexdigit);
    let text = str::from_utf8(arg).ok().filter(|_| is_digest);
    let digest = text.and_then(|text| u64::from_str_radix(text, 16).ok());
    Ok(digest.ok_or("ERR digest must be exactly 16 hexadecimal characters")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first value is the one in the documentation of Redis.
    #[test]
    fn digests_have_16_digits_and_can_be_parsed() {
        assert_eq!(
            parse_digest(b"b6acb9d84a38ff74"),
            Ok(xxh3_64(b"Hello world"))
        );
        assert_eq!(parse_digest(b"000000000000000A"), Ok(10));
        for arg in [
            "",
            "b6acb9d84a38ff7",
            "+6acb9d84a38ff74",
            "b6acb9d84a38ff744",
        ] {
            parse_digest(arg.as_bytes()).unwrap_err();
        }
    }
}
