//! Counts replies in a byte stream without storing them.
//!
//! State: the number of elements that the current reply still lacks, the number of bytes to skip in
//! a bulk string, and the start of a header line that continues in the next chunk. An array header
//! of n replaces one missing element by n, so nested arrays need no stack.

use anyhow::{Error, Result, anyhow, bail, ensure};

/// The longest accepted header or simple line, in bytes.
const LINE_MAX: usize = 64 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplyCounts {
    pub(crate) replies: u64,
    /// The size of all replies.
    pub(crate) bytes: u64,
    /// Error replies, alone or inside an array.
    pub(crate) errors: u64,
    /// Nil bulk strings and arrays.
    pub(crate) nils: u64,
    /// Bulk strings that are not nil.
    pub(crate) strings: u64,
    /// Replies that are the number 0.
    pub(crate) zeros: u64,
    /// The text of the first error.
    pub(crate) first_error: Option<String>,
}

impl ReplyCounts {
    /// Fails if there was an error reply.
    pub(crate) fn ensure_accepted(&self) -> Result<()> {
        match &self.first_error {
            Some(error) => bail!("the server refused a request: {error}"),
            None => Ok(()),
        }
    }

    /// Fails if a GET got an error, or found no value.
    pub(crate) fn ensure_found(&self) -> Result<()> {
        self.ensure_accepted()?;
        let nils = self.nils;
        ensure!(nils == 0, "{nils} GETs of existing keys found nothing");
        Ok(())
    }

    /// Takes the errors for unknown commands as right replies.
    pub(crate) fn excuse_unknown_commands(&mut self) {
        let is_unknown = |error: &mut String| error.starts_with("ERR unknown command");
        self.first_error.take_if(is_unknown);
    }

    /// Adds the counts of another connection.
    pub(crate) fn add(&mut self, other: Self) {
        self.replies += other.replies;
        self.bytes += other.bytes;
        self.errors += other.errors;
        self.nils += other.nils;
        self.strings += other.strings;
        self.zeros += other.zeros;
        self.first_error = self.first_error.take().or(other.first_error);
    }
}

/// Parses the replies of one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scanner {
    open: u64,
    skip: usize,
    partial: Vec<u8>,
}

impl Scanner {
    /// Reads the next bytes. Returns how many replies they complete. Fails if they are not RESP, and the scanner must
    /// not be used afterwards.
    pub(crate) fn feed(&mut self, bytes: &[u8], counts: &mut ReplyCounts) -> Result<u64> {
        let before = counts.replies;
        counts.bytes += bytes.len() as u64;
        let mut rest = self.skip_bulk(bytes, counts);
        if !self.partial.is_empty() && !rest.is_empty() {
            rest = self.resume(rest, counts)?;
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

    fn keep(&mut self, piece: &[u8]) -> Result<()> {
        if self.partial.len() + piece.len() > LINE_MAX {
            return Err(malformed(piece));
        }
        self.partial.extend_from_slice(piece);
        Ok(())
    }

    /// Reads the rest of a line whose start came with earlier bytes. Returns the bytes that are left.
    fn resume<'a>(&mut self, bytes: &'a [u8], counts: &mut ReplyCounts) -> Result<&'a [u8]> {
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
    fn line(&mut self, line: &[u8], counts: &mut ReplyCounts) -> Result<()> {
        let [kind, body @ .., b'\r'] = line else {
            return Err(malformed(line));
        };
        if self.open == 0 {
            self.open = 1;
        }

        let length = || length(body).ok_or_else(|| malformed(line));
        match kind {
            b':' => counts.zeros += u64::from(body == b"0"),
            b'+' | b'_' | b'#' | b',' | b'(' => {}
            b'-' => count_error(body, counts),
            b'$' | b'=' | b'!' | b'*' | b'~' | b'>' | b'%' if body == b"-1" => counts.nils += 1,
            b'$' | b'=' | b'!' => {
                self.skip = length()? + 2;
                counts.strings += 1;
                if *kind == b'!' {
                    count_error(b"(bulk error)", counts);
                }
                // `skip_bulk` completes the element.
                return Ok(());
            }
            b'*' | b'~' | b'>' => self.open += length()? as u64,
            b'%' => self.open += 2 * length()? as u64,
            _ => return Err(malformed(line)),
        }
        self.element_done(counts);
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
fn malformed(line: &[u8]) -> Error {
    let shown = String::from_utf8_lossy(&line[..line.len().min(80)]);
    anyhow!("the server sent something that is not a RESP reply: {shown:?}")
}

/// The number in a header; `None` unless it has 1 to 10 digits.
#[inline]
fn length(digits: &[u8]) -> Option<usize> {
    if digits.is_empty() || digits.len() > 10 {
        return None;
    }
    digits.iter().try_fold(0, |number, digit| {
        let digit = digit.is_ascii_digit().then(|| digit - b'0')?;
        Some(number * 10 + usize::from(digit))
    })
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
        let mut feed = |bytes: &[u8]| scanner.feed(bytes, &mut counts).unwrap();
        assert_eq!(feed(b"$5\r\nhel"), 0);
        assert_eq!(feed(b"lo\r"), 0);
        assert_eq!(feed(b"\n+OK\r\n+O"), 2);
        assert_eq!(feed(b"K\r\n"), 1);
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
