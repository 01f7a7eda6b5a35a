//! Output: tables on the terminal, the HTML page, and files for papers and for the documentation.

pub(crate) mod advice;
pub(crate) mod axis;
pub(crate) mod bars;
pub(crate) mod blocks;
pub(crate) mod boxes;
pub(crate) mod canvas;
mod changes;
pub(crate) mod chart;
pub(crate) mod comparison;
pub(crate) mod curves;
pub(crate) mod export;
pub(crate) mod lessons;
mod long_table;
pub(crate) mod look;
mod marker;
mod over_time;
pub(crate) mod overview;
mod page;
mod panels;
mod pdf;
mod percentiles;
pub(crate) mod screen;
pub(crate) mod style;
pub(crate) mod summary;
pub(crate) mod timeline;
mod title;
pub(crate) mod traces;

use std::fs;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use dovetail_backends::sys::file::is_device_or_pipe;

use crate::escape::for_terminal;
use crate::parameters::owned;
use crate::trace::decoded;

/// The placeholder for the value of an invalid row.
pub(crate) const INVALID: &str = "INVALID";

/// Prints a line or a paragraph to standard output.
pub(crate) fn print_text(text: &str) {
    // Ignore a closed pipe (`| head`): the JSON record must still be written.
    writeln!(std::io::stdout().lock(), "{}", for_terminal(text)).ok();
}

/// Prints a line that is no result to standard error.
pub(crate) fn print_aside(text: &str) {
    // A closed pipe must not end the run, and the exit code still reports a failure.
    writeln!(std::io::stderr(), "{}", for_terminal(text)).ok();
}

/// Reads a text file in UTF-8 or UTF-16. An error names the file.
pub(crate) fn read_text(path: &Path) -> Result<String> {
    let text = fs::File::open(path).and_then(|file| std::io::read_to_string(decoded(file)));
    text.with_context(|| format!("reading {}", path.display()))
}

/// Reads a JSON file. An error names the file.
pub(crate) fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T> {
    serde_json::from_str(&read_text(path)?).with_context(|| format!("in {}", path.display()))
}

/// Writes a text file. A regular file appears only when it is complete.
pub(crate) fn write_text(path: &Path, text: &str) -> Result<()> {
    write_bytes(path, text.as_bytes())
}

fn write_bytes(path: &Path, bytes: &[u8]) -> Result<()> {
    // A rename would replace the device, the pipe or the link itself.
    if is_device_or_pipe(path) || path.is_symlink() {
        return fs::write(path, bytes).with_context(|| format!("writing {}", path.display()));
    }

    // The jobs of a sweep may run in one folder, and then all write the default page.
    let unfinished = if path.extension().is_some_and(|ending| ending == "html") {
        path.with_extension(format!("{}.unfinished", std::process::id()))
    } else {
        path.with_extension("unfinished")
    };
    fs::write(&unfinished, bytes).with_context(|| format!("writing {}", unfinished.display()))?;
    fs::rename(&unfinished, path).with_context(|| format!("writing {}", path.display()))
}

