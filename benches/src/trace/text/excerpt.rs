//! Tells apart the title, the header and the requests in the first rows of a text.

use anyhow::{Result, bail, ensure};

use super::production::operation_column;
use super::{KEY_NAMES, SIZE_NAMES, Separator, is_among};
use crate::trace::numbers::decimal;
use crate::trace::rows::{Text, unquoted};

/// How many rows, apart from the comments above them, decide how a file is read.
const SAMPLE_ROWS: usize = 100;
/// The most rows that a title and a header take together.
const HEADING_ROWS_MAX: usize = 10;

#[derive(Clone, Debug)]
pub(super) struct Row {
    /// The number of its line, from 1.
    pub(super) number: u64,
    pub(super) cells: Vec<String>,
}

impl Row {
    /// A cell, counted from 0. It is empty if the row has no such cell.
    pub(super) fn cell(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", String::as_str)
    }

    fn is_comment(&self) -> bool {
        self.cell(0).starts_with('#')
    }

    fn filled_cells(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }

    fn is_empty_from(&self, column: usize) -> bool {
        self.cells.iter().skip(column).all(String::is_empty)
    }

    fn has_number(&self) -> bool {
        self.cells.iter().any(|cell| is_number(cell))
    }

    /// Whether this is the line that PowerShell prints below a header.
    fn is_underline(&self) -> bool {
        let has_only_dashes = |cell: &String| cell.bytes().all(|byte| byte == b'-');
        self.cell(0).len() > 1 && self.cells.iter().all(has_only_dashes)
    }

    /// Whether the cells from this column on are `0`, `1`, `2` and so on, as pandas calls columns without names.
    fn counts_from(&self, column: usize) -> bool {
        let mut numbered = self.cells[column..].iter().zip(0..);
        numbered.all(|(name, number)| *name == number.to_string())
    }

    fn has_known_names(&self) -> bool {
        self.cells.iter().any(|cell| is_known_name(cell)) && !self.has_number()
    }
}

fn is_known_name(cell: &str) -> bool {
    is_among(KEY_NAMES, cell) || is_among(SIZE_NAMES, cell)
}

fn is_number(cell: &str) -> bool {
    decimal(cell.as_bytes()).is_some()
}

/// The first rows of a text, without the empty ones.
pub(super) struct Excerpt {
    /// The lines that begin with `#`, at the very top.
    comments: Vec<Row>,
    rows: Vec<Row>,
    /// The usual number of cells. It is 1 unless most rows have several.
    pub(super) width: usize,
}

/// The beginning of a table.
pub(super) struct Table {
    /// The name of each column. It is empty if there is no header.
    pub(super) names: Vec<String>,
    /// The first requests, at least one.
    pub(super) rows: Vec<Row>,
    pub(super) width: usize,
}

impl Excerpt {
    /// Without a separator, each line is one cell.
    pub(super) fn of(text: &Text<'_>, separator: Option<Separator>) -> Result<Self> {
        let (mut comments, mut rows) = (Vec::new(), Vec::new());
        let mut add_and_go_on = |number, cells: &[&[u8]]| {
            let cells = cells
                .iter()
                .map(|cell| String::from_utf8_lossy(cell).into());
            let row = Row {
                number,
                cells: cells.collect(),
            };
            if row.is_comment() && rows.is_empty() {
                comments.push(row);
            } else if row.filled_cells() > 0 {
                rows.push(row);
            }
            rows.len() < SAMPLE_ROWS
        };

        if let Some(separator) = separator {
            let mut source = text.head().rows(separator.byte);
            while source.advance()? {
                let cells: Vec<_> = (0..source.width()).map(|at| source.cell(at)).collect();
                if !add_and_go_on(source.number, &cells) {
                    break;
                }
            }
        } else {
            let mut source = text.head().lines();
            while source.advance()? && add_and_go_on(source.number, &[unquoted(source.line())]) {}
        }

        let mut excerpt = Self {
            comments,
            rows,
            width: 1,
        };
        if excerpt.most_rows(|row| row.cells.len() > 1) {
            let widths = excerpt.rows.iter().map(|row| row.cells.len());
            let count = |width: &usize| widths.clone().filter(|other| other == width).count();
            let several = widths.clone().filter(|&width| width > 1);
            excerpt.width = several.max_by_key(count).unwrap_or(1);
        }
        Ok(excerpt)
    }

    pub(super) fn most_rows(&self, is_counted: impl Fn(&Row) -> bool) -> bool {
        2 * self.rows.iter().filter(|row| is_counted(row)).count() > self.rows.len()
    }

