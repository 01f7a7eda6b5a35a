//! Splits decoded text into lines, or into the rows of a table. Neither allocates memory for each line.

use std::io::{self, BufRead as _, BufReader, Read};
use std::ops::{Range, RangeInclusive};

use anyhow::{Result, ensure};
use csv_core::{ReadRecordResult, ReaderBuilder, Terminator};
use memchr::memchr;

use super::input::{BUFFER_BYTES, HEAD_BYTES, Input, decoded};

/// The longest row of a table. A quote that is never closed would otherwise pull the rest of a file into memory.
const ROW_BYTES_MAX: usize = 64 << 20;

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
        let parser = ReaderBuilder::new()
            .delimiter(separator)
            .terminator(Terminator::Any(self.line_end))
            .build();
        Rows {
            lines: self.lines(),
            separator,
            text: Vec::new(),
            cells: Vec::new(),
            parser,
            ends: Vec::new(),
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
        self.untrimmed().trim_ascii()
    }

    /// The current line, without its line end.
    #[inline]
    fn untrimmed(&self) -> &[u8] {
        match self.length {
            0 => (self.crossing.strip_suffix(&[self.line_end])).unwrap_or(&self.crossing),
            length => &self.reader.buffer()[..length - 1],
        }
    }

    /// Whether the text ends within the current line.
    pub(super) fn lacks_line_end(&self) -> bool {
        self.length == 0 && !self.crossing.ends_with(&[self.line_end])
    }
}

/// The rows of a table, without the empty ones.
pub(super) struct Rows<'a> {
    lines: Lines<'a>,
    pub(super) separator: u8,
    /// The bytes of the current row, and the place of each cell in them.
    text: Vec<u8>,
    cells: Vec<Range<usize>>,
    parser: csv_core::Reader,
    /// Where the parser notes the end of each cell.
    ends: Vec<usize>,
    /// The number of the line in which the current row ends, from 1.
    pub(super) number: u64,
}

impl Rows<'_> {
    /// Moves to the next row. Returns false at the end of the text.
    #[inline]
    pub(super) fn advance(&mut self) -> Result<bool> {
        let mut has_row = false;
        while !has_row && self.lines.advance()? {
            if !self.take_line_without_quotes() {
                self.parse()?;
            }

            let is_filled = |cell: &Range<usize>| !self.text[cell.clone()].trim_ascii().is_empty();
            // A run of spaces counts as one separator.
            if self.separator == b' ' {
                self.cells.retain(is_filled);
            }
            has_row = self.cells.iter().any(is_filled);
        }

        self.number = self.lines.number;
        Ok(has_row)
    }

    /// Makes the current line the row, unless it has a quote. The parser looks at every byte, so that a wide trace
    /// would take half as long again to read, and only quotes need it.
    #[inline]
    fn take_line_without_quotes(&mut self) -> bool {
        let line = self.lines.untrimmed();
        if memchr(b'"', line).is_some() {
            return false;
        }

        // Cells are short, so a search for each one would cost more than comparing all words. The zeros complete the last word.
        self.text.clear();
        self.text.extend_from_slice(line);
        self.text.extend_from_slice(&[0; 7]);
        self.cells.clear();
        let mut start = 0;
        for (index, word) in self.text.as_chunks().0.iter().enumerate() {
            let mut found = matches_in(*word, self.separator);
            while found != 0 {
                let end = index * 8 + found.trailing_zeros() as usize / 8;
                self.cells.push(start..end);
                start = end + 1;
                found &= found - 1;
            }
        }
        self.cells.push(start..line.len());
        true
    }

    /// Parses the row that begins with the current line. Fails if a cell has taken in other rows, whose requests would be lost.
    fn parse(&mut self) -> Result<()> {
        let (first, line_end) = (self.lines.number, self.lines.line_end);
        let (mut len, mut width) = (0, 0);
        let mut feed = |input: &[u8]| {
            self.text.resize(len + input.len() + 1, 0);
            self.ends.resize(width + input.len() + 1, 0);
            let (text, ends) = (&mut self.text[len..], &mut self.ends[width..]);
            let (result, _, written, ended) = self.parser.read_record(input, text, ends);
            (len, width) = (len + written, width + ended);
            ensure!(
                len <= ROW_BYTES_MAX,
                "line {first}: the row is longer than 64 MiB"
            );
            Ok(result == ReadRecordResult::InputEmpty)
        };

        // An empty input tells the parser that the text has ended.
        loop {
            let line = self.lines.untrimmed();
            if !line.is_empty() {
                feed(line)?;
            }
            if !feed(&[line_end])? || (!self.lines.advance()? && !feed(&[])?) {
                break;
            }
        }

        let starts = [0].iter().chain(&self.ends);
        let cells = starts
            .zip(&self.ends[..width])
            .map(|(start, end)| *start..*end);
        self.cells.clear();
        self.cells.extend(cells);

        let has_rows = |cell: &[u8]| cell.contains(&line_end) && cell.contains(&self.separator);
        ensure!(
            !self
                .cells
                .iter()
                .any(|cell| has_rows(&self.text[cell.clone()])),
            "line {first}: a quote is not closed, or a value has both a line break and the separator"
        );
        Ok(())
    }

    /// The number of cells in the current row.
    #[inline]
    pub(super) fn width(&self) -> usize {
        self.cells.len()
    }

    /// A cell of the current row, counted from 0. It is empty if the row has no such cell.
    #[inline]
    pub(super) fn cell(&self, column: usize) -> &[u8] {
        let cell = self.cells.get(column).cloned().unwrap_or_default();
        match &self.text[cell] {
            // White space and quotes come before `#`.
            plain @ ([(b'#'..)] | [(b'#'..), .., (b'#'..)]) => plain,
            other => unquoted(other.trim_ascii()),
        }
    }

    /// Several cells as the one that quotes around them would give. It is put into `buffer`.
    pub(super) fn join<'b>(
        &self,
        columns: RangeInclusive<usize>,
        buffer: &'b mut Vec<u8>,
    ) -> &'b [u8] {
        buffer.clear();
        for column in columns {
            buffer.extend_from_slice(&self.text[self.cells[column].clone()]);
            buffer.push(self.separator);
        }
        buffer.pop();
        buffer.trim_ascii()
    }
}

/// Sets the top bit of each byte that is `wanted` in `word`, and no other bit.
#[inline]
fn matches_in(word: [u8; 8], wanted: u8) -> u64 {
    const LOW_BITS: u64 = u64::from_le_bytes([0x7f; 8]);
    let differences = u64::from_le_bytes(word) ^ u64::from_le_bytes([wanted; 8]);
    !(((differences & LOW_BITS) + LOW_BITS) | differences | LOW_BITS)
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
    fn a_line_without_quotes_has_the_cells_that_the_parser_finds() {
        use rand::{RngExt as _, SeedableRng as _};

        let mut rng = rand::rngs::SmallRng::seed_from_u64(1);
        for _ in 0..200 {
            let mut line = b"x".to_vec();
            line.extend(
                (0..rng.random_range(0..40)).map(|_| b"a-\xac,, \t\r"[rng.random_range(0..8)]),
            );
            let mut rows = Text::decode(&line[..]).unwrap();
            rows.line_end = b'\n';
            let mut rows = rows.rows(b',');
            let cells = |rows: &Rows<'_>| -> Vec<_> {
                (0..rows.width()).map(|at| rows.cell(at).to_vec()).collect()
            };

            assert!(rows.advance().unwrap());
            let taken = cells(&rows);
            rows.parse().unwrap();
            assert_eq!(taken, cells(&rows));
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
