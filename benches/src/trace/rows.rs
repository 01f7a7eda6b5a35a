//! Splits decoded text into lines, or into the rows of a table. Neither allocates memory for each line.

use std::io::{self, BufRead as _, BufReader, Read};
use std::ops::RangeInclusive;

use anyhow::{Result, ensure};
use csv::{ByteRecord, ReaderBuilder, Terminator};
use memchr::memchr;

use super::input::{BUFFER_BYTES, HEAD_BYTES, Input, decoded};

/// The longest row of a table. A quote that is never closed would otherwise pull the rest of a file into memory.
const ROW_BYTES_MAX: u64 = 64 << 20;

/// The contents of a text file, without a byte order mark.
pub(crate) struct Text<'a> {
    input: Input<'a>,
    line_end: u8,
}

impl<'a> Text<'a> {
    /// Decompresses and decodes a file.
    pub(crate) fn open(source: impl Read + 'a) -> Result<Self> {
        Self::decode(Input::open(source)?.reader)
    }

    pub(super) fn decode(source: impl Read + 'a) -> Result<Self> {
        let input = Input::peek(decoded(source))?;
        // Spreadsheets still offer the line ends of the old Macintosh.
        let is_macintosh = input.head.contains(&b'\r') && !input.head.contains(&b'\n');
        let line_end = if is_macintosh { b'\r' } else { b'\n' };
        Ok(Self { input, line_end })
    }

    /// Whether the file begins as only a binary file does, or UTF-16 without a byte order mark.
    pub(super) fn is_binary(&self) -> bool {
        self.input.head.iter().take(4096).any(|&byte| byte == 0)
    }

    /// The first lines, as a text of their own.
    pub(super) fn head(&self) -> Text<'_> {
        let mut head = &self.input.head[..];
        if head.len() == HEAD_BYTES
            && let Some(end) = head.iter().rposition(|&byte| byte == self.line_end)
        {
            head = &head[..=end];
        }

        let input = Input {
            head: Vec::new(),
            reader: Box::new(head),
        };
        Text {
            input,
            line_end: self.line_end,
        }
    }

    pub(super) fn lines(self) -> Lines<'a> {
        Lines {
            reader: BufReader::with_capacity(BUFFER_BYTES, self.input.reader),
            line_end: self.line_end,
            length: 0,
            crossing: Vec::new(),
            number: 0,
        }
    }

    pub(super) fn rows(self, separator: u8) -> Rows<'a> {
        // With its own line end, the last row is numbered like all others.
        let source = self.input.reader.chain(io::repeat(self.line_end).take(1));
        let source: Box<dyn Read> = Box::new(source);
        let reader = ReaderBuilder::new()
            .delimiter(separator)
            .terminator(Terminator::Any(self.line_end))
            .has_headers(false)
            .flexible(true)
            .buffer_capacity(BUFFER_BYTES)
            .from_reader(source.take(ROW_BYTES_MAX));
        Rows {
            reader,
            separator,
            line_end: self.line_end,
            record: ByteRecord::new(),
            spare: ByteRecord::new(),
            number: 0,
        }
    }
}

/// The lines of a text.
pub(super) struct Lines<'a> {
    reader: BufReader<Box<dyn io::BufRead + 'a>>,
    line_end: u8,
    /// The length of the current line, if that is at the start of the reader's buffer.
    length: usize,
    /// A copy of the current line, if that crosses the end of the buffer.
    crossing: Vec<u8>,
    /// The number of the current line, from 1.
    pub(super) number: u64,
}

impl Lines<'_> {
    /// Moves to the next line. Returns false at the end of the text.
    #[inline]
    pub(super) fn advance(&mut self) -> io::Result<bool> {
        self.reader.consume(self.length);
        if let Some(end) = memchr(self.line_end, self.reader.buffer()) {
            self.length = end + 1;
        } else {
            self.length = 0;
            self.crossing.clear();
            if self.reader.read_until(self.line_end, &mut self.crossing)? == 0 {
                return Ok(false);
            }
        }
        self.number += 1;
        Ok(true)
    }

    /// The current line, without the white space around it.
    #[inline]
    pub(super) fn line(&self) -> &[u8] {
        match self.length {
            0 => self.crossing.trim_ascii(),
            length => self.reader.buffer()[..length - 1].trim_ascii(),
        }
    }

    /// Whether the text ends within the current line.
    pub(super) fn lacks_line_end(&self) -> bool {
        self.length == 0 && !self.crossing.ends_with(&[self.line_end])
    }
}

