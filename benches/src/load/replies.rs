//! Counts replies in a byte stream without storing them.
//!
//! State: the number of elements that the current reply still lacks, the number of bytes to skip in
//! a bulk string, and the start of a header line that continues in the next chunk. An array header
//! of n replaces one missing element by n, so nested arrays need no stack.

use std::fmt;

/// The longest accepted header or simple line, in bytes.
const LINE_MAX: usize = 64 * 1024;

/// Counts of the replies so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplyCounts {
    /// Complete replies.
    pub(crate) replies: u64,
    /// Error replies, alone or inside an array.
    pub(crate) errors: u64,
    /// Nil bulk strings and arrays.
    pub(crate) nils: u64,
    /// Replies that are the number 0.
    pub(crate) zeros: u64,
    /// The text of the first error.
    pub(crate) first_error: Option<String>,
}

impl ReplyCounts {
    /// Fails if there was an error reply.
    pub(crate) fn ensure_accepted(&self) -> anyhow::Result<()> {
        match &self.first_error {
            Some(error) => anyhow::bail!("the server refused a request: {error}"),
            None => Ok(()),
        }
    }

    /// Adds the counts of another connection.
    pub(crate) fn add(&mut self, other: Self) {
        self.replies += other.replies;
        self.errors += other.errors;
        self.nils += other.nils;
        self.zeros += other.zeros;
        self.first_error = self.first_error.take().or(other.first_error);
    }
}

/// The server sent bytes that are not RESP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Malformed {
    line: String,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the server sent something that is not a RESP reply: {:?}",
            self.line
        )
    }
}

impl std::error::Error for Malformed {}

/// Parses the replies of one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scanner {
    open: u64,
    skip: usize,
    partial: Vec<u8>,
}

impl Scanner {
    /// Reads the next bytes. Returns how many replies they complete.
    ///
    /// # Errors
    /// If the bytes are not RESP. The scanner must not be used afterwards.
    pub(crate) fn feed(
        &mut self,
        bytes: &[u8],
        counts: &mut ReplyCounts,
    ) -> Result<u64, Malformed> {
        let before = counts.replies;
        let mut rest = self.skip_bulk(bytes, counts);
        if !self.partial.is_empty() && !rest.is_empty() {
            rest = self.finish_partial(rest, counts)?;
        }
        while !rest.is_empty() {
            if self.open == 0 && rest.starts_with(b"+OK\r\n") {
                counts.replies += 1;
                rest = &rest[5..];
                continue;
            }
            let Some(end) = rest.iter().position(|&byte| byte == b'\n') else {
                self.keep(rest)?;
                break;
            };
            self.line(&rest[..end], counts)?;
            rest = self.skip_bulk(&rest[end + 1..], counts);
        }
        Ok(counts.replies - before)
    }

    fn keep(&mut self, piece: &[u8]) -> Result<(), Malformed> {
        if self.partial.len() + piece.len() > LINE_MAX {
            return Err(malformed(piece));
        }
        self.partial.extend_from_slice(piece);
        Ok(())
    }

    fn finish_partial<'a>(
        &mut self,
        bytes: &'a [u8],
        counts: &mut ReplyCounts,
    ) -> Result<&'a [u8], Malformed> {
        let Some(end) = bytes.iter().position(|&byte| byte == b'\n') else {
            self.keep(bytes)?;
            return Ok(&[]);
        };
        self.keep(&bytes[..end])?;
        let line = std::mem::take(&mut self.partial);
        self.line(&line, counts)?;
        Ok(self.skip_bulk(&bytes[end + 1..], counts))
    }

    /// Skips the bytes of the current bulk string. Its last byte completes the element.
    #[inline]
    fn skip_bulk<'a>(&mut self, bytes: &'a [u8], counts: &mut ReplyCounts) -> &'a [u8] {
        if self.skip == 0 {
            return bytes;
        }
        let passed = self.skip.min(bytes.len());
        self.skip -= passed;
        if self.skip == 0 {
            self.element_done(counts);
        }
        &bytes[passed..]
    }

    #[inline]
    fn element_done(&mut self, counts: &mut ReplyCounts) {
        self.open -= 1;
        if self.open == 0 {
            counts.replies += 1;
        }
    }

    /// Processes one line, given without its line feed.
    #[inline]
    fn line(&mut self, line: &[u8], counts: &mut ReplyCounts) -> Result<(), Malformed> {
        let [kind, body @ .., b'\r'] = line else {
            return Err(malformed(line));
        };
        if self.open == 0 {
            self.open = 1;
        }
        match kind {
            b':' => {
                counts.zeros += u64::from(body == b"0");
                self.element_done(counts);
            }
            b'+' | b'_' | b'#' | b',' | b'(' => self.element_done(counts),
            b'-' => {
                count_error(body, counts);
                self.element_done(counts);
            }
            b'$' | b'=' | b'!' => match length(body).ok_or_else(|| malformed(line))? {
                None => {
                    counts.nils += 1;
                    self.element_done(counts);
                }
                Some(bytes) => {
                    if *kind == b'!' {
                        count_error(b"(bulk error)", counts);
                    }
                    self.skip = bytes + 2;
                }
            },
            b'*' | b'~' | b'>' | b'%' => match length(body).ok_or_else(|| malformed(line))? {
                None => {
                    counts.nils += 1;
                    self.element_done(counts);
                }
                Some(elements) => {
                    let each = if *kind == b'%' { 2 } else { 1 };
                    self.open += elements as u64 * each;
                    self.element_done(counts);
                }
            },
            _ => return Err(malformed(line)),
        }
        Ok(())
    }
}

