//! ACL files: one `user` line for each user, and comments.

use super::catalog::Catalog;
use super::selector::is_space_or_nul;
use super::{AclError, DEFAULT_USER, LineError, Users, parse_user};
use dovetail_config::{PubsubDefault, invisible, text};
use std::rc::Rc;

/// Reads the users of an ACL file. `path` is only for errors, and `channels` is the value of
/// `acl-pubsub-default`.
///
/// # Errors
/// When a line is wrong: all wrong lines, each with the reason.
pub(super) fn read(
    text: &[u8],
    path: &str,
    catalog: &Catalog,
    channels: PubsubDefault,
) -> Result<Users, AclError> {
    let mut users = Users::new();
    let mut wrong_lines = Vec::new();

    for (number, line) in text::lines(text) {
        let argv = words_of(line);
        if matches!(&argv[..], [] | [[b'#', ..], ..]) {
            continue;
        }
        if let Err(why) = add_user(&mut users, &argv, catalog, channels) {
            let why = invisible::advice(line).map_or(why, LineError::Invisible);
            wrong_lines.push((number, why));
        }
    }

    if wrong_lines.is_empty() {
        Ok(users)
    } else {
        let path = path.to_owned();
        Err(AclError::Lines {
            path,
            lines: wrong_lines,
        })
    }
}

/// The number of the line that defines the default user, and its words after `user`.
pub(super) fn default_line(text: &[u8]) -> Option<(usize, Vec<&[u8]>)> {
    text::lines(text).find_map(|(number, line)| {
        let words = words_of(line);
        matches!(words[..], [b"user", DEFAULT_USER, ..]).then(|| (number, words[1..].to_vec()))
    })
}

fn words_of(line: &[u8]) -> Vec<&[u8]> {
    let words = line.split(|byte| is_space_or_nul(*byte));
    words.filter(|word| !word.is_empty()).collect()
}

/// Adds the user of one line, which is split into `argv`, and is neither empty nor a comment.
fn add_user(
    users: &mut Users,
    argv: &[&[u8]],
    catalog: &Catalog,
    channels: PubsubDefault,
) -> Result<(), LineError> {
    let name = match argv {
        [b"user", name, ..] => name,
        [b"role", ..] => return Err(LineError::Role),
        _ => return Err(LineError::NoUser),
    };
    let user = parse_user(&argv[1..], catalog, channels)
        .map_err(|why| LineError::Rules(String::from_utf8_lossy(name).into_owned(), why))?;

    let name = String::from_utf8_lossy(user.name()).into_owned();
    match users.insert(user.name().into(), Rc::new(user)) {
        Some(_) => Err(LineError::Duplicate(name)),
        None => Ok(()),
    }
}

/// The `line` of a user for the configuration file, with quotes around the words that need them.
pub(super) fn quote_words(line: &[u8]) -> Vec<u8> {
    let argv = line.split(|byte| *byte == b' ');
    let argv: Vec<Vec<u8>> = argv.map(text::quote_if_needed).collect();
    argv.join(&b' ')
}