/// The rows of a table, without the empty ones.
pub(super) struct Rows<'a> {
    reader: csv::Reader<io::Take<Box<dyn Read + 'a>>>,
    pub(super) separator: u8,
    line_end: u8,
    record: ByteRecord,
    spare: ByteRecord,
    /// The number of the line in which the current row ends, from 1.
    pub(super) number: u64,
}

impl Rows<'_> {
    /// Moves to the next row. Returns false at the end of the text.
    #[inline]
    pub(super) fn advance(&mut self) -> Result<bool> {
        loop {
            self.reader.get_mut().set_limit(ROW_BYTES_MAX);
            if !self.reader.read_byte_record(&mut self.record)? {
                // The reader has also counted the line end that `Text::rows` adds.
                self.number = self
                    .number
                    .max(self.reader.position().line().saturating_sub(2));
                return Ok(false);
            }

            self.number += 1;
            if self.reader.position().line() != self.number + 1 {
                self.count_further_lines()?;
            }
            if !self.record.as_slice().iter().all(u8::is_ascii_whitespace) {
                break;
            }
        }

        if self.separator == b' ' {
            self.drop_padding();
        }
        Ok(true)
    }

    /// Catches up with the empty lines above the current row, and with the line breaks in its cells. Fails if a cell
    /// has taken in other rows, whose requests would be lost.
    #[cold]
    fn count_further_lines(&mut self) -> Result<()> {
        let line_ends = |bytes: &[u8]| bytes.iter().filter(|&&byte| byte == self.line_end).count();
        let has_rows = |cell: &[u8]| line_ends(cell) > 0 && cell.contains(&self.separator);
        let next = self.reader.position().line();
        let first = next.saturating_sub(line_ends(self.record.as_slice()) as u64 + 1);
        // A row that reaches the end of the text has no line end of its own.
        let first = first.max(self.number);
        ensure!(
            !self.record.iter().any(has_rows),
            "line {first}: a quote is not closed, or a value has both a line break and the separator"
        );
        ensure!(
            self.reader.get_ref().limit() > 0,
            "line {first}: the row is longer than 64 MiB"
        );

        self.number = self.number.max(next - 1);
        Ok(())
    }

    /// Makes a run of spaces count as one separator.
    fn drop_padding(&mut self) {
        let is_filled = |cell: &&[u8]| !cell.trim_ascii().is_empty();
        if !self.record.iter().all(|cell| is_filled(&cell)) {
            self.spare.clear();
            self.spare.extend(self.record.iter().filter(is_filled));
            std::mem::swap(&mut self.record, &mut self.spare);
        }
    }

    /// The number of cells in the current row.
    #[inline]
    pub(super) fn width(&self) -> usize {
        self.record.len()
    }

    /// A cell of the current row, counted from 0. It is empty if the row has no such cell.
    #[inline]
    pub(super) fn cell(&self, column: usize) -> &[u8] {
        unquoted(self.record.get(column).unwrap_or_default().trim_ascii())
    }

    /// Several cells as the one that quotes around them would give. It is put into `buffer`.
    pub(super) fn join<'b>(
        &self,
        columns: RangeInclusive<usize>,
        buffer: &'b mut Vec<u8>,
    ) -> &'b [u8] {
        buffer.clear();
        for column in columns {
            buffer.extend_from_slice(&self.record[column]);
            buffer.push(self.separator);
        }
        buffer.pop();
        buffer.trim_ascii()
    }
}

