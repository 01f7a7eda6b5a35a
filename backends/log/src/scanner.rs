//! Finds the ends of changes in the replication stream.
//!
//! Shape: the scanner reads only lengths, the names of commands and the argument of `SELECT`. It skips everything else, so
//! unlike the reader of the AOF, it needs no memory for a large value.

use anyhow::{Result, bail};
use dovetail_base::DbIndex;
use dovetail_base::number::parse_u64;
use dovetail_resp::{HeaderError, split_header};
use dovetail_seam::replication::Boundary;

/// A longer argument is neither a name that matters here, nor the number of a database.
const WORD_BYTES_MAX: usize = 20;
const LINE_END_BYTES: usize = 2;

/// What the next argument is.
#[derive(Clone, Copy, Debug)]
enum Argument {
    Name,
    Db,
    Other,
}

/// A position in the replication stream, which may be inside a command.
#[derive(Debug)]
pub(crate) struct Scanner {
    /// The offset of the next header. While a long argument arrives, it is ahead of the stream.
    offset: u64,
    /// The number of arguments of the current command after `offset`. `None` between commands.
    arguments_left: Option<usize>,
    next: Argument,
    db: DbIndex,
    is_in_transaction: bool,
}

impl Scanner {
    pub(crate) const fn new(start: Boundary) -> Self {
        Self {
            offset: start.offset,
            arguments_left: None,
            next: Argument::Name,
            db: start.db,
            is_in_transaction: false,
        }
    }

    /// Returns the next end of a change in `bytes`, which are the stream from offset `start` on. After `None`, the next
    /// call needs the last few bytes again, because a header or a word may be incomplete.
    ///
    /// # Errors
    /// When the bytes are not commands.
    pub(crate) fn next_boundary(&mut self, start: u64, bytes: &[u8]) -> Result<Option<Boundary>> {
        while let Some(rest) = bytes.get(usize::try_from(self.offset - start)?..) {
            let step = match self.arguments_left {
                None => self.begin_command(rest),
                Some(0) => {
                    self.arguments_left = None;
                    // A transaction is one change.
                    if self.is_in_transaction {
                        continue;
                    }
                    let Self { offset, db, .. } = *self;
                    return Ok(Some(Boundary { offset, db }));
                }
                Some(left) => self.pass_argument(rest, left),
            };

            match step {
                Ok(()) => {}
                Err(HeaderError::Incomplete) => break,
                Err(HeaderError::Invalid) => bail!(
                    "the server has sent something that is no change, at offset {}",
                    self.offset
                ),
            }
        }
        Ok(None)
    }

    fn begin_command(&mut self, bytes: &[u8]) -> Result<(), HeaderError> {
        let (count, rest) = split_header(bytes, b'*')?;
        self.offset += (bytes.len() - rest.len()) as u64;
        self.arguments_left = Some(count);
        self.next = Argument::Name;
        Ok(())
    }

    fn pass_argument(&mut self, bytes: &[u8], left: usize) -> Result<(), HeaderError> {
        let (len, rest) = split_header(bytes, b'$')?;
        let word = if len <= WORD_BYTES_MAX {
            rest.get(..len).ok_or(HeaderError::Incomplete)?
        } else {
            &[]
        };

        match std::mem::replace(&mut self.next, Argument::Other) {
            Argument::Name if word.eq_ignore_ascii_case(b"select") => self.next = Argument::Db,
            Argument::Name if word.eq_ignore_ascii_case(b"multi") => self.is_in_transaction = true,
            Argument::Name if word.eq_ignore_ascii_case(b"exec") => self.is_in_transaction = false,
            Argument::Db => {
                let db = parse_u64(word).and_then(|db| u32::try_from(db).ok());
                self.db = db.map_or(self.db, DbIndex);
            }
            Argument::Name | Argument::Other => {}
        }

        self.offset += (bytes.len() - rest.len() + len + LINE_END_BYTES) as u64;
        self.arguments_left = Some(left - 1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_aof::write::command;

    const START: Boundary = Boundary {
        offset: 0,
        db: DbIndex(0),
    };

    #[test]
    fn each_change_ends_with_its_last_byte_and_long_values_are_not_kept() {
        let disguised = format!("SET k {}", "*1\r\n$5\r\nMULTI\r\n".repeat(20));
        let mut stream = Vec::new();
        let mut expected = Vec::new();
        for (change, db) in [
            ("select 12", 12),
            ("SET multi ", 12),
            ("SET select 3", 12),
            ("MULTI;DEL exec;SELECT 4;EXEC", 4),
            (&disguised, 4),
        ] {
            for line in change.split(';') {
                let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
                command(&mut stream, words.as_slice());
            }
            expected.push((stream.len(), DbIndex(db)));
        }

        let mut scanner = Scanner::new(START);
        let mut found = Vec::new();
        for end in 0..=stream.len() {
            let start = end.saturating_sub(2 * WORD_BYTES_MAX);
            let window = &stream[start..end];
            while let Some(boundary) = scanner.next_boundary(start as u64, window).unwrap() {
                assert_eq!(boundary.offset, end as u64);
                found.push((end, boundary.db));
            }
        }
        assert_eq!(found, expected);
    }

    #[test]
    fn anything_but_a_command_is_an_error() {
        for text in ["-ERR\r\n", "*1\r\n:1\r\n"] {
            let found = Scanner::new(START).next_boundary(0, text.as_bytes());
            assert!(found.is_err(), "{text:?}");
        }
    }
}
