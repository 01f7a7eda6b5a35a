//! The rules by which a path is evaluated. They differ between the servers that may have stored a write.
//!
//! Clients get RFC 9535. A replayed write must have the effect that it had on the server that accepted it, so the rules
//! for replays never change.

use super::parse::starts_as_jsonpath;
use super::step::PlainSteps;

/// Whose path it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rules {
    /// The RFC.
    Client,
    /// The RFC, for a replayed write. An invalid pattern matches nothing, and in a legacy path an index before the
    /// start of an array selects the first element.
    Replay,
    /// Like [`Self::Replay`], with the patterns of [`Author::Early`](dovetail_command::Author::Early).
    ReplayOfEarly,
    /// The rules of the JSON module of Redis before 8.10, for a replayed write.
    ReplayOfModule,
}

impl Rules {
    pub(super) fn is_replay(self) -> bool {
        self != Self::Client
    }
}

/// Returns true if the module may parse `text` as another path. It keeps some escapes, drops the spaces at the start
/// of a string, and takes `$ .a` for a legacy path.
pub(super) fn is_spelling_disputed(text: &str) -> bool {
    let bytes = text.as_bytes();
    let opens_with_space =
        |window: &[u8]| matches!(window, [b'[' | b',' | b'=' | b' ', b'\'' | b'"', b' ']);
    bytes.starts_with(b"$ ") || bytes.contains(&b'\\') || bytes.windows(3).any(opens_with_space)
}

/// Returns false if `text` selects the same values by all rules, in any document. Apart from spellings, the rules differ
/// only in filters and negative indexes.
pub(crate) fn may_depend_on_rules(text: &str) -> bool {
    let is_negative = |pair: &[u8]| pair[1] == b'-' && !pair[0].is_ascii_alphanumeric();
    text.contains('?') || text.as_bytes().windows(2).any(is_negative) || is_spelling_disputed(text)
}

/// Returns true if `text` only spells out the names and positions that lead to one value, in a way that every server
/// understands. The module rejects a name beyond ASCII unless it has quotes.
pub(crate) fn is_portable(text: &str) -> bool {
    let bytes = text.as_bytes();
    let is_plain = PlainSteps::of(bytes, !starts_as_jsonpath(bytes)).is_some();
    is_plain && text.is_ascii() && !may_depend_on_rules(text)
}
