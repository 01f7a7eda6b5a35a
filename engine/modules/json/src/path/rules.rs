//! The rules by which a path is evaluated, where the JSON module of Redis contradicts RFC 9535.
//!
//! Clients get the RFC. A replayed write must have the effect that it had on the server that accepted it. For the same
//! reason, a write whose matches depend on the rules is *disputed*, and is propagated as the document that it leaves.

/// Whose path it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rules {
    /// The RFC, for a path that only reads. Nothing is compared with other rules.
    Read,
    /// The RFC, for the write of a client.
    Write,
    /// The RFC, for a replayed write. An invalid pattern matches nothing, and in a legacy path an index before the
    /// start of an array selects the first element.
    Replay,
    /// The rules of the module, for a replayed write.
    ReplayOfModule,
}

impl Rules {
    pub(super) const fn is_replay(self) -> bool {
        matches!(self, Self::Replay | Self::ReplayOfModule)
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
