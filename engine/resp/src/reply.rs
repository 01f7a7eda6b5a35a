//! Writes replies directly into the output buffer of a connection, in its protocol version.
//!
//! A caller writes the header of an array, then its elements in order. For types that RESP2 does not have,
//! this writes the same replacement as Redis.

use super::buf::ReplyBuf;
use bytes::Bytes;
use dovetail_base::double::DoubleText;
use dovetail_base::number::{Digits, short_digits, write_i64};

/// The protocol version of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// RESP2, the default.
    #[default]
    Resp2,
    /// RESP3, with maps, sets, doubles and push messages. The client selects it with `HELLO 3`.
    Resp3,
}

/// Stored values of at least this length are shared with the output buffer instead of being copied.
pub(super) const SPLICE_BYTES: usize = 16 * 1024;

/// The headers `$0\r\n` to `$99\r\n`, which most bulk strings have.
const HEADERS: [[u8; 5]; 100] = headers();

#[expect(clippy::cast_possible_truncation, reason = "a digit fits a byte")]
const fn headers() -> [[u8; 5]; 100] {
    let mut table = [[0; 5]; 100];
    let mut n = 0;
    while n < 100 {
        let tens = b'0' + (n / 10) as u8;
        let ones = b'0' + (n % 10) as u8;
        table[n] = if n < 10 {
            [b'$', ones, b'\r', b'\n', 0]
        } else {
            [b'$', tens, ones, b'\r', b'\n']
        };
        n += 1;
    }
    table
}

/// Bulk strings up to this length take a fast path that copies them in two fixed-size pieces.
const SHORT_MAX: usize = 32;
/// The size of a bulk string of [`SHORT_MAX`] bytes with its header and line end, rounded up.
const SHORT_ROOM: usize = 40;
/// The longest header: its type, a number of 64 bits and a line end.
const HEADER_ROOM: usize = 23;

/// Copies up to [`SHORT_MAX`] bytes to a slice of the same length, in two pieces that can overlap.
#[inline]
fn copy_short(from: &[u8], to: &mut [u8]) {
    debug_assert_eq!(from.len(), to.len(), "the slices have the same length");
    if copy_ends::<16>(from, to) || copy_ends::<8>(from, to) || copy_ends::<4>(from, to) {
        return;
    }
    for (from, to) in from.iter().zip(to) {
        *to = *from;
    }
}

/// Copies the first and the last `N` bytes. Returns false if there are fewer than `N`.
#[inline]
fn copy_ends<const N: usize>(from: &[u8], to: &mut [u8]) -> bool {
    let (Some(first), Some(last)) = (from.first_chunk::<N>(), from.last_chunk::<N>()) else {
        return false;
    };
    let first = *first;
    let last = *last;
    if let Some(to) = to.first_chunk_mut::<N>() {
        *to = first;
    }
    if let Some(to) = to.last_chunk_mut::<N>() {
        *to = last;
    }
    true
}

/// Appends a result of [`short_digits`]. All eight bytes are copied, because a fixed size needs no call of `memcpy`.
#[inline]
fn append_short_digits(out: &mut Vec<u8>, (digits, len): ([u8; 8], usize)) {
    let end = out.len() + len;
    out.extend_from_slice(&digits);
    out.truncate(end);
}

/// Writes the replies to one connection.
#[derive(Debug)]
pub struct Reply<'a> {
    /// The output buffer.
    pub buf: &'a mut ReplyBuf,
    /// The protocol version of the connection.
    pub protocol: Protocol,
}

