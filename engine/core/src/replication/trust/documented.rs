//! Compares a decision with its table in the documentation, for tests.

use std::fmt::Debug;

const DOCUMENT: &str = include_str!("../../../../../docs/decisions/0022-keeping-the-last-copy.md");

/// The name of an enum's variant, without named fields.
fn name(value: impl Debug) -> String {
    let text = format!("{value:?}");
    text.split(' ').next().unwrap().to_owned()
}

/// The cells of a line of a table, without the second one, which explains the row.
fn cells(line: &str) -> Vec<String> {
    let cells = line.trim_matches('|').split('|');
    let mut cells: Vec<_> = cells.map(|cell| cell.trim().replace('`', "")).collect();
    cells.remove(1);
    cells
}

/// Asserts that the table whose first cell is `title` has exactly these rows and columns, and the results of `decide`.
pub(super) fn assert_table<Row: Copy + Debug, Column: Copy + Debug, Answer: Debug>(
    title: &str,
    rows: &[Row],
    columns: &[Column],
    decide: impl Fn(Row, Column) -> Answer,
) {
    let mut head = vec![title.to_owned()];
    head.extend(columns.iter().map(name));
    let mut decided = vec![head];
    for &row in rows {
        let mut line = vec![name(row)];
        line.extend(columns.iter().map(|&column| name(decide(row, column))));
        decided.push(line);
    }

    let start = format!("| {title} |");
    let documented: Vec<_> = DOCUMENT
        .lines()
        .skip_while(|line| !line.starts_with(&start))
        .take_while(|line| line.starts_with('|'))
        .filter(|line| !line.starts_with("| ---"))
        .map(cells)
        .collect();
    assert_eq!(decided, documented);
}
