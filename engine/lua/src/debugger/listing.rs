//! The source of a script that is debugged, with its breakpoints.

use dovetail_base::number::parse_i64;

/// How many breakpoints there may be.
const BREAKPOINTS_MAX: usize = 64;

/// The lines of a script. They are counted from 1.
#[derive(Debug)]
pub(super) struct Listing {
    lines: Vec<Vec<u8>>,
    breakpoints: Vec<usize>,
    /// The line at which the script has stopped.
    pub(super) current: usize,
}

impl Listing {
    pub(super) fn new(source: &[u8]) -> Self {
        let end = source.iter().rposition(|byte| !b"\r\n".contains(byte));
        let split = |last| source[..=last].split(|byte| *byte == b'\n').map(Vec::from);
        let lines = end.into_iter().flat_map(split).collect();
        Self {
            lines,
            breakpoints: Vec::new(),
            current: 0,
        }
    }

    /// Whether the script must stop at this line.
    pub(super) fn has_breakpoint(&self, line: usize) -> bool {
        self.breakpoints.contains(&line)
    }

    /// A line with its number and marks: `->` for the current one, `#` for a breakpoint.
    pub(super) fn line(&self, number: usize) -> Vec<u8> {
        let arrow = if number == self.current { "->" } else { "  " };
        let mark = [' ', '#'][usize::from(self.has_breakpoint(number))];
        let text = number.checked_sub(1).and_then(|at| self.lines.get(at));
        let text = text.map_or(&b"<out of range source code line>"[..], Vec::as_slice);
        [format!("{arrow}{mark}{number:<3} ").as_bytes(), text].concat()
    }

    /// The lines that are at most `distance` away from line `center`.
    pub(super) fn around(&self, center: i64, distance: i64) -> Vec<Vec<u8>> {
        let first = center.saturating_sub(distance).max(1);
        let last = center.saturating_add(distance);
        let last = usize::try_from(last).unwrap_or(0).min(self.lines.len());
        let first = usize::try_from(first).unwrap_or(usize::MAX);
        (first..=last).map(|number| self.line(number)).collect()
    }

    /// The debugger command `list`: the lines around line `center`, or around the current line if `center` is not
    /// positive.
    pub(super) fn list(&self, center: i64, distance: i64) -> Vec<Vec<u8>> {
        let current = i64::try_from(self.current).unwrap_or(i64::MAX);
        self.around(if center > 0 { center } else { current }, distance)
    }

    /// The debugger command `break` without arguments: lists the breakpoints.
    pub(super) fn breakpoints(&self) -> Vec<Vec<u8>> {
        if self.breakpoints.is_empty() {
            return vec![b"No breakpoints set. Use 'b <line>' to add one.".to_vec()];
        }
        let mut lines = vec![format!("{} breakpoints set:", self.breakpoints.len()).into_bytes()];
        lines.extend(self.breakpoints.iter().map(|line| self.line(*line)));
        lines
    }

    /// The command `break` with one argument: `n` sets a breakpoint at line n, `-n` removes it, and 0 removes all
    /// breakpoints.
    pub(super) fn change_breakpoints(&mut self, argument: &[u8]) -> Vec<Vec<u8>> {
        let one = |text: &str| vec![text.as_bytes().to_vec()];
        let Some(number) = parse_i64(argument) else {
            return vec![[b"Invalid argument:'", argument, b"'"].concat()];
        };
        let line = usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX);

        if number == 0 {
            self.breakpoints.clear();
            return one("All breakpoints removed.");
        }

        if number < 0 {
            let before = self.breakpoints.len();
            self.breakpoints.retain(|breakpoint| *breakpoint != line);
            return if self.breakpoints.len() < before {
                one("Breakpoint removed.")
            } else {
                one("No breakpoint in the specified line.")
            };
        }

        if self.breakpoints.len() == BREAKPOINTS_MAX {
            return one("Too many breakpoints set.");
        }
        if line > self.lines.len() || self.has_breakpoint(line) {
            return one("Wrong line number.");
        }
        self.breakpoints.push(line);
        // Show the new breakpoint with one line of context on each side.
        self.around(number, 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(lines: &[Vec<u8>]) -> String {
        String::from_utf8(lines.join(&b'\n')).unwrap()
    }

    #[test]
    fn lines_have_numbers_and_marks() {
        let mut listing = Listing::new(b"\nlocal a = 1\nlocal b\nreturn a\r\n\n");
        listing.current = 2;
        assert_eq!(
            text(&listing.change_breakpoints(b"3")),
            "-> 2   local a = 1\n  #3   local b\n   4   return a"
        );
        assert_eq!(
            text(&listing.list(0, 1000)),
            "   1   \n-> 2   local a = 1\n  #3   local b\n   4   return a"
        );
        assert_eq!(text(&listing.list(4, 0)), "   4   return a");
        assert_eq!(text(&listing.list(4, -1)), "");
        assert_eq!(
            text(&listing.list(i64::MAX, i64::MAX)),
            text(&listing.list(0, 9))
        );
        let missing = text(&[listing.line(5)]);
        assert_eq!(missing, "   5   <out of range source code line>");
        assert_eq!(Listing::new(b"\r\n").lines.len(), 0);
    }

    #[test]
    fn breakpoints_are_on_lines_of_the_script() {
        let mut listing = Listing::new(&b"x\n".repeat(70));
        for (argument, reply) in [
            ("71", "Wrong line number."),
            ("x", "Invalid argument:'x'"),
            ("-1", "No breakpoint in the specified line."),
            ("1", "  #1   x\n   2   x"),
            ("1", "Wrong line number."),
            ("-1", "Breakpoint removed."),
        ] {
            let lines = listing.change_breakpoints(argument.as_bytes());
            assert_eq!(text(&lines), reply, "{argument}");
        }
        assert!(text(&listing.breakpoints()).starts_with("No breakpoints set."));
        for line in 1..=64 {
            listing.change_breakpoints(line.to_string().as_bytes());
        }
        assert_eq!(
            text(&listing.change_breakpoints(b"65")),
            "Too many breakpoints set."
        );
        assert!(text(&listing.breakpoints()).starts_with("64 breakpoints set:\n  #1   x\n"));
        assert_eq!(
            text(&listing.change_breakpoints(b"0")),
            "All breakpoints removed."
        );
        assert!(!listing.has_breakpoint(1));
    }
}
