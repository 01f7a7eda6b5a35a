//! Reads the results of tests from the output of a client's suite, and compares them with the expected failures.
//!
//! Shape: the output consists of groups. Each begins with a line `group: NAME` and ends with `exit status: N`.
//! In between is the text of the client's own test framework. The full name of a test is `GROUP/TEST`.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, Result, bail};
use regex_lite::Regex;

/// How a test framework reports a result: a regular expression with the capture `name`, and with `passed` or
/// `skipped` unless the test has failed.
pub(super) struct ResultFormat(&'static str);

/// In this format and the next, a test's own output comes between its name and its result.
pub(super) const PHPREDIS: ResultFormat = ResultFormat(
    r"(?ms)^(?<name>test\w+) .*?\[(?:(?<passed>PASSED)|(?<skipped>SKIPPED)|FAILED)\]$",
);
pub(super) const MINITEST: ResultFormat =
    ResultFormat(r"(?ms)^(?<name>\w+#test\S+) = .*?\d s = (?:(?<passed>\.)|(?<skipped>S)|F|E)$");
pub(super) const TAP: ResultFormat =
    ResultFormat(r"(?m)^(?:(?<passed>ok)|not ok) (?<name>\d+)(?<skipped> # skip)?");
pub(super) const GO: ResultFormat =
    ResultFormat(r"(?m)^ *--- (?:(?<passed>PASS)|(?<skipped>SKIP)|FAIL): (?<name>\S+)");
/// What our own scripts print, such as `junit.py`.
pub(super) const PLAIN: ResultFormat =
    ResultFormat(r"(?m)^result: (?:(?<passed>passed)|(?<skipped>skipped)|failed) (?<name>\S+)$");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Passed,
    Failed,
    Skipped,
}

/// How often a listed test fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Frequency {
    Always,
    /// The test has a race of its own.
    Sometimes,
}

/// The tests that are expected to fail, by their full names.
pub(super) type ExpectedFailures<'a> = BTreeMap<&'a str, Frequency>;

/// Reads a list whose lines are `always TEST REASON` or `sometimes TEST REASON`. A comment begins with `#`.
pub(super) fn expected_failures(list: &str) -> Result<ExpectedFailures<'_>> {
    let mut expected = BTreeMap::new();
    let is_entry = |line: &&str| !line.is_empty() && !line.starts_with('#');
    for line in list.lines().filter(is_entry) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["always", test, _, ..] => expected.insert(test, Frequency::Always),
            ["sometimes", test, _, ..] => expected.insert(test, Frequency::Sometimes),
            _ => bail!("an expected failure needs a frequency, a test and a reason: {line}"),
        };
    }
    Ok(expected)
}

/// The results of one client's suite.
#[derive(Debug, Default)]
pub(super) struct Results {
    tests: Vec<(String, Outcome)>,
    /// The groups whose program has failed for another reason than a failed test, with its exit status.
    aborted: Vec<(String, String)>,
}

impl Results {
    pub(super) fn parse(output: &str, format: &ResultFormat) -> Result<Self> {
        let pattern = Regex::new(format.0)?;
        let mut results = Self::default();

        for text in format!("\n{output}").split("\ngroup: ").skip(1) {
            let (group, text) = text.split_once('\n').unwrap_or((text, ""));
            let ended = text.split_once("\nexit status: ");
            let (text, rest) = ended.with_context(|| format!("the group {group} has no end"))?;
            let status = rest.lines().next().unwrap_or_default();

            let failed_before = results.count(Outcome::Failed);
            for found in pattern.captures_iter(text) {
                let outcome = if found.name("skipped").is_some() {
                    Outcome::Skipped
                } else if found.name("passed").is_some() {
                    Outcome::Passed
                } else {
                    Outcome::Failed
                };
                let test = format!("{group}/{}", &found["name"]);
                results.tests.push((test, outcome));
            }

            // After failed tests, the frameworks exit with 1, or in Perl with their number.
            let failed = results.count(Outcome::Failed) - failed_before;
            if !status.parse().is_ok_and(|status: usize| status <= failed) {
                results.aborted.push((group.to_owned(), status.to_owned()));
            }
        }
        Ok(results)
    }

