//! Redacts passwords in the arguments of commands, which MONITOR and the slow log must not show.

use dovetail_command::options::is;
use dovetail_command::table::Row;
use dovetail_resp::{Args, OwnedArgs};

/// The text that replaces a password.
const REDACTED: &[u8] = b"(redacted)";

/// The request with its passwords replaced; `None` if this command never has any.
pub(crate) fn redacted(row: &Row, args: &Args<'_>) -> Option<OwnedArgs> {
    let is_secret: fn(&Args<'_>, usize) -> bool = match &*row.full_name {
        "auth" | "nodeauth" => |_, index| index > 0,
        "acl|setuser" | "acl|getuser" | "acl|deluser" => |_, index| index > 1,
        // These quote another command, which may have a password.
        "acl|dryrun" => |args, index| is_quoted_secret(args, 3, index),
        "command|getkeys" | "command|getkeysandflags" => {
            |args, index| is_quoted_secret(args, 2, index)
        }
        "hello" => is_hello_password,
        "migrate" => is_migrate_password,
        "config|set" => is_secret_setting,
        _ => return None,
    };
    let words = (0..args.len()).map(|index| {
        if is_secret(args, index) {
            REDACTED
        } else {
            args.get(index)
        }
    });
    Some(OwnedArgs::from_argv(&words.collect::<Vec<_>>()))
}

/// Whether this argument may be a password of the command whose name is the argument `start`.
fn is_quoted_secret(args: &Args<'_>, start: usize, index: usize) -> bool {
    if index > start + 1 && (is(args.get(start), "config") || is(args.get(start), "acl")) {
        return true;
    }

    // All arguments are tested, so look back only as far as a user and a password reach.
    let mut earlier = (index.saturating_sub(2)..index).map(|before| args.get(before));
    earlier.any(|arg| is(arg, "auth") || is(arg, "auth2"))
}

/// Whether this argument of HELLO is the user or password that follows AUTH.
fn is_hello_password(args: &Args<'_>, index: usize) -> bool {
    let follows_auth = |by: usize| index >= by + 2 && is(args.get(index - by), "auth");
    follows_auth(1) || follows_auth(2)
}

/// Whether this argument of MIGRATE is a user or password for the target server.
fn is_migrate_password(args: &Args<'_>, index: usize) -> bool {
    // All arguments after KEYS are keys, even if one is called "auth".
    // The options follow MIGRATE host port key db timeout.
    let mut option_index = 6;
    while option_index < index {
        let arg = args.get(option_index);
        let secrets = if is(arg, "auth") {
            1
        } else if is(arg, "auth2") {
            2
        } else if is(arg, "keys") {
            return false;
        } else {
            0
        };
        if index <= option_index + secrets {
            return true;
        }
        option_index += 1 + secrets;
    }
    false
}

/// Whether this argument of CONFIG SET is the value of a secret directive, or of an unknown one, which may be a
/// secret one with a typing error.
fn is_secret_setting(args: &Args<'_>, index: usize) -> bool {
    if index < 3 || index.is_multiple_of(2) {
        return false;
    }
    let directive = dovetail_config::find(args.get(index - 1));
    directive.is_none_or(|(_, row)| row.may_hold_secret())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::SERVER_FAMILIES;
    use dovetail_command::CommandTable;
    use dovetail_commands::FAMILIES;

    fn shown(request: &str) -> Option<String> {
        let argv: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        let owned = OwnedArgs::from_argv(&argv);
        let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
        let id = table.resolve(&owned.args()).unwrap();
        let redacted = redacted(table.row(id), &owned.args())?;
        let argv: Vec<&[u8]> = redacted.args().iter_from(0).collect();
        Some(String::from_utf8(argv.join(&b' ')).unwrap())
    }

    #[test]
    fn passwords_are_not_shown() {
        for (request, expected) in [
            ("AUTH pw", "AUTH (redacted)"),
            ("auth user pw", "auth (redacted) (redacted)"),
            (
                "HELLO 3 AUTH u p SETNAME n",
                "HELLO 3 AUTH (redacted) (redacted) SETNAME n",
            ),
            ("HELLO 3", "HELLO 3"),
            (
                "CONFIG SET requirpass pw",
                "CONFIG SET requirpass (redacted)",
            ),
            ("ACL DRYRUN u AUTH pw", "ACL DRYRUN u AUTH (redacted)"),
            (
                "ACL DRYRUN u CONFIG SET requirepass pw",
                "ACL DRYRUN u CONFIG SET (redacted) (redacted)",
            ),
            (
                "COMMAND GETKEYS ACL SETUSER u >pw",
                "COMMAND GETKEYS ACL SETUSER (redacted) (redacted)",
            ),
            ("ACL setuser bob >pw", "ACL setuser (redacted) (redacted)"),
            (
                "MIGRATE h 1 k 0 5 COPY AUTH auth2 REPLACE AUTH2 u p",
                "MIGRATE h 1 k 0 5 COPY AUTH (redacted) REPLACE AUTH2 (redacted) (redacted)",
            ),
            (
                "migrate auth 1 auth 0 auth KEYS auth k",
                "migrate auth 1 auth 0 auth KEYS auth k",
            ),
        ] {
            assert_eq!(shown(request).as_deref(), Some(expected));
        }
        assert_eq!(shown("GET auth"), None);
    }

    #[test]
    fn values_of_secret_directives_are_not_shown() {
        let request = "CONFIG SET maxmemory 0 requirepass pw";
        let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
        if table.find_full(b"config|set").is_some() {
            let expected = "CONFIG SET maxmemory 0 requirepass (redacted)";
            assert_eq!(shown(request).as_deref(), Some(expected));
        }
    }
}
