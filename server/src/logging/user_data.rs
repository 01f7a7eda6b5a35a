//! Removes keys and arguments from lines of the log, for `hide-user-data-from-log`.
//!
//! Errors pass through many layers before they are logged, and clients get the same texts. So the log itself hides the data, by
//! a convention: a message names a key as `key '...'` or `key "..."`, with the quotes inside of it escaped.

use dovetail_seam::log_event::{self, LogEvent};

const REDACTED: &str = "*redacted*";

/// Events whose lines may contain the error reply of a command, which quotes any of its arguments without escaping them.
const WITH_REPLIES: [LogEvent; 4] = [
    log_event::LOAD_COMMAND_FAILED,
    log_event::PRIMARY_COMMAND_FAILED,
    log_event::REPLICA_REPLIED,
    log_event::SLOTS_NOT_MOVED,
];

/// Returns `line` without the data of users.
pub(super) fn hide(event: LogEvent, line: &str) -> String {
    if WITH_REPLIES.iter().any(|other| other.name == event.name)
        && let Some(at) = first_quote(line, "")
    {
        return format!("{}{REDACTED}", &line[..at]);
    }

    let mut shown = String::new();
    let mut rest = line;
    while let Some(at) = first_quote(rest, "key") {
        shown.push_str(&rest[..at]);
        shown.push_str(REDACTED);
        rest = after_quotation(&rest[at..]);
    }
    shown + rest
}

/// The position of the first quote that follows `word` and a space.
fn first_quote(line: &str, word: &str) -> Option<usize> {
    let mut quotes = line.match_indices(['\'', '"']).map(|(at, _)| at);
    quotes.find(|at| {
        line[..*at]
            .strip_suffix(' ')
            .is_some_and(|before| before.ends_with(word))
    })
}

/// The text after the quotation with which `text` begins; nothing if that does not end.
fn after_quotation(text: &str) -> &str {
    let mut chars = text.chars();
    let quote = chars.next();
    while let Some(next) = chars.next() {
        if Some(next) == quote {
            break;
        }
        if next == '\\' {
            chars.next();
        }
    }
    chars.as_str()
}
