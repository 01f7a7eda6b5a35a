//! Prints text for a person. The names of files may have control characters, which a terminal would obey.

use dovetail_config::text::on_one_line;
use std::io::{self, Write};

/// Writes text with escapes for its control characters. Line breaks and tabs stay.
pub(crate) struct Escaped<W>(pub(crate) W);

impl<W: Write> Write for Escaped<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        let lines: Vec<_> = text.split('\n').map(on_one_line).collect();
        self.0.write_all(lines.join("\n").as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Prints to standard output. Errors are ignored: a closed pipe (`| head`) must not change the exit code.
pub(crate) fn print(text: &str) {
    Escaped(io::stdout()).write_all(text.as_bytes()).ok();
}

/// Prints a line to standard error. If that is closed, there is no other place to report to.
pub(crate) fn warn(line: &str) {
    writeln!(Escaped(io::stderr()), "{line}").ok();
}