impl Reply<'_> {
    /// Whether the connection uses RESP3.
    #[must_use]
    pub fn is_resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    /// Writes bytes that are in the protocol format already.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        if let Some(out) = self.buf.room(bytes.len()) {
            out.extend_from_slice(bytes);
        }
    }

    /// `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// A simple string. `text` must not contain line ends.
    pub fn simple(&mut self, text: &str) {
        debug_assert!(
            !text.contains(['\r', '\n']),
            "a line end would begin another reply"
        );
        self.line(b'+', text.as_bytes());
    }

    /// An error. Replaces line ends in the text by spaces, as Redis does.
    pub fn error(&mut self, text: &[u8]) {
        let end = text.iter().rposition(|b| !matches!(b, b'\r' | b'\n'));
        let text = &text[..end.map_or(0, |last| last + 1)];
        let Some(out) = self.buf.room(text.len() + 3) else {
            return;
        };
        out.push(b'-');
        out.extend(
            text.iter()
                .map(|b| if matches!(b, b'\r' | b'\n') { b' ' } else { *b }),
        );
        out.extend_from_slice(b"\r\n");
    }

    /// An integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        self.header(b':', value);
    }

    /// Writes a count, such as the length of a list, as an integer reply.
    #[inline]
    pub fn count(&mut self, value: usize) {
        self.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }

    /// Writes an unsigned integer. A value above `i64::MAX` is written as `i64::MAX`.
    #[inline]
    pub fn unsigned(&mut self, value: u64) {
        self.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }

    /// Writes the name of a field in a map. The caller then writes the value.
    pub fn field(&mut self, name: &str) -> &mut Self {
        self.bulk(name.as_bytes());
        self
    }

    /// An array of bulk strings.
    pub fn bulks(
        &mut self,
        values: impl IntoIterator<Item: AsRef<[u8]>, IntoIter: ExactSizeIterator>,
    ) {
        let values = values.into_iter();
        self.array(values.len());
        values.for_each(|value| self.bulk(value.as_ref()));
    }

    /// A bulk string, or null.
    pub fn bulk_or_null(&mut self, value: Option<impl AsRef<[u8]>>) {
        match value {
            Some(value) => self.bulk(value.as_ref()),
            None => self.null(),
        }
    }

    #[inline]
    fn header(&mut self, kind: u8, value: i64) {
        let Some(out) = self.buf.room(HEADER_ROOM) else {
            return;
        };
        out.push(kind);
        match short_digits(value) {
            Some(digits) => append_short_digits(out, digits),
            None => write_i64(out, value),
        }
        out.extend_from_slice(b"\r\n");
    }

    /// A bulk string, copied.
    #[inline]
    pub fn bulk(&mut self, value: &[u8]) {
        if value.len() <= SHORT_MAX {
            self.short_bulk(value);
        } else {
            self.long_bulk(value);
        }
    }

    /// Writes a short bulk string, the common case. Extends the buffer by a fixed size, fills it and truncates it,
    /// which needs neither a loop nor a call of `memcpy`. It is compiled here, where its helpers are inlined for sure.
    #[inline(never)]
    fn short_bulk(&mut self, value: &[u8]) {
        let Some(out) = self.buf.room(SHORT_ROOM) else {
            return;
        };
        let begun = out.len();
        out.extend_from_slice(&[0; SHORT_ROOM]);
        let room = out.last_chunk_mut::<SHORT_ROOM>();
        let room = room.expect("the buffer was just extended");
        room[..5].copy_from_slice(&HEADERS[value.len()]);
        let start = if value.len() < 10 { 4 } else { 5 };
        let end = start + value.len();
        copy_short(value, &mut room[start..end]);
        room[end..end + 2].copy_from_slice(b"\r\n");
        out.truncate(begun + end + 2);
    }

    /// A bulk string with the decimal text of `value`.
    pub fn bulk_integer(&mut self, value: i64) {
        let Some((digits, len)) = short_digits(value) else {
            return self.bulk(Digits::of(value).as_bytes());
        };
        let Some(out) = self.buf.room(SHORT_ROOM) else {
            return;
        };

        out.extend_from_slice(&HEADERS[len][..4]);
        append_short_digits(out, (digits, len));
        out.extend_from_slice(b"\r\n");
    }

    #[inline(never)]
    fn long_bulk(&mut self, value: &[u8]) {
        if self.buf.room(value.len() + HEADER_ROOM + 2).is_none() {
            return;
        }
        self.bulk_header(value.len());
        let out = self.buf.tail();
        out.extend_from_slice(value);
        out.extend_from_slice(b"\r\n");
    }

    #[inline]
    fn bulk_header(&mut self, len: usize) {
        match HEADERS.get(len) {
            Some(header) => {
                let used = if len < 10 { 4 } else { 5 };
                self.raw(&header[..used]);
            }
            None => self.header(b'$', i64::try_from(len).unwrap_or(i64::MAX)),
        }
    }

    /// A bulk string. Shares a large value instead of copying it.
    pub fn bulk_shared(&mut self, value: &Bytes) {
        self.bulk_shared_with_capacity(value, value.len());
    }

    /// Like [`Self::bulk_shared`], for a value that is the start of an allocation of `capacity` bytes.
    pub fn bulk_shared_with_capacity(&mut self, value: &Bytes, capacity: usize) {
        if value.len() < SPLICE_BYTES {
            self.bulk(value);
            return;
        }
        self.bulk_header(value.len());
        self.buf.splice_with_capacity(value.clone(), capacity);
        self.raw(b"\r\n");
    }

    /// Writes a null where a bulk string is expected: `$-1` in RESP2.
    #[inline]
    pub fn null(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.raw(b"$-1\r\n"),
            Protocol::Resp3 => self.raw(b"_\r\n"),
        }
    }

    /// Writes a null where an array is expected: `*-1` in RESP2.
    pub fn null_array(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.raw(b"*-1\r\n"),
            Protocol::Resp3 => self.raw(b"_\r\n"),
        }
    }

    /// The header of an array with `len` elements.
    #[inline]
    pub fn array(&mut self, len: usize) {
        self.header(b'*', i64::try_from(len).unwrap_or(i64::MAX));
    }

    /// The header of a map with `len` pairs. RESP2: a flat array.
    pub fn map(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(len * 2),
            Protocol::Resp3 => self.header(b'%', i64::try_from(len).unwrap_or(i64::MAX)),
        }
    }

    /// The header of a set. RESP2: an array.
    pub fn set(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(len),
            Protocol::Resp3 => self.header(b'~', i64::try_from(len).unwrap_or(i64::MAX)),
        }
    }

    /// The header of a push message. RESP2: an array.
    pub fn push(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(len),
            Protocol::Resp3 => self.header(b'>', i64::try_from(len).unwrap_or(i64::MAX)),
        }
    }

    /// The header of an attribute with `len` pairs. RESP3 only.
    pub fn attribute(&mut self, len: usize) {
        debug_assert!(self.is_resp3(), "RESP2 has no attributes");
        self.header(b'|', i64::try_from(len).unwrap_or(i64::MAX));
    }

    /// A double. RESP2: a bulk string.
    pub fn double(&mut self, value: f64) {
        let text = DoubleText::of(value);
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => self.line(b',', text.as_bytes()),
        }
    }

    /// A boolean. RESP2: 1 or 0.
    pub fn boolean(&mut self, value: bool) {
        match (self.protocol, value) {
            (Protocol::Resp2, value) => self.integer(i64::from(value)),
            (Protocol::Resp3, true) => self.raw(b"#t\r\n"),
            (Protocol::Resp3, false) => self.raw(b"#f\r\n"),
        }
    }

    /// A number of any size, as digits. RESP2: a bulk string.
    pub fn big_number(&mut self, digits: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(digits.as_bytes()),
            Protocol::Resp3 => self.line(b'(', digits.as_bytes()),
        }
    }

    /// Writes a verbatim string; `format` has three letters, such as `txt`. RESP2: a bulk string.
    pub fn verbatim(&mut self, format: &str, text: &[u8]) {
        let format = format.as_bytes().try_into();
        debug_assert!(format.is_ok(), "a format has three letters");
        self.verbatim_in_format(format.unwrap_or(*b"txt"), text);
    }

    /// Like [`Self::verbatim`], for a format of any three bytes.
    pub fn verbatim_in_format(&mut self, format: [u8; 3], text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.header(b'=', i64::try_from(text.len() + 4).unwrap_or(i64::MAX));
                self.raw(&format);
                self.raw(b":");
                self.raw(text);
                self.raw(b"\r\n");
            }
        }
    }

    /// Inserts the header of an array at `at`, before its elements. For callers that know the number of
    /// elements only at the end.
    pub fn array_since(&mut self, at: usize, len: usize) {
        self.insert_header(at, b'*', len);
    }

    /// Inserts the header of a set, as [`Self::array_since`] does that of an array. RESP2: an array.
    pub fn set_since(&mut self, at: usize, len: usize) {
        self.insert_header(at, if self.is_resp3() { b'~' } else { b'*' }, len);
    }

    /// Inserts the header of a map of `len` pairs, as [`Self::array_since`] does that of an array. RESP2: an array of
    /// names and values.
    pub fn map_since(&mut self, at: usize, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array_since(at, 2 * len),
            Protocol::Resp3 => self.insert_header(at, b'%', len),
        }
    }

    /// Turns what was written since `at` into one bulk string. It must have no [shared](Self::bulk_shared) strings.
    pub fn bulk_since(&mut self, at: usize) {
        let len = self.position().saturating_sub(at);
        self.insert_header(at, b'$', len);
        self.raw(b"\r\n");
    }

    fn insert_header(&mut self, at: usize, kind: u8, len: usize) {
        let mut head = vec![kind];
        write_i64(&mut head, i64::try_from(len).unwrap_or(i64::MAX));
        head.extend_from_slice(b"\r\n");
        self.buf.insert(at, &head);
    }

    /// Inserts a part of a reply at `at`.
    pub fn insert(&mut self, at: usize, bytes: &[u8]) {
        self.buf.insert(at, bytes);
    }

    /// The present position in the output, for [`Self::array_since`] and [`Self::insert`].
    #[must_use]
    pub fn position(&mut self) -> usize {
        self.buf.tail().len()
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        let Some(out) = self.buf.room(text.len() + 3) else {
            return;
        };
        out.push(kind);
        out.extend_from_slice(text);
        out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(protocol: Protocol, write: impl FnOnce(&mut Reply<'_>)) -> String {
        let mut buf = ReplyBuf::new();
        write(&mut Reply {
            buf: &mut buf,
            protocol,
        });
        String::from_utf8(buf.to_vec()).unwrap()
    }

    #[test]
    fn integers_of_any_length_are_written_as_bulk_strings() {
        for value in [0, 7, 10, 436_858, 99_999_999, 100_000_000, -1, i64::MIN] {
            let text = value.to_string();
            assert_eq!(
                written(Protocol::Resp2, |reply| reply.bulk_integer(value)),
                format!("${}\r\n{text}\r\n", text.len())
            );
        }
    }

    #[test]
    fn resp2_has_replacements_for_resp3_types() {
        let text = written(Protocol::Resp2, |reply| {
            reply.map(1);
            reply.bulk(b"a");
            reply.double(0.5);
            reply.boolean(true);
            reply.null();
            reply.verbatim("txt", b"hi");
            reply.big_number("12");
        });
        assert_eq!(
            text,
            "*2\r\n$1\r\na\r\n$3\r\n0.5\r\n:1\r\n$-1\r\n$2\r\nhi\r\n$2\r\n12\r\n"
        );
    }

    #[test]
    fn resp3_has_its_own_types() {
        let text = written(Protocol::Resp3, |reply| {
            reply.map(1);
            reply.bulk(b"a");
            reply.double(0.5);
            reply.boolean(false);
            reply.null_array();
            reply.verbatim("txt", b"hi");
            reply.big_number("12");
            reply.push(2);
        });
        assert_eq!(
            text,
            "%1\r\n$1\r\na\r\n,0.5\r\n#f\r\n_\r\n=6\r\ntxt:hi\r\n(12\r\n>2\r\n"
        );
    }

    #[test]
    fn bulk_strings_of_all_lengths_are_correct() {
        for len in (0..50).chain([99, 100, 12345]) {
            let value: String = ('a'..='z').cycle().take(len).collect();
            let text = written(Protocol::Resp2, |reply| reply.bulk(value.as_bytes()));
            assert_eq!(text, format!("${len}\r\n{value}\r\n"));
        }
    }

    #[test]
    fn large_value_is_shared_and_not_copied() {
        let value = Bytes::from(vec![b'v'; SPLICE_BYTES]);
        let mut buf = ReplyBuf::new();
        Reply {
            buf: &mut buf,
            protocol: Protocol::Resp2,
        }
        .bulk_shared(&value);
        assert!(buf.capacity() < SPLICE_BYTES);
        assert_eq!(buf.len(), SPLICE_BYTES + "$16384\r\n\r\n".len());
    }
}
