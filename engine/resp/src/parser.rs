//! The RESP parser: splits the input of a client into multibulk requests (arrays of bulk strings) and inline commands.
//!
//! [`Parser`] reads each byte once and records the positions of the arguments. It remembers its position in an
//! incomplete request, so that a request with a million arguments costs one pass, no matter in how many pieces it
//! arrives.
//! Source: the Redis protocol specification. Error texts and limits are those of Redis.

use super::args::Span;
use bytes::Bytes;
use memchr::memchr;
use std::fmt;
use std::ops::Range;

/// The longest inline request, and the longest line with a count or length, in bytes.
const LINE_BYTES_MAX: usize = 64 * 1024;
/// Arguments of at least this length are received into their own buffer.
pub const LARGE_ARG_BYTES: usize = 16 * 1024;
/// The largest number of arguments in a request of a client that has not authenticated.
const UNAUTHENTICATED_ARGS_MAX: i64 = 10;
/// The longest argument of a client that has not authenticated, in bytes.
const UNAUTHENTICATED_ARG_BYTES_MAX: i64 = 16384;

/// The first bytes of a TLS handshake. No command begins with them.
const TLS_HANDSHAKE: &[u8] = &[0x16, 0x03];

/// An idle parser keeps enough capacity for the positions of this many arguments.
const SPANS_KEPT: usize = 1024;

/// The limits for the requests of a client.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The longest allowed argument, in bytes: `proto-max-bulk-len`.
    pub arg_bytes_max: u64,
    /// False until the client has authenticated. Much lower limits apply until then.
    pub authenticated: bool,
}

/// Why the input is not a valid request. The server replies with this error and closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProtocolError {
    /// No end of line within 64 KiB.
    InlineTooBig,
    /// An inline request has a quote without a closing one.
    UnbalancedQuotes,
    /// The line with the number of arguments is longer than 64 KiB.
    CountLineTooBig,
    /// The number of arguments is not a number, or too large.
    InvalidCount,
    /// An argument starts with this byte instead of `$`.
    ExpectedDollar(u8),
    /// The line with the length of an argument is longer than 64 KiB.
    LengthLineTooBig,
    /// The length of an argument is not a number, negative, or above the limit.
    InvalidLength,
    /// Too many arguments for a client that has not authenticated.
    UnauthenticatedCount,
    /// An argument is too long for a client that has not authenticated.
    UnauthenticatedLength,
    /// The client begins a TLS handshake.
    Encrypted,
}

impl ProtocolError {
    /// The text of the error reply, with its prefix `ERR`. An unexpected byte is included as it was received.
    #[must_use]
    pub fn line(self) -> Vec<u8> {
        match self {
            Self::ExpectedDollar(byte) => {
                let mut line = b"ERR Protocol error: expected '$', got '".to_vec();
                line.extend([byte, b'\'']);
                line
            }
            other => format!("ERR {other}").into_bytes(),
        }
    }
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Protocol error: ")?;
        match self {
            Self::InlineTooBig => out.write_str("too big inline request"),
            Self::UnbalancedQuotes => out.write_str("unbalanced quotes in request"),
            Self::CountLineTooBig => out.write_str("too big mbulk count string"),
            Self::InvalidCount => out.write_str("invalid multibulk length"),
            Self::ExpectedDollar(byte) => write!(out, "expected '$', got '{}'", char::from(*byte)),
            Self::LengthLineTooBig => out.write_str("too big bulk count string"),
            Self::InvalidLength => out.write_str("invalid bulk length"),
            Self::UnauthenticatedCount => out.write_str("unauthenticated multibulk length"),
            Self::UnauthenticatedLength => out.write_str("unauthenticated bulk length"),
            Self::Encrypted => out.write_str("this port does not accept TLS"),
        }
    }
}

/// The result of a call to the parser: a complete request, or the reason why it cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// A request is complete. Take it with [`Parser::finish`], then continue.
    Request,
    /// The next request is inline, and the complete requests before it must run first. Parsing an inline request
    /// changes its bytes, so it could not be parsed again if an earlier request blocks the client.
    Inline,
    /// The parser needs more input: the bytes end inside a request, or exactly after one.
    NeedMore,
    /// The next argument is large enough to get its own buffer, and only a part of it has arrived.
    Large {
        /// The offset of the argument in the buffer.
        start: usize,
        /// The length of the whole argument, without the line end.
        len: usize,
    },
    /// The input is not a valid request.
    Bad(ProtocolError),
}

