//! The rule about the events of the log: some line must have each of them, or the list of events would name lines that the
//! server never writes.

use super::{Finding, Tree};

/// The file with the table of events.
const TABLE: &str = "engine/seam/src/log_event.rs";

/// Checks that other files use every event of the table.
pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let Some(table) = tree.file(TABLE) else {
        return;
    };
    let rows = table.text.lines().enumerate();
    for (index, constant) in rows.filter_map(|(index, line)| Some((index, event_of(line)?))) {
        let mention = format!("log_event::{constant}");
        let goes_on =
            |rest: &str| rest.starts_with(|next: char| next == '_' || next.is_alphanumeric());
        let is_used = |text: &str| text.split(&mention).skip(1).any(|rest| !goes_on(rest));
        if !tree.rust().any(|file| is_used(&file.text)) {
            let what = format!("no line of the log has the event {constant}");
            findings.push(Finding::new(TABLE, index + 1, "log-event", what));
        }
    }
}

/// The constant in a row of the table: `CONSTANT Level "name" "meaning";`.
fn event_of(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace();
    let constant = words.next()?;
    let _level = words.next()?;
    let name = words.next()?;
    let is_constant = |word: &str| word.bytes().all(|b| b.is_ascii_uppercase() || b == b'_');
    (is_constant(constant) && name.starts_with('"')).then_some(constant)
}

#[cfg(test)]
mod tests {
    use super::super::tests::tree;
    use super::*;

    #[test]
    fn an_event_that_no_line_has_is_found() {
        let table = "    // Events.\n    READY Notice \"ready\" \"x\";\n    READY_SOON Notice \"soon\" \"x\";\n";
        let tree = tree(&[(TABLE, table), ("a.rs", "log(log_event::READY_SOON, line)")]);
        let mut findings = Vec::new();
        check(&tree, &mut findings);
        let lines: Vec<_> = findings.iter().map(|finding| finding.line).collect();
        assert_eq!(lines, [2]);
    }
}