    /// The rows that are too far down for a title or a header, and that have the usual width.
    fn settled_rows(&self) -> impl Iterator<Item = &Row> {
        let heading = HEADING_ROWS_MAX.min(self.rows.len() / 2);
        let rows = self.rows[heading..].iter();
        rows.filter(|row| row.cells.len() == self.width)
    }

    pub(super) fn settled_cells(&self) -> impl Iterator<Item = &str> {
        self.settled_rows()
            .flat_map(|row| &row.cells)
            .map(String::as_str)
    }

    /// Whether most rows are requests in Twitter's format.
    pub(super) fn has_operations(&self) -> bool {
        self.most_rows(|row| operation_column(row).is_some())
    }

    /// Whether the rows are in Twitter's format, or have a header that names the keys or the sizes.
    pub(super) fn is_known(&self) -> bool {
        let header = self.known_header().and_then(|at| self.names_in(at));
        let comment = self.commented_header();
        self.has_operations()
            || header.is_some()
            || comment.is_some_and(|row| row.has_known_names())
    }

    pub(super) fn begins_with_name_of_keys(&self) -> bool {
        let first = self.rows.first();
        first.is_some_and(|row| is_among(KEY_NAMES, row.cell(0)))
    }

    pub(super) fn fits_all_rows(&self) -> bool {
        let requests = &self.rows[self.heading_rows()..];
        requests.iter().all(|row| row.cells.len() == self.width)
    }

    pub(super) fn has_header(&self) -> bool {
        let header = self.header_above(self.heading_rows());
        header.and_then(|at| self.names_in(at)).is_some()
    }

    /// Whether a row has a single text, in a table whose rows have more.
    fn is_title(&self, row: &Row) -> bool {
        row.is_comment()
            || row.filled_cells() == 1
                && !row.has_number()
                && self.settled_rows().any(|other| other.filled_cells() > 1)
    }

    /// The number of rows at the top that cannot be requests, because they have no number where the requests have one.
    fn heading_rows(&self) -> usize {
        let has_numbers = |&column: &usize| {
            let mut rows = self.settled_rows().peekable();
            rows.peek().is_some() && rows.all(|row| is_number(row.cell(column)))
        };
        let numeric: Vec<_> = (0..self.width).filter(has_numbers).collect();
        let is_heading = |row: &&Row| match numeric[..] {
            [] => self.width > 1 && self.is_title(row),
            _ => !numeric.iter().any(|&column| is_number(row.cell(column))),
        };
        let rows = self.rows.iter().take(HEADING_ROWS_MAX);
        rows.take_while(is_heading).count()
    }

    /// The index of the first row that names the keys or the sizes, and has room for all columns.
    fn known_header(&self) -> Option<usize> {
        let mut indices = 0..self.rows.len().min(HEADING_ROWS_MAX);
        indices.find(|&at| self.rows[at].has_known_names() && self.names_in(at).is_some())
    }

    /// The index of the last of the `heading` rows, unless that is a title.
    fn header_above(&self, heading: usize) -> Option<usize> {
        let at = heading.checked_sub(1)?;
        let row = &self.rows[at];
        (!row.has_number() && (self.width == 1 || !self.is_title(row))).then_some(at)
    }

    /// The index of a row that could be a request, and is followed by more of the `heading` rows. Those are no title and
    /// header then, but may be requests that lack a number.
    fn doubtful_heading(&self, heading: usize) -> Option<usize> {
        let has_header = self.header_above(heading).is_some();
        self.rows[..heading.saturating_sub(1)]
            .iter()
            .position(|row| {
                let is_title = row.is_comment() || has_header && self.is_title(row);
                row.cells.len() == self.width && !is_title
            })
    }

    /// Whether a row is the header that pandas or R writes for columns without names: `0,1,2`, `,0,1,2` with row
    /// numbers, or `0`, `x` or `V1` above keys of another form.
    fn is_default_header(&self, at: usize) -> bool {
        let [row, next, ..] = &self.rows[at..] else {
            return false;
        };
        let mut below = self.rows[at + 1..].iter();
        match (row.cell(0), row.cells.len()) {
            ("0", 1) => !below.any(Row::has_number),
            (name @ ("x" | "V1"), 1) => below.all(|other| other.cell(0).len() > name.len()),
            ("", _) => row.counts_from(1),
            _ => row.counts_from(0) && !next.cells.iter().all(|cell| is_number(cell)),
        }
    }