/// The text with a capital letter at the beginning.
pub(crate) fn capital(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

/// Formats a number with three significant digits.
pub(crate) fn number(value: f64) -> String {
    let decimals = match value.abs() {
        0.0 => 0,
        size if size >= 99.95 => 0,
        size if size >= 9.995 => 1,
        size if size >= 0.9995 => 2,
        _ => 3,
    };
    format!("{value:.decimals$}")
}

/// Inserts commas into a number without decimals.
pub(crate) fn thousands(number: &str) -> String {
    match number.len().checked_sub(3) {
        Some(at @ 1..) if !number.contains(['.', '-']) => {
            let (rest, last) = number.split_at(at);
            format!("{},{last}", thousands(rest))
        }
        _ => number.to_owned(),
    }
}

pub(crate) fn optional(value: Option<f64>) -> String {
    value.map_or("-".to_owned(), |value| format!("{value:.2}"))
}

/// A table of text. The first column, and a last column with text, are left-aligned; the others are
/// right-aligned.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(header: &[&str]) -> Self {
        let rows = vec![owned(header)];
        Self { rows }
    }

    pub(crate) fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// A copy for a page or a paper, which has the published names of the policies, as the figures do.
    pub(crate) fn with_policy_names(&self) -> Self {
        let header = &self.rows[0];
        let has_systems = |column: usize| {
            let heading = header.get(column).map_or("", String::as_str);
            ["best", "policy", "system"].contains(&heading)
        };

        let mut rows = self.rows.clone();
        let mut cells = Vec::new();
        for (index, row) in rows.iter_mut().enumerate() {
            let all = row.iter_mut().enumerate();
            let naming = all.filter(|&(column, _)| index == 0 || has_systems(column));
            cells.extend(naming.map(|(_, cell)| cell));
        }
        let names =
            look::with_policy_names(&Vec::from_iter(cells.iter().map(|cell| cell.as_str())));
        for (cell, name) in cells.into_iter().zip(names) {
            *cell = name;
        }
        Self { rows }
    }

    pub(crate) fn markdown(&self) -> String {
        let mut rows = self.rows.clone();
        rows.insert(1, vec!["---".to_owned(); rows[0].len()]);
        let line = |row: &Vec<String>| format!("| {} |\n", row.join(" | "));
        rows.iter().map(line).collect()
    }

    /// The table as text for a screen, where all columns but the first have figures.
    pub(crate) fn print_figures(&self) -> String {
        let widths = self.widths();
        let line = |row: &Vec<String>| {
            let mut cells = row.iter().zip(&widths);
            let name = cells.next().map(|(cell, &width)| format!("{cell:<width$}"));
            let figures = cells.map(|(cell, &width)| format!("   {cell:>width$}"));
            String::from_iter(name.into_iter().chain(figures))
                .trim_end()
                .to_owned()
        };
        Vec::from_iter(self.rows.iter().map(line)).join("\n")
    }

    fn widths(&self) -> Vec<usize> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            let lengths = cells.map(|cell| cell.chars().count());
            lengths.max().unwrap_or(0)
        };
        (0..columns).map(width).collect()
    }

    /// The table as aligned text. The first column, and a last one with prose, are aligned left.
    fn print(&self) -> String {
        let widths = self.widths();
        let mut text = String::new();
        for row in &self.rows {
            let mut line = String::new();
            for (column, (cell, &width)) in row.iter().zip(&widths).enumerate() {
                let is_figure = cell.ends_with(" us") || !cell.contains(char::is_alphabetic);
                let is_prose = cell.contains(' ') && !is_figure;
                let is_left_aligned = column == 0 || is_prose && column + 1 == row.len();
                line += &if is_left_aligned {
                    format!("{cell:<width$}  ")
                } else {
                    format!("{cell:>width$}  ")
                };
            }
            text += &format!("\n{}", line.trim_end());
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipe_and_symbolic_link_are_written_to_and_stay() {
        let folder = dovetail_testkit::process::TempDir::new().unwrap();
        let [pipe, link, target] = ["pipe", "link", "target"].map(|name| folder.path().join(name));
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());
        std::os::unix::fs::symlink(&target, &link).unwrap();

        // Opening a pipe for both directions does not wait for another process.
        let mut reader = fs::File::options()
            .read(true)
            .write(true)
            .open(&pipe)
            .unwrap();
        write_text(&pipe, "page").unwrap();
        write_text(&link, "page").unwrap();

        assert!(is_device_or_pipe(&pipe) && link.is_symlink());
        let mut text = [0; 4];
        std::io::Read::read_exact(&mut reader, &mut text).unwrap();
        assert_eq!(&text, b"page");
        assert_eq!(fs::read(&target).unwrap(), b"page");
    }

    #[test]
    fn json_may_have_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [&b"\xef\xbb\xbf[7]"[..], b"\xff\xfe[\x007\0]\0"] {
            fs::write(&file, bytes).unwrap();
            assert_eq!(read_json::<[u8; 1]>(file.path()).unwrap(), [7]);
        }
    }

    #[test]
    fn thousands_are_separated() {
        let numbers = ["130", "0.917", "37057", "1234567"].map(thousands);
        assert_eq!(numbers, ["130", "0.917", "37,057", "1,234,567"]);
    }

    #[test]
    fn numbers_have_three_significant_digits() {
        let shown = [0.1234, 1.234, 12.34, 123.4, 1234.0].map(number);
        assert_eq!(shown, ["0.123", "1.23", "12.3", "123", "1234"]);
    }

    #[test]
    fn columns_are_aligned() {
        let mut table = Table::new(&["", "a", "long"]);
        table.row(vec!["name".into(), "1".into(), "2".into()]);
        assert_eq!(table.print(), "\n      a  long\nname  1     2");
    }
}
