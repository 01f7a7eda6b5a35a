//! Keeps the text of users, such as the names of files and columns, from being run by a terminal, a spreadsheet or a shell.

use std::borrow::Cow;
use std::path::Path;

use anyhow::{Context as _, Result};
use dovetail_seam::persistence::shell_word;

/// The text with a visible escape for each character that would control a terminal. Line breaks and tabs stay.
pub(crate) fn for_terminal(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        let changes_direction = matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if changes_direction || letter.is_control() && !matches!(letter, '\n' | '\t') {
            shown.extend(letter.escape_default());
        } else {
            shown.push(letter);
        }
    }
    shown
}

/// The cell of a CSV file, with an apostrophe before text that a spreadsheet would take for a formula.
pub(crate) fn for_spreadsheet(cell: &str) -> Cow<'_, str> {
    let is_number = cell.parse().is_ok_and(f64::is_finite);
    if cell.trim_start().starts_with(['=', '+', '-', '@']) && !is_number {
        format!("'{cell}").into()
    } else {
        cell.into()
    }
}

/// Splits a command line into its words, as a shell does.
pub(crate) fn words_of(line: &str) -> Result<Vec<String>> {
    let words = shlex::split(line).filter(|words| !words.is_empty());
    words.with_context(|| format!("'{line}' is empty, or has a quote that is not closed"))
}

/// Joins `args` into a command line for a shell.
pub(crate) fn shell_line(args: &[String]) -> String {
    let words = args.iter().map(|arg| {
        // shlex would also quote `cache=1%,10%`, as it must for the first word of a command.
        let rest = arg.replace(['=', ',', '%'], "");
        if shell_word(Path::new(&rest)) == rest && !arg.starts_with('=') {
            return arg.clone();
        }
        shell_word(Path::new(arg))
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn terminal_gets_no_control_codes() {
        assert_eq!(
            for_terminal("\x1b[31ma\r\u{9b}\u{202e}\tcaf\u{e9}\n"),
            "\\u{1b}[31ma\\r\\u{9b}\\u{202e}\tcaf\u{e9}\n"
        );
    }

    #[test]
    fn spreadsheet_gets_numbers_but_no_formulas() {
        for formula in ["=1+1", "@home", "-1+1", "+A1", "\t=1", "-inf"] {
            assert_eq!(for_spreadsheet(formula), format!("'{formula}"));
        }
        for plain in ["-1.5", "+2", "-1e-3", "a=b", ""] {
            assert_eq!(for_spreadsheet(plain), plain);
        }
    }

    #[test]
    fn only_arguments_that_need_quotes_get_them() {
        let args = ["a=b,c%", "it's", "x y", "=ls", ""].map(str::to_owned);
        assert_eq!(shell_line(&args), "a=b,c% \"it's\" 'x y' '=ls' ''");
    }

    #[test]
    fn shell_gets_back_each_argument() {
        let letters = (' '..='~').chain(['\n', '\t', '\u{e9}']);
        let args: Vec<_> = letters
            .flat_map(|letter| [format!("{letter}"), format!("a={letter}b,'{letter}")])
            .collect();
        let script = format!("printf '%s\\0' {}", shell_line(&args));
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert_eq!(printed.split_terminator('\0').collect::<Vec<_>>(), args);
    }
}