    /// libCacheSim writes the header as a comment.
    fn commented_header(&self) -> Option<Row> {
        let mut row = self.comments.last()?.clone();
        row.cells[0] = row.cells[0].trim_start_matches(['#', ' ']).to_owned();
        if row.cells.len() > self.width && row.cells[0].is_empty() {
            row.cells.remove(0);
        }
        let is_header = row.cells.len() == self.width && (self.width > 1 || row.has_known_names());
        is_header.then_some(row)
    }

    /// The name of each column, if the row with this index is the header. `None` if it does not fit the rows below.
    fn names_in(&self, at: usize) -> Option<Vec<String>> {
        let (header, below) = (&self.rows[at], &self.rows[at + 1..]);
        let mut names = header.cells.clone();

        // R's `write.table` numbers the rows, and gives that column no name.
        let is_numbered = |(row, number): (&Row, u32)| {
            row.cell(0) == number.to_string() && !row.is_empty_from(names.len())
        };
        if names.len() + 1 == self.width && below.iter().zip(1..).all(is_numbered) {
            names.insert(0, String::new());
        }

        let names_all = names.len() >= self.width
            || self
                .settled_rows()
                .all(|row| row.is_empty_from(names.len()));
        names.resize(self.width, String::new());
        (names_all && header.is_empty_from(self.width)).then_some(names)
    }

    /// The index of the header, if any, and of the first request. `is_promised` if the user has said that there is a header.
    fn header_and_start(&self, is_promised: bool) -> Result<(Option<usize>, usize)> {
        let heading = self.heading_rows();
        let header = match self.known_header() {
            Some(at) if at <= heading => at,
            Some(at) if !is_promised => bail!(
                "line {} looks like a header, but the lines above it look like requests: remove them if they are a title, \
                 or pass header=yes or header=no for the first line",
                self.rows[at].number
            ),
            _ if let Some(at) = self.doubtful_heading(heading) => {
                ensure!(
                    is_promised,
                    "lines {} to {} may be a title, a header or requests: remove any title, and pass header=yes or \
                     header=no",
                    self.rows[at].number,
                    self.rows[heading - 1].number
                );
                at
            }
            _ if self.is_default_header(heading) => heading,
            _ => match self.header_above(heading) {
                Some(at) => at,
                None if self.commented_header().is_some() => return Ok((None, heading)),
                None if is_promised => heading,
                None => {
                    self.ensure_request(heading)?;
                    return Ok((None, heading));
                }
            },
        };
        let is_underlined = self.rows.get(header + 1).is_some_and(Row::is_underline);
        Ok((Some(header), header + 1 + usize::from(is_underlined)))
    }

    /// Fails if nothing shows that the row with this index is a request.
    fn ensure_request(&self, at: usize) -> Result<()> {
        let [row, others @ ..] = &self.rows[at..] else {
            return Ok(());
        };
        let has_words = |row: &Row| row.cell(0).contains(' ');
        let mut parts = row.cell(0).split([',', ';', '\t', '|']);
        let (is_doubtful, other_remedy) = match self.width {
            // Most rows lack a column that the header names.
            1 if parts.clone().count() > 1 && parts.all(is_known_name) => (true, ""),
            1 => (
                has_words(row) && !others.is_empty() && !others.iter().any(has_words),
                "",
            ),
            _ => (
                !row.has_number() || row.cells.len() > 2 && row.counts_from(0),
                ", or format=txt if each line is one key",
            ),
        };
        ensure!(
            !is_doubtful,
            "line {} may be a title, a header or a request: pass header=yes or header=no{other_remedy}",
            row.number
        );
        Ok(())
    }

    /// Leaves out what stands above the requests. `has_header` is what the user has said.
    pub(super) fn into_table(mut self, has_header: Option<bool>) -> Result<Table> {
        let mut names = Vec::new();
        if has_header == Some(false) {
            self.rows.splice(..0, self.comments);
        } else {
            let (header, start) = self.header_and_start(has_header.is_some())?;
            ensure!(start < self.rows.len(), "has no requests");
            if let Some(at) = header {
                let Some(found) = self.names_in(at) else {
                    bail!(
                        "line {} names {} columns, but the lines below it have {}: remove it if it is a title, or put \
                         quotes around the values that contain the separator",
                        self.rows[at].number,
                        self.rows[at].cells.len(),
                        self.width
                    );
                };
                names = found;
            } else if let Some(comment) = self.commented_header() {
                names = comment.cells;
            }
            self.rows.drain(..start);
        }

        ensure!(!self.rows.is_empty(), "has no requests");
        Ok(Table {
            names,
            rows: self.rows,
            width: self.width,
        })
    }
}

impl Table {
    /// The number of the line with the first request.
    pub(super) fn first_line(&self) -> u64 {
        self.rows[0].number
    }
}
