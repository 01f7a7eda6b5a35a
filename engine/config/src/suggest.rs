//! Suggests directives for a name that is not one.

use super::get_set::settable_names;
use dovetail_base::nearest::nearest;

/// A shorter word is a part of too many names to say anything.
const PART_BYTES_MIN: usize = 3;
const SUGGESTIONS_MAX: usize = 3;
/// Words for the choice of an eviction policy. The name of its directive contains none of them.
const EVICTION: [&[u8]; 3] = [b"evict", b"eviction", b"eviction-policy"];
const NO_BATCHES: &str = "The server does not wait for batches. Let clients pipeline their requests, or use 'busy-poll-us' to save wakeups.";

/// What to use instead of the unknown directive `name`, as a sentence. `None` if nothing resembles it.
#[must_use]
pub fn suggestion_for(name: &[u8]) -> Option<String> {
    let lower = name.to_ascii_lowercase();
    if lower.starts_with(b"io-batch-") {
        return Some(NO_BATCHES.to_owned());
    }

    let names = match nearest(name, settable_names()) {
        _ if EVICTION.contains(&lower.as_slice()) => vec!["maxmemory-policy"],
        Some(corrected) => vec![corrected],
        None => names_containing(name),
    };

    Some(match names.split_last()? {
        (only, []) => format!("Did you mean '{only}'?"),
        (last, others) => format!("Did you mean '{}' or '{last}'?", others.join("', '")),
    })
}

/// The shortest names that contain `part`. A short name tends to turn a feature on, and the longer ones tune it.
fn names_containing(part: &[u8]) -> Vec<&'static str> {
    if part.len() < PART_BYTES_MIN {
        return Vec::new();
    }

    let has_part = |name: &&str| {
        let mut windows = name.as_bytes().windows(part.len());
        windows.any(|window| window.eq_ignore_ascii_case(part))
    };
    let mut names: Vec<_> = settable_names().filter(has_part).collect();
    names.sort_by_key(|name| name.len());
    names.truncate(SUGGESTIONS_MAX);
    names
}