#[cold]
fn count_error(body: &[u8], counts: &mut ReplyCounts) {
    counts.errors += 1;
    if counts.first_error.is_none() {
        counts.first_error = Some(String::from_utf8_lossy(body).into_owned());
    }
}

#[cold]
fn malformed(line: &[u8]) -> Malformed {
    let shown = &line[..line.len().min(80)];
    Malformed {
        line: String::from_utf8_lossy(shown).into_owned(),
    }
}

/// The number in a header: `None` if it is not a number, `Some(None)` if it is -1.
#[inline]
fn length(digits: &[u8]) -> Option<Option<usize>> {
    if digits == b"-1" {
        return Some(None);
    }
    if digits.is_empty() || digits.len() > 10 {
        return None;
    }
    let mut number = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        number = number * 10 + usize::from(digit - b'0');
    }
    Some(Some(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL_KINDS: &[u8] = b"+OK\r\n+PONG\r\n:1\r\n$3\r\na\nb\r\n$-1\r\n$0\r\n\r\n*0\r\n*-1\r\n\
        *2\r\n$1\r\nx\r\n*2\r\n:1\r\n-ERR inner\r\n-ERR outer\r\n%1\r\n+a\r\n:1\r\n_\r\n#t\r\n+OK\r\n";

    fn scan(chunks: &[&[u8]]) -> ReplyCounts {
        let mut scanner = Scanner::default();
        let mut counts = ReplyCounts::default();
        for chunk in chunks {
            scanner.feed(chunk, &mut counts).unwrap();
        }
        counts
    }

    #[test]
    fn every_kind_of_reply_is_counted_once() {
        let counts = scan(&[ALL_KINDS]);
        assert_eq!(counts.replies, 14);
        assert_eq!(counts.nils, 2);
        assert_eq!(counts.errors, 2);
        assert_eq!(counts.first_error.as_deref(), Some("ERR inner"));
    }

    #[test]
    fn chunk_boundaries_do_not_matter() {
        let whole = scan(&[ALL_KINDS]);
        for cut in 0..ALL_KINDS.len() {
            let (left, right) = ALL_KINDS.split_at(cut);
            assert_eq!(scan(&[left, right]), whole, "cut at {cut}");
        }
        let bytes: Vec<&[u8]> = ALL_KINDS.chunks(1).collect();
        assert_eq!(scan(&bytes), whole);
    }

    #[test]
    fn feed_returns_the_number_of_completed_replies() {
        let mut scanner = Scanner::default();
        let mut counts = ReplyCounts::default();
        assert_eq!(scanner.feed(b"$5\r\nhel", &mut counts), Ok(0));
        assert_eq!(scanner.feed(b"lo\r", &mut counts), Ok(0));
        assert_eq!(scanner.feed(b"\n+OK\r\n+O", &mut counts), Ok(2));
        assert_eq!(scanner.feed(b"K\r\n", &mut counts), Ok(1));
    }

    #[test]
    fn bytes_that_are_not_resp_are_rejected() {
        for bytes in [
            &b"hello\r\n"[..],
            b"$x\r\n",
            b"*99999999999\r\n",
            b"+OK\n",
            b"\n",
        ] {
            let mut scanner = Scanner::default();
            assert!(
                scanner.feed(bytes, &mut ReplyCounts::default()).is_err(),
                "{bytes:?}"
            );
        }
    }

    #[test]
    fn line_without_an_end_is_rejected() {
        let mut scanner = Scanner::default();
        let mut counts = ReplyCounts::default();
        let piece = [b'+'; 4096];
        assert!((0..17).any(|_| scanner.feed(&piece, &mut counts).is_err()));
    }
}