/// Parses the input of one connection, and remembers its position in an incomplete request.
#[derive(Debug, Default)]
pub struct Parser {
    /// The number of arguments that are missing in the incomplete request; 0 between requests.
    missing: u64,
    /// The length of the next argument, if its `$N` line was parsed already.
    awaiting: Option<usize>,
    /// The arguments of all complete requests, then those of the incomplete one.
    spans: Vec<Span>,
    /// The index in `spans` of the first argument of the incomplete request.
    first: usize,
    /// The large arguments, which have their own buffers. Only the last complete request or the incomplete one
    /// can have any.
    large: Vec<Bytes>,
    /// The size of all large arguments, in bytes.
    large_bytes: usize,
    /// The offset in the buffer up to which the input was parsed.
    pos: usize,
}

impl Parser {
    /// Whether the parser is between two requests, with no partly parsed one.
    #[must_use]
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.missing == 0 && self.spans.len() == self.first
    }

    /// The offset in the buffer up to which the input was parsed.
    #[must_use]
    #[inline]
    pub fn position(&self) -> usize {
        self.pos
    }

    /// Adjusts the parser after the first `by` bytes were removed from the buffer. Forgets all complete requests.
    pub fn cut(&mut self, by: usize) {
        self.forget();
        if by == 0 {
            // Nothing was removed, as is usual while a long request arrives in pieces: skip the loop over its arguments.
            return;
        }
        debug_assert!(by <= self.pos, "only parsed bytes are removed");
        self.pos -= by;
        for span in &mut self.spans {
            *span = span.shifted_back(by);
        }
    }

    /// Takes the request that was just completed. Returns the index range of its arguments in `argv()`.
    #[inline]
    pub fn finish(&mut self) -> Range<usize> {
        debug_assert_eq!(self.missing, 0, "only a complete request is closed");
        debug_assert_eq!(self.awaiting, None, "no word has only a length");
        let range = self.first..self.spans.len();
        debug_assert!(!range.is_empty(), "a request has its name");
        self.first = self.spans.len();
        range
    }

    /// The arguments of all requests since the last [`Self::forget`], and the large arguments to which they refer.
    #[must_use]
    #[inline]
    pub fn argv(&self) -> (&[Span], &[Bytes]) {
        (&self.spans, &self.large)
    }

    /// The memory that the parser uses, in bytes.
    #[must_use]
    pub const fn memory(&self) -> usize {
        let slot_bytes = self.large.capacity() * size_of::<Bytes>();
        self.spans.capacity() * size_of::<Span>() + slot_bytes + self.large_bytes
    }

    /// Whether the parser holds an argument so large that it was received into a separate buffer.
    #[must_use]
    #[inline]
    pub fn has_large(&self) -> bool {
        !self.large.is_empty()
    }

    /// Forgets all complete requests. The incomplete one stays.
    #[inline]
    pub fn forget(&mut self) {
        debug_assert!(
            self.first <= self.spans.len(),
            "the arguments of complete requests are known"
        );

        if self.first == self.spans.len() {
            self.spans.clear();
            self.large.clear();
            self.large_bytes = 0;
            if self.spans.capacity() > SPANS_KEPT {
                self.spans = Vec::new();
            }
        } else {
            debug_assert!(
                self.first == 0 || self.large.is_empty(),
                "large arguments end a batch"
            );
            self.spans.drain(..self.first);
        }

        self.first = 0;
    }

    /// Forgets everything. Must be called when the buffer was emptied.
    pub fn reset(&mut self) {
        self.missing = 0;
        self.awaiting = None;
        self.pos = 0;
        self.first = self.spans.len();
        self.forget();
    }

    /// Keeps only one parsed request, which must run later. Its arguments are `indexes()[indexes]`, and its bytes are
    /// `start..end` of the buffer. The caller then removes everything before `start` from the buffer.
    pub fn hold(&mut self, indexes: Range<usize>, start: usize, end: usize) {
        debug_assert!(
            indexes.start < indexes.end && indexes.end <= self.first,
            "the request is complete"
        );
        debug_assert!(start < end && end <= self.pos, "the request was parsed");
        self.spans.truncate(indexes.end);
        self.spans.drain(..indexes.start);
        for span in &mut self.spans {
            *span = span.shifted_back(start);
        }
        self.missing = 0;
        self.awaiting = None;
        self.first = 0;
        self.pos = end - start;
    }

    /// Adds the large argument that was received into its own buffer.
    pub fn supply(&mut self, arg: Bytes) {
        debug_assert_eq!(
            self.awaiting,
            Some(arg.len()),
            "the word has the length that was announced"
        );
        self.awaiting = None;
        self.spans.push(Span::large(self.large.len()));
        self.large_bytes += arg.len();
        self.large.push(arg);
        self.missing -= 1;
    }

    /// Whether a whole request is parsed, and `finish` has not been called for it yet.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.missing == 0 && self.spans.len() > self.first
    }

    /// Parses up to the end of one request.
    #[inline]
    pub fn advance(&mut self, bytes: &mut [u8], limits: &Limits) -> Stop {
        debug_assert!(self.pos <= bytes.len(), "no parsed bytes were removed");

        // Find the start of a request; `missing` counts the arguments that the current one still
        // lacks. Empty arrays and empty lines are skipped.
        while self.missing == 0 {
            match bytes.get(self.pos) {
                None => return Stop::NeedMore,
                Some(b'*') => match self.count_line(bytes, limits) {
                    Ok(Some(count)) => self.missing = count,
                    Ok(None) => return Stop::NeedMore,
                    Err(error) => return Stop::Bad(error),
                },
                // An inline request changes the buffer in place, so the requests before it run first.
                Some(_) if self.first > 0 => return Stop::Inline,
                Some(_) => match self.inline_line(bytes) {
                    Ok(Some(InlineLine::Blank)) => {}
                    Ok(Some(InlineLine::Request)) => return Stop::Request,
                    Ok(None) => return Stop::NeedMore,
                    Err(error) => return Stop::Bad(error),
                },
            }
        }

        self.remaining_args(bytes, limits)
    }

    /// Whether `bytes` hold at most `most` requests, an incomplete or invalid last one included. Unlike [`Self::advance`], this
    /// changes no byte. Empty requests count too, which bounds its work.
    #[must_use]
    pub fn has_at_most(most: usize, bytes: &[u8]) -> bool {
        let mut parser = Self::default();
        for _ in 0..most {
            if !parser.skip_request(bytes) {
                return true;
            }
        }
        parser.pos == bytes.len()
    }

    /// Moves behind the next request. Returns false if there is no complete and valid one.
    fn skip_request(&mut self, bytes: &[u8]) -> bool {
        let rest = &bytes[self.pos..];
        if rest.first() != Some(&b'*') {
            let line_end = memchr(b'\n', rest);
            self.pos += line_end.map_or(0, |end| end + 1);
            return line_end.is_some();
        }

        let limits = Limits {
            arg_bytes_max: u64::from(u32::MAX),
            authenticated: true,
        };
        let Ok(Some(count)) = self.count_line(bytes, &limits) else {
            return false;
        };
        self.missing = count;
        self.remaining_args(bytes, &limits) == Stop::Request
    }

    /// Parses the arguments that the present request still lacks.
    #[inline]
    fn remaining_args(&mut self, bytes: &[u8], limits: &Limits) -> Stop {
        while self.missing > 0 {
            if self.awaiting.is_none() && self.short_args(bytes) {
                break;
            }

            // `awaiting` is the length of the next argument, if an earlier call has parsed its `$N`
            // line.
            let len = match self.awaiting {
                Some(len) => len,
                None => match self.length_line(bytes, limits) {
                    Ok(Some(len)) => len,
                    Ok(None) => return Stop::NeedMore,
                    Err(error) => return Stop::Bad(error),
                },
            };

            // The caller receives a large argument into a buffer of its own, to avoid a copy.
            if bytes.len() - self.pos < len + 2 {
                self.awaiting = Some(len);
                if len >= LARGE_ARG_BYTES {
                    return Stop::Large {
                        start: self.pos,
                        len,
                    };
                }
                return Stop::NeedMore;
            }

            self.awaiting = None;
            self.spans.push(Span::inline(self.pos, len));
            self.pos += len + 2;
            self.missing -= 1;
        }
        Stop::Request
    }

    /// Fast path: parses arguments as long as they are short and fully received. Returns whether the request is
    /// complete.
    #[inline]
    fn short_args(&mut self, bytes: &[u8]) -> bool {
        let mut pos = self.pos;
        let mut missing = self.missing;
        while missing > 0
            && let Some((len, start)) = short_line(bytes, pos)
            && bytes[pos] == b'$'
            && start + len + 2 <= bytes.len()
        {
            self.spans.push(Span::inline(start, len));
            pos = start + len + 2;
            missing -= 1;
        }
        self.pos = pos;
        self.missing = missing;
        missing == 0
    }

    /// Parses `*N\r\n`. Returns `Some(0)` for empty requests, which the server ignores.
    #[inline]
    fn count_line(&mut self, bytes: &[u8], limits: &Limits) -> Result<Option<u64>, ProtocolError> {
        if let Some((count, after)) = short_line(bytes, self.pos)
            && (limits.authenticated || count <= 10)
        {
            self.pos = after;
            return Ok(Some(count as u64));
        }
        let Some((number, after)) = number_line(&bytes[self.pos + 1..]) else {
            return incomplete(&bytes[self.pos..], ProtocolError::CountLineTooBig);
        };
        let count = number.filter(|n| *n <= i64::from(i32::MAX));
        let count = count.ok_or(ProtocolError::InvalidCount)?;
        if count > UNAUTHENTICATED_ARGS_MAX && !limits.authenticated {
            return Err(ProtocolError::UnauthenticatedCount);
        }
        self.pos += 1 + after;
        Ok(Some(u64::try_from(count).unwrap_or(0)))
    }

    /// Parses `$N\r\n`, and returns the length N; `None` if the line is incomplete.
    fn length_line(
        &mut self,
        bytes: &[u8],
        limits: &Limits,
    ) -> Result<Option<usize>, ProtocolError> {
        let Some(first) = bytes.get(self.pos) else {
            return Ok(None);
        };

        if *first != b'$' {
            // As Redis does, report the wrong byte only when its line is complete.
            let line_end = memchr(b'\r', &bytes[self.pos..]);
            if line_end.is_none_or(|end| self.pos + end + 1 >= bytes.len()) {
                return incomplete(&bytes[self.pos..], ProtocolError::LengthLineTooBig);
            }
            return Err(ProtocolError::ExpectedDollar(*first));
        }

        let Some((number, after)) = number_line(&bytes[self.pos + 1..]) else {
            return incomplete(&bytes[self.pos..], ProtocolError::LengthLineTooBig);
        };
        let len = number.and_then(|n| u64::try_from(n).ok());
        let len = len.filter(|len| *len <= limits.arg_bytes_max);
        let len = len.ok_or(ProtocolError::InvalidLength)?;
        if !limits.authenticated && len > UNAUTHENTICATED_ARG_BYTES_MAX as u64 {
            return Err(ProtocolError::UnauthenticatedLength);
        }

        self.pos += 1 + after;
        usize::try_from(len)
            .map(Some)
            .map_err(|_| ProtocolError::InvalidLength)
    }

    /// Parses the line of an inline request, and removes its quotes in place. `None` if the line is
    /// incomplete.
    fn inline_line(&mut self, bytes: &mut [u8]) -> Result<Option<InlineLine>, ProtocolError> {
        let rest = &mut bytes[self.pos..];
        if rest.starts_with(TLS_HANDSHAKE) {
            // Fail now: otherwise the server would wait for a line end, and the TLS client for a handshake.
            return Err(ProtocolError::Encrypted);
        }

        let Some(end) = memchr(b'\n', rest) else {
            return incomplete(rest, ProtocolError::InlineTooBig);
        };
        if end > LINE_BYTES_MAX {
            return Err(ProtocolError::InlineTooBig);
        }

        let line_len = if rest[..end].ends_with(b"\r") {
            end - 1
        } else {
            end
        };
        let pos = self.pos;
        super::split_args::split_in_place(&mut rest[..line_len], &mut |start, len| {
            self.spans.push(Span::inline(pos + start, len));
        })
        .map_err(|_| ProtocolError::UnbalancedQuotes)?;
        self.pos = pos + end + 1;

        let has_args = self.spans.len() > self.first;
        Ok(Some(if has_args {
            InlineLine::Request
        } else {
            InlineLine::Blank
        }))
    }
}

