//! Records the replies of a server into a transcript, and changes only those that differ.

use std::collections::BTreeMap;

use anyhow::Result;

use super::notation::{describe, describes, raw_lines};
use super::parse::{Case, Step, Transcript};
use super::replies::{CLOSED, Protocol};
use super::run::compare;
use crate::{Server, Value};

/// A new reply continues on the next line at the first comma after this column.
const WIDTH: usize = 110;

/// The replies that a step got in each protocol of its transcript.
type Replies = BTreeMap<Protocol, Vec<Value>>;

/// Returns `text`, which is the source of `transcript`, with the replies of `server`.
///
/// A case stays as it is if the server sends fewer or more replies than it has lines for. The check
/// that follows a recording reports such a case.
pub(super) fn record(text: &str, transcript: &Transcript, server: &Server) -> String {
    let mut recorded = Vec::new();
    for case in &transcript.cases {
        if let Ok(replies) = replies_of_steps(case, &transcript.protocols, server) {
            recorded.extend(case.steps.iter().zip(replies));
        }
    }
    rewrite(text, &recorded)
}

/// Runs `case` in each protocol, and returns the replies of each of its steps.
fn replies_of_steps(case: &Case, protocols: &[Protocol], server: &Server) -> Result<Vec<Replies>> {
    let mut of_steps = vec![Replies::new(); case.steps.len()];
    for &protocol in protocols {
        let mut step_index = 0;
        case.run(server, protocol, |_, replies| {
            of_steps[step_index].insert(protocol, replies);
            step_index += 1;
            Ok(())
        })?;
    }
    Ok(of_steps)
}

/// Replaces the expected replies of each step in `text` that got other replies.
fn rewrite(text: &str, recorded: &[(&Step, Replies)]) -> String {
    let source: Vec<String> = text.lines().map(|line| format!("{line}\n")).collect();
    let mut output = source.clone();
    for (step, replies) in recorded {
        let is_unchanged = replies
            .iter()
            .all(|(&protocol, got)| compare(&step.replies(protocol), got, protocol).is_ok());
        if is_unchanged {
            continue;
        }

        // A reply that stays keeps its line breaks.
        let mut lines = String::new();
        for reply in expected_lines(step, replies) {
            match step.expected.iter().find(|old| old.text == reply) {
                Some(old) => lines.extend(old.line_indexes.iter().map(|&index| &*source[index])),
                None => lines.push_str(&wrap(&reply)),
            }
        }

        for &index in step.expected.iter().flat_map(|old| &old.line_indexes) {
            output[index].clear();
        }
        // A step without expected replies reads none, so it is always unchanged.
        output[step.expected[0].line_indexes[0]] = lines;
    }
    output.concat()
}

/// The new expected lines of `step`. The protocols share a line wherever one describes both.
fn expected_lines(step: &Step, replies: &Replies) -> Vec<String> {
    let resp2 = &replies[&Protocol::Resp2];
    let lines2 = lines_in(Protocol::Resp2, step, replies);
    let Some(resp3) = replies.get(&Protocol::Resp3) else {
        return lines2;
    };
    let lines3 = lines_in(Protocol::Resp3, step, replies);

    let only_in = |protocol: Protocol, line: &String| format!("{}{line}", protocol.prefix());
    let mut lines = Vec::new();
    if lines2.len() != lines3.len() {
        lines.extend(lines2.iter().map(|line| only_in(Protocol::Resp2, line)));
        lines.extend(lines3.iter().map(|line| only_in(Protocol::Resp3, line)));
        return lines;
    }

    for (index, (line2, line3)) in lines2.iter().zip(&lines3).enumerate() {
        let describes_both = |line: &&String| match (resp2.get(index), resp3.get(index)) {
            (Some(reply2), Some(reply3)) => {
                describes(line, reply2, Protocol::Resp2) && describes(line, reply3, Protocol::Resp3)
            }
            _ => false,
        };
        match [line3, line2].into_iter().find(describes_both) {
            Some(line) => lines.push(line.clone()),
            None if line2 == line3 => lines.push(line2.clone()),
            None => {
                lines.push(only_in(Protocol::Resp2, line2));
                lines.push(only_in(Protocol::Resp3, line3));
            }
        }
    }
    lines
}