/// Removes the quotes that CSV leaves: those around a whole line, and those that follow a space, as in `1, "a"`.
#[inline]
pub(super) fn unquoted(text: &[u8]) -> &[u8] {
    match text {
        [b'"', inner @ .., b'"'] => inner,
        plain => plain,
    }
}

/// Names a number of lines that a reader has skipped.
pub(super) fn lines_without_request(count: u64) -> String {
    match count {
        1 => "1 line without a request".to_owned(),
        _ => format!("{count} lines without a request"),
    }
}

/// A file with these lines, and with line ends, an encoding and a compression that `rng` chooses.
#[cfg(test)]
pub(super) fn saved_somehow(lines: &[String], rng: &mut rand::rngs::SmallRng) -> Vec<u8> {
    use rand::RngExt as _;

    let line_end = ["\n", "\r\n", "\r"][rng.random_range(0..3)];
    let text = lines.join(line_end) + if rng.random() { line_end } else { "" };
    let marked = format!("\u{feff}{text}");
    let bytes = match rng.random_range(0..4) {
        0 => text.into_bytes(),
        1 => marked.into_bytes(),
        2 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    };
    if rng.random_ratio(3, 4) {
        return bytes;
    }

    let mut packed = Vec::new();
    let mut encoder = flate2::read::GzEncoder::new(&bytes[..], flate2::Compression::fast());
    encoder
        .read_to_end(&mut packed)
        .expect("memory can be read");
    packed
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row after its line number, and then the number of lines.
    fn rows(text: &str, separator: u8) -> Result<String> {
        let mut rows = Text::decode(text.as_bytes())?.rows(separator);
        let mut shown = String::new();
        while rows.advance()? {
            let cells: Vec<_> = (0..rows.width()).map(|at| rows.cell(at)).collect();
            shown += &format!("{}:{} ", rows.number, str::from_utf8(&cells.join(&b'/'))?);
        }
        Ok(format!("{shown}{}", rows.number))
    }

    #[test]
    fn rows_have_the_numbers_of_their_lines() {
        for (text, separator, expected) in [
            ("a,b\n\n,\nc,\"d,e\"", b',', "1:a/b 4:c/d,e 4"),
            ("\r\na, \"b\"\r\n\r\nc,d\r\n\r\n", b',', "2:a/b 4:c/d 5"),
            ("a,\"b\nc\"\nd,e\n\n\n", b',', "2:a/b\nc 3:d/e 5"),
            ("a;b\rc;d\r", b';', "1:a/b 2:c/d 2"),
            ("  a   b \r\nc d\n", b' ', "1:a/b 2:c/d 2"),
            ("", b',', "0"),
        ] {
            assert_eq!(rows(text, separator).unwrap(), expected, "{text:?}");
        }
    }

    #[test]
    fn quote_never_swallows_other_rows() {
        for text in ["a,1\n\"b,2\nc,3\n", "a,1\n\"b,2\n\"c,3\nd,4\n"] {
            let error = rows(text, b',').unwrap_err().to_string();
            assert!(
                error.starts_with("line 2: a quote is not closed"),
                "{error}"
            );
        }
    }

    #[test]
    fn lines_may_cross_the_end_of_the_buffer() {
        let long = "x".repeat(BUFFER_BYTES);
        let text = format!("a\r\n{long}\n\n{long}y\n b");
        let mut lines = Text::decode(text.as_bytes()).unwrap().lines();
        let mut found = Vec::new();
        while lines.advance().unwrap() {
            found.push((lines.line().len(), lines.lacks_line_end()));
        }
        let lengths = [1, BUFFER_BYTES, 0, BUFFER_BYTES + 1].map(|length| (length, false));
        assert_eq!(found, [&lengths[..], &[(1, true)]].concat());
        assert_eq!(lines.number, 5);
    }

    #[test]
    fn bytes_that_are_not_utf8_stay_as_they_are() {
        for text in [&b"caf\xe9"[..], b"\xef\xbb\xbfcaf\xe9"] {
            let mut lines = Text::decode(text).unwrap().lines();
            assert!(lines.advance().unwrap());
            assert_eq!(lines.line(), b"caf\xe9");
        }
    }
}
