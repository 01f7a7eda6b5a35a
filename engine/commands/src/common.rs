//! Helpers that several families of commands share: for parsing arguments, reading settings and propagating changes.

use bytes::Bytes;
use dovetail_base::double::DoubleText;
use dovetail_base::number::parse_i64;
use dovetail_base::{DbIndex, Micros};
use dovetail_context::{CmdError, Ctx};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::rdb::Compression;

/// Parses `word` as a timeout in milliseconds.
pub(crate) fn timeout_millis(word: &[u8]) -> Result<u64, CmdError> {
    let text = "ERR timeout is not an integer or out of range";
    let millis = parse_i64(word).ok_or(CmdError::fixed(text))?;
    u64::try_from(millis).map_err(|_| CmdError::fixed("ERR timeout is negative"))
}

/// Parses `word` as a timeout in milliseconds, and returns when it ends. Returns `None` for 0, which means no
/// timeout.
pub(crate) fn timeout_deadline(ctx: &Ctx<'_>, word: &[u8]) -> Result<Option<Micros>, CmdError> {
    let millis = timeout_millis(word)?;
    if ctx.now.unix_ms().saturating_add(millis) > i64::MAX.unsigned_abs() {
        return Err(CmdError::fixed("ERR timeout is out of range"));
    }
    Ok((millis > 0).then(|| ctx.now.monotonic.plus(Micros::from_millis(millis))))
}

/// Whether the text has only printable ASCII characters and no spaces.
pub(crate) fn is_plain(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_graphic)
}

/// Checks that `word` is a valid client name, and copies it.
pub(crate) fn client_name(word: &[u8]) -> Result<Bytes, CmdError> {
    if !is_plain(word) {
        let text = "ERR Client names cannot contain spaces, newlines or special characters.";
        return Err(CmdError::fixed(text));
    }
    Ok(Bytes::copy_from_slice(word))
}

/// Whether serialized values are compressed, as `rdbcompression` says.
pub(crate) fn compression(ctx: &Ctx<'_>) -> Compression {
    match ctx.config.persistence.rdbcompression {
        true => Compression::On,
        false => Compression::Off,
    }
}

/// The numbers of all databases.
pub(crate) fn db_indexes(keyspace: &Keyspace) -> impl Iterator<Item = DbIndex> + use<> {
    (0..).map(DbIndex).take(keyspace.count())
}

/// Propagates a ZADD that gives `members` their scores in the sorted set at `key`. `condition` is NX or XX.
pub(crate) fn propagate_zadd(
    ctx: &mut Ctx<'_>,
    key: &[u8],
    condition: Option<&str>,
    members: &[(&[u8], f64)],
) {
    debug_assert!(!members.is_empty(), "replicas refuse a ZADD of nothing");
    if !ctx.propagation.is_recording() {
        return;
    }
    let scores: Vec<DoubleText> = (members.iter())
        .map(|(_, score)| DoubleText::of(*score))
        .collect();
    let mut words: Vec<&[u8]> = vec![b"ZADD", key];
    words.extend(condition.map(str::as_bytes));
    for ((member, _), score) in members.iter().zip(&scores) {
        words.extend([score.as_bytes(), member]);
    }
    ctx.propagate_as(&words);
}