/// The content of a complete line that does not begin with `*`.
enum InlineLine {
    /// No arguments. The server ignores such a line.
    Blank,
    /// A request. The parser has added its arguments to `spans`.
    Request,
}

/// The result for a `line` whose end has not arrived: wait for more input, or fail with `error` if it is too long.
fn incomplete<T>(line: &[u8], error: ProtocolError) -> Result<Option<T>, ProtocolError> {
    if line.len() > LINE_BYTES_MAX {
        Err(error)
    } else {
        Ok(None)
    }
}

/// Parses the most common lines quickly: a number with one or two digits after the byte at `pos`. Returns it
/// with the offset after the line. `None` for all other lines, and for incomplete ones.
#[inline]
fn short_line(bytes: &[u8], pos: usize) -> Option<(usize, usize)> {
    let line: &[u8; 5] = bytes.get(pos..pos + 5)?.try_into().ok()?;
    let ones = line[1].wrapping_sub(b'0');
    let tens = line[2].wrapping_sub(b'0');
    if line[2] == b'\r' && ones <= 9 {
        return Some((usize::from(ones), pos + 4));
    }
    if line[3] == b'\r' && ones <= 9 && ones > 0 && tens <= 9 {
        return Some((usize::from(ones) * 10 + usize::from(tens), pos + 5));
    }
    None
}

/// Parses the number before the next `\r`. Returns the number (`None` if invalid) and the offset after the line end.
/// The whole result is `None` if the line is incomplete.
fn number_line(bytes: &[u8]) -> Option<(Option<i64>, usize)> {
    let end = memchr(b'\r', bytes)?;
    (bytes.len() > end + 1).then(|| (dovetail_base::number::parse_i64(&bytes[..end]), end + 2))
}

#[cfg(test)]
mod tests;
