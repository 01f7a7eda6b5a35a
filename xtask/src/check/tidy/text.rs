//! Rules about the text of a file: length, first line, ASCII, unfinished work, ignored tests, unsafe code, paths of
//! one machine.

use super::{CODE, Finding, SourceFile, has_extension};

/// The highest number of lines in a source file.
const LINES_MAX: usize = 1000;

/// Words that mark unfinished work. Each is written in two parts, so that this file does not break
/// its own rule.
const LEFTOVERS: &[&str] = &[
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("XX", "X"),
];

/// Folders that exist only on the machine of one person, or on a build machine.
const PLACES: &[&str] = &[
    concat!("/ho", "me/"),
    concat!("/ro", "ot/"),
    concat!("/Us", "ers/"),
    concat!("/wo", "rk/"),
    concat!("/t", "mp/"),
    concat!("C:", "\\Users\\"),
];

/// The places that may lift the lint against unsafe code. Each `lib.rs` does it for its folder `sys`.
const UNSAFE: &[&str] = &[
    "engine/memory/",
    "engine/lua/src/lib.rs",
    "backends/src/lib.rs",
    "benches/plugins/src/ring.rs",
];

/// Adds a finding for each rule that the file, or one of its lines, breaks.
pub(super) fn check(file: &SourceFile, findings: &mut Vec<Finding>) {
    let mut report =
        |line, rule, what: String| findings.push(Finding::new(&file.path, line, rule, what));
    let is_rust = file.is_rust();
    let is_code = has_extension(&file.path, CODE);
    let may_be_unsafe = UNSAFE.iter().any(|place| file.path.starts_with(place));
    let lines: Vec<&str> = file.text.lines().collect();

    if is_rust && lines.len() > LINES_MAX {
        let what = format!(
            "{} lines, at most {LINES_MAX} are allowed: split it",
            lines.len()
        );
        report(0, "length", what);
    }

    // Attributes come after the module comment, so they need no exception.
    let sentence = lines.first().and_then(|line| line.strip_prefix("//! "));
    if is_rust && sentence.is_none_or(|sentence| sentence.trim().is_empty()) {
        let what = "the first line is not `//! One sentence.`";
        report(1, "first-line", what.to_owned());
    }

    for (number, line) in (1..).zip(lines) {
        if is_rust && ignores_test(line) {
            let what = "an ignored test says what it needs: `#[ignore = \"needs ...\"]`";
            report(number, "ignored-test", what.to_owned());
        }
        if is_rust && !may_be_unsafe && lifts_unsafe_lint(line) {
            let what = "unsafe code belongs in engine/memory, engine/lua/src/sys, backends/src/sys or the example of a ring";
            report(number, "unsafe", what.to_owned());
        }
        if is_code
            && let Some(code) = line
                .chars()
                .find(|letter| !letter.is_ascii())
                .map(u32::from)
        {
            report(number, "ascii", format!("U+{code:04X} in a source"));
        }
        let mut words = line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        if is_code && let Some(word) = words.find(|word| LEFTOVERS.contains(word)) {
            report(number, "leftover", format!("{word}: unfinished"));
        }
        for place in PLACES.iter().filter(|place| has_absolute_path(line, place)) {
            let what = format!("`{place}` is a path of one machine");
            report(number, "machine-path", what);
        }
    }
}

/// A test may be ignored only if it says what it needs. `cargo x test` provides that, and runs it.
fn ignores_test(line: &str) -> bool {
    let line = line.trim_start();
    line.starts_with("#[ignore") && !line.starts_with("#[ignore = \"needs ")
}

/// The compiler refuses unsafe code unless an attribute lifts its lint. This finds such attributes.
fn lifts_unsafe_lint(line: &str) -> bool {
    let lint = concat!("unsafe", "_code");
    line.contains(lint) && !line.contains("forbid(") && !line.contains("deny(")
}

/// Whether `place` occurs in `line` at the start of a path, and not in the middle of a longer one.
fn has_absolute_path(line: &str, place: &str) -> bool {
    let is_in_path = |c: char| c.is_ascii_alphanumeric() || "_-.$~}/".contains(c);
    let mut starts = line.match_indices(place);
    starts.any(|(at, _)| !line[..at].ends_with(is_in_path))
}

#[cfg(test)]
mod tests {
    use super::super::tests::tree;

    fn findings(path: &str, text: &str) -> Vec<(usize, &'static str)> {
        let mut findings = Vec::new();
        super::check(&tree(&[(path, text)]).files[0], &mut findings);
        findings
            .iter()
            .map(|finding| (finding.line, finding.rule))
            .collect()
    }

    #[test]
    fn only_some_files_may_allow_unsafe_blocks() {
        let text = concat!("//! A.\n#[expect(unsafe", "_code)]\n");
        assert_eq!(findings("a.rs", text), [(2, "unsafe")]);
        assert_eq!(findings("backends/src/lib.rs", text), []);
        assert_eq!(findings("benches/plugins/src/ring.rs", text), []);
        assert_eq!(findings("benches/plugins/src/a.rs", text), [(2, "unsafe")]);
    }

    #[test]
    fn a_file_over_the_ceiling_is_found() {
        let text = format!("//! A.\n{}", "\n".repeat(1000));
        assert_eq!(findings("a.rs", &text), [(0, "length")]);
        assert_eq!(findings("a.rs", &text[..text.len() - 1]), []);
    }

    #[test]
    fn a_file_without_a_module_comment_is_found() {
        assert_eq!(findings("a.rs", "use a::b;\n"), [(1, "first-line")]);
        assert_eq!(findings("a.rs", "//! \nuse a::b;\n"), [(1, "first-line")]);
        assert_eq!(findings("a.rs", ""), [(1, "first-line")]);
    }

    #[test]
    fn an_attribute_before_the_module_comment_is_found() {
        assert_eq!(
            findings("a.rs", "#![forbid(unsafe_code)]\n//! A.\n"),
            [(1, "first-line")]
        );
        assert_eq!(findings("a.rs", "//! A.\n#![forbid(unsafe_code)]\n"), []);
    }

    #[test]
    fn a_character_outside_ascii_is_found_in_code_and_not_in_prose() {
        assert_eq!(findings("a.rs", "//! A.\n// \u{2192}\n"), [(2, "ascii")]);
        assert_eq!(findings("a.md", "\u{2192}\n"), []);
    }

    #[test]
    fn unfinished_work_is_found_as_a_word() {
        for word in super::LEFTOVERS {
            assert_eq!(
                findings("a.rs", &format!("//! A.\n// {word}: x\n")),
                [(2, "leftover")]
            );
            assert_eq!(findings("a.rs", &format!("//! A.\n// {word}ED_x\n")), []);
        }
    }

    #[test]
    fn an_ignored_test_is_found_unless_it_says_what_it_needs() {
        let found = |line: &str| findings("a.rs", &format!("//! A.\n{line}\n"));
        assert_eq!(found("    #[ignore]"), [(2, "ignored-test")]);
        assert_eq!(found("#[ignore = \"slow\"]"), [(2, "ignored-test")]);
        assert_eq!(found("// #[ignore]"), []);
        let elsewhere = "#[ignore = \"needs Redis 7.0\"]";
        assert_eq!(found(elsewhere), []);
    }

    #[test]
    fn a_path_of_a_machine_is_found_in_every_text() {
        for place in super::PLACES {
            assert_eq!(
                findings("a.md", &format!("see {place}ann/x")),
                [(1, "machine-path")]
            );
            assert_eq!(findings("a.md", &format!("see docs{place}x")), []);
        }
    }
}