    /// Describes each difference from the expected results.
    pub(super) fn problems(
        &self,
        expected: &ExpectedFailures<'_>,
        tests_min: usize,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        for (group, status) in &self.aborted {
            problems.push(format!("{group} ended with exit status {status}"));
        }
        for (test, outcome) in &self.tests {
            if *outcome == Outcome::Failed && !expected.contains_key(test.as_str()) {
                problems.push(format!("{test} failed"));
            }
        }

        // An outdated entry would hide a later failure.
        for (listed, frequency) in expected {
            let result = self.tests.iter().find(|(test, _)| test == listed);
            match (result.map(|(_, outcome)| outcome), frequency) {
                (Some(Outcome::Failed), _) | (Some(Outcome::Passed), Frequency::Sometimes) => {}
                (Some(Outcome::Passed), Frequency::Always) => {
                    problems.push(format!("{listed} is listed as failing, but passed"));
                }
                (Some(Outcome::Skipped) | None, _) => {
                    problems.push(format!("{listed} is listed as failing, but did not run"));
                }
            }
        }

        let ran = self.count(Outcome::Passed) + self.count(Outcome::Failed);
        if ran < tests_min {
            problems.push(format!("only {ran} of {tests_min} tests ran"));
        }
        problems
    }

    fn count(&self, wanted: Outcome) -> usize {
        let tests = self.tests.iter();
        tests.filter(|(_, outcome)| *outcome == wanted).count()
    }
}

impl fmt::Display for Results {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let passed = self.count(Outcome::Passed);
        let failed = self.count(Outcome::Failed);
        let skipped = self.count(Outcome::Skipped);
        write!(out, "{passed} passed, {failed} failed, {skipped} skipped")
    }
}

#[cfg(test)]
mod tests {
    use super::{GO, MINITEST, Outcome, PHPREDIS, PLAIN, Results, TAP, expected_failures};

    fn group(text: &str, status: u8) -> String {
        format!("setup\ngroup: g\n{text}\nexit status: {status}\nmore setup\n")
    }

    /// The problems of a group in Perl's format, in which two tests must run.
    fn problems(text: &str, status: u8, list: &str) -> Vec<String> {
        let results = Results::parse(&group(text, status), &TAP).unwrap();
        results.problems(&expected_failures(list).unwrap(), 2)
    }

    #[test]
    fn each_format_tells_passed_failed_and_skipped_tests_apart() {
        let php = "testA  [PASSED]\ntestB  \nWarning: [x]\n[FAILED]\ntestC  [SKIPPED]";
        let ruby = "T#test_a = 0.01 s = .\nT#test_b = noise\n0.20 s = E\nT#test_c = 0.00 s = S";
        let perl = "ok 1 - a\n    ok 1 - inner\nnot ok 2 - b\nok 3 # skip no server\n1..3";
        let go = "=== RUN   A\n--- PASS: A (0.00s)\n    --- FAIL: B/b (0.10s)\n--- SKIP: C (0.00s)";
        let plain = "F.\nresult: passed m.a[1]\nresult: failed m.b\nresult: skipped m.c";

        for (format, text, names) in [
            (PHPREDIS, php, ["testA", "testB", "testC"]),
            (MINITEST, ruby, ["T#test_a", "T#test_b", "T#test_c"]),
            (TAP, perl, ["1", "2", "3"]),
            (GO, go, ["A", "B/b", "C"]),
            (PLAIN, plain, ["m.a[1]", "m.b", "m.c"]),
        ] {
            let names = names.map(|name| format!("g/{name}"));
            let outcomes = [Outcome::Passed, Outcome::Failed, Outcome::Skipped];
            let expected: Vec<_> = names.into_iter().zip(outcomes).collect();
            let results = Results::parse(&group(text, 1), &format).unwrap();
            assert_eq!(results.tests, expected);
        }
    }

    #[test]
    fn only_listed_tests_may_fail() {
        let text = "ok 1\nnot ok 2";
        assert_eq!(problems(text, 1, ""), ["g/2 failed"]);
        assert_eq!(problems(text, 1, "# Note.\n\nalways g/2 Why."), [""; 0]);
        let racy = "sometimes g/1 Why.\nsometimes g/2 Why.";
        assert_eq!(problems(text, 1, racy), [""; 0]);
    }

    #[test]
    fn an_outdated_entry_is_a_problem() {
        let expected = [
            "g/1 is listed as failing, but passed",
            "g/3 is listed as failing, but did not run",
        ];
        let list = "always g/1 Why.\nsometimes g/3 Why.";
        assert_eq!(problems("ok 1\nok 2", 0, list), expected);
    }

    #[test]
    fn skipped_tests_do_not_count_as_run() {
        let found = problems("ok 1\nok 2 # skip", 0, "");
        assert_eq!(found, ["only 1 of 2 tests ran"]);
    }

    #[test]
    fn an_expected_failure_does_not_hide_a_crash_or_a_timeout() {
        let found = problems("ok 1\nnot ok 2", 124, "always g/2 Why.");
        assert_eq!(found, ["g ended with exit status 124"]);
        assert!(Results::parse("group: g\nok 1\n", &TAP).is_err());
    }

    #[test]
    fn an_entry_needs_a_reason() {
        assert!(expected_failures("always g/1").is_err());
    }
}