/// The lines that describe the replies of `step` in one protocol.
fn lines_in(protocol: Protocol, step: &Step, replies: &Replies) -> Vec<String> {
    let old = step.replies(protocol);
    if compare(&old, &replies[&protocol], protocol).is_ok() {
        return old.into_iter().map(str::to_owned).collect();
    }

    let mut lines = Vec::new();
    for (index, reply) in replies[&protocol].iter().enumerate() {
        let in_resp2 = replies[&Protocol::Resp2].get(index);
        match describe(reply, in_resp2, old[index], protocol) {
            Some(line) => lines.push(line),
            None => lines.extend(raw_lines(reply)),
        }
    }
    if old.last() == Some(&CLOSED) {
        lines.push(CLOSED.to_owned());
    }
    lines
}

/// Breaks a long reply into indented continuation lines, and ends it with a line break.
fn wrap(reply: &str) -> String {
    let mut lines = String::new();
    let mut line_start = 0;
    for part in reply.split_inclusive(", ") {
        if lines.len() - line_start > WIDTH {
            // The parser drops the first space of a continuation line, and keeps the second.
            lines.pop();
            line_start = lines.len();
            lines.push_str("\n  ");
        }
        lines.push_str(part);
    }
    lines + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected lines of a step after it got these replies. Checks that the lines match them.
    fn recorded(old: &str, resp2: &str, resp3: &str) -> String {
        const START: &str = "// before\n# case\n> COMMAND\n";
        const END: &str = "\n// after\n";
        let decode = |bytes: &str| Value::decode_all(bytes.as_bytes()).unwrap();
        let replies = Replies::from([
            (Protocol::Resp2, decode(resp2)),
            (Protocol::Resp3, decode(resp3)),
        ]);
        let text = format!("{START}{old}{END}");
        let before = Transcript::parse(&text).unwrap();
        let text = rewrite(&text, &[(&before.cases[0].steps[0], replies.clone())]);

        let after = Transcript::parse(&text).unwrap();
        for (protocol, got) in replies {
            compare(&after.cases[0].steps[0].replies(protocol), &got, protocol).unwrap();
        }
        let lines = text.strip_prefix(START).unwrap().strip_suffix(END);
        lines.unwrap().to_owned()
    }

    #[test]
    fn the_protocols_share_a_line_if_one_describes_both() {
        assert_eq!(recorded("?", "*-1\r\n", "_\r\n"), "nil-array");
        assert_eq!(recorded("?", "$-1\r\n", "$-1\r\n"), "resp2 nil");
        assert_eq!(recorded("?", ":1\r\n", "#t\r\n"), "2| :1\n3| #t");
        assert_eq!(
            recorded("?", "*2\r\n+a b\r\n$1\r\n2\r\n", "%1\r\n+a b\r\n,2\r\n"),
            r#"{+"a b" => double"2"}"#
        );
    }

    #[test]
    fn patterns_and_line_breaks_stay_where_they_still_match() {
        let replies = "*2\r\n:98\r\n:3\r\n*2\r\n:1\r\n:2\r\n";
        assert_eq!(
            recorded("[:{~100}, :{~9}]\n[:1,\n  :2]\n<closed>", replies, replies),
            "[:{~100}, :3]\n[:1,\n  :2]\n<closed>"
        );
    }

    #[test]
    fn any_reply_can_be_written() {
        let replies = "-ERR {n} \r\n$4\r\n\"\\\r\0\r\n";
        assert_eq!(
            recorded("?\n?", replies, replies),
            "-ERR \\{n}\\x20\n\"\\\"\\\\\\r\\x00\""
        );
        assert_eq!(
            recorded("?", ":1\r\n", "|0\r\n:1\r\n"),
            "2| :1\n3| raw |0\n3| raw :1"
        );
        let long = format!("*60\r\n{}", ":1\r\n".repeat(60));
        assert_eq!(recorded("?", &long, &long).lines().count(), 3);
    }
}
