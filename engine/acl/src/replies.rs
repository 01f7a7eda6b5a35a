//! The replies of the subcommands of ACL.

use super::user::hex;
use super::{AclLog, Categories, DeniedFor, Selector, User, UserError};
use dovetail_base::Now;
use dovetail_resp::Reply;

/// The error of ACL LOAD and ACL SAVE when no `aclfile` is configured.
pub const NO_ACL_FILE: &str = "ERR This Redis instance is not configured to use an ACL file. You may want to specify \
    users via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file \
    set) in order to store users in the Redis configuration.";

/// The error of ACL DELUSER for the default user.
pub const DEFAULT_USER_STAYS: &str = "ERR The 'default' user cannot be removed";

/// The error of ACL GENPASS for an invalid number of bits.
pub const WRONG_PASSWORD_BITS: &str = "ERR ACL GENPASS argument must be the number of bits for the output password, \
    a positive number up to 4096";

/// The maximum and the default number of bits of a password from ACL GENPASS.
const PASSWORD_BITS: (i64, i64) = (4096, 256);

/// Makes a password for ACL GENPASS, in hexadecimal digits; `None` if it cannot have this many bits. `draw` fills a buffer
/// with secret random bytes.
///
/// # Errors
/// Those of `draw`.
pub fn password<E>(
    bits: Option<i64>,
    draw: impl FnOnce(&mut [u8]) -> Result<(), E>,
) -> Result<Option<String>, E> {
    let (most, usual) = PASSWORD_BITS;
    let bits = bits.unwrap_or(usual);
    if !(1..=most).contains(&bits) {
        return Ok(None);
    }
    let digits = usize::try_from(bits).unwrap_or(0).div_ceil(4);
    let mut secret = vec![0; digits.div_ceil(2)];
    draw(&mut secret)?;
    let mut password = hex(&secret);
    password.truncate(digits);
    Ok(Some(password))
}

impl UserError {
    /// The text of the error reply with which ACL SETUSER reports this error.
    #[must_use]
    pub fn line(&self) -> Vec<u8> {
        let quote = |before: &str, arg: &[u8], after: &str| {
            [before.as_bytes(), arg, after.as_bytes()].concat()
        };
        match self {
            Self::Name => b"ERR Usernames can't contain spaces or null characters".to_vec(),
            Self::Unmatched(arg) => {
                let before = "ERR Unmatched parenthesis in acl selector starting at '";
                quote(before, arg, "'.")
            }
            Self::Rule(rule, why) => {
                let before = "ERR Error in ACL SETUSER modifier '";
                quote(before, rule, &format!("': {why}"))
            }
        }
    }
}

impl DeniedFor {
    /// Builds the message "User NAME has no permissions to ...". `object` is the denied command, key, channel or
    /// database.
    #[must_use]
    pub fn explain(self, user: &User, object: &[u8]) -> Vec<u8> {
        let (before, after) = match self {
            Self::Command => ("run the '", "' command"),
            Self::Key => ("access the '", "' key"),
            Self::Channel => ("access the '", "' channel"),
            _ => ("access database ", ""),
        };
        let middle = format!(" has no permissions to {before}");
        let name = user.name();
        [b"User ", name, middle.as_bytes(), object, after.as_bytes()].concat()
    }

    /// Builds the message of a NOPERM error. It leaves out the names of keys and channels, which may be secrets.
    #[must_use]
    pub fn reason(self, user: &User, object: &[u8]) -> Vec<u8> {
        match self {
            Self::Command => self.explain(user, object),
            Self::Key => b"No permissions to access a key".to_vec(),
            Self::Channel => b"No permissions to access a channel".to_vec(),
            _ => b"No permissions to access database".to_vec(),
        }
    }
}

/// Writes the reply of ACL CAT: the names of all categories.
pub fn write_categories(reply: &mut Reply<'_>) {
    let names = Categories::all().iter_names().map(|(name, _)| name);
    reply.bulks(names.collect::<Vec<_>>());
}

/// Looks up an ACL category by its name, ignoring case.
#[must_use]
pub fn category(name: &[u8]) -> Option<Categories> {
    let mut names = Categories::all().iter_names();
    let found = names.find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name));
    found.map(|(_, category)| category)
}

/// Writes the reply of ACL GETUSER: a map.
pub fn write_user(reply: &mut Reply<'_>, user: &User) {
    let Some((root, others)) = user.selectors().split_first() else {
        reply.null();
        return;
    };

    // The map has three fields (`flags`, `passwords`, `selectors`) plus the fields of the root selector.
    reply.map(3 + fields_of(root).len());
    let flags = user.flags();
    reply.field("flags").set(flags.len());
    for flag in flags {
        reply.bulk(flag.as_bytes());
    }
    reply.field("passwords").bulks(user.password_hashes());
    write_fields(reply, root);

    reply.field("selectors").array(others.len());
    for selector in others {
        reply.map(fields_of(selector).len());
        write_fields(reply, selector);
    }
}

/// The fields of a selector in the reply of ACL GETUSER. The field for databases, which Redis lacks, appears only if
/// a rule restricts them.
fn fields_of(selector: &Selector) -> Vec<(&'static str, Vec<u8>)> {
    let databases = selector.databases_text();
    let databases = databases.map(|text| ("databases", text.into_bytes()));
    let mut fields = vec![
        ("commands", selector.commands_text()),
        ("keys", selector.keys_text()),
        ("channels", selector.channels_text()),
    ];
    fields.extend(databases);
    fields
}

fn write_fields(reply: &mut Reply<'_>, selector: &Selector) {
    for (name, value) in fields_of(selector) {
        reply.field(name).bulk(&value);
    }
}

impl AclLog {
    /// Writes the reply of ACL LOG: an array of maps, the newest entry first, and at most `count` of them. Without a
    /// count there are ten.
    pub fn write(&self, reply: &mut Reply<'_>, now: Now, count: Option<i64>) {
        const DEFAULT_COUNT: i64 = 10;
        // A negative count gives no entries.
        let count = usize::try_from(count.unwrap_or(DEFAULT_COUNT)).unwrap_or(0);
        let entries = self.iter().take(count);
        reply.array(entries.len());

        for entry in entries {
            reply.map(10);
            reply.field("count").unsigned(entry.count);
            for (name, value) in [
                ("reason", entry.denied.reason.name().as_bytes()),
                ("context", entry.denied.context.name().as_bytes()),
                ("object", &*entry.denied.object),
                ("username", &*entry.denied.user),
            ] {
                reply.field(name).bulk(value);
            }
            let age = now.monotonic.minus(entry.updated.monotonic);
            let millis = f64::from(u32::try_from(age.as_millis()).unwrap_or(u32::MAX));
            reply.field("age-seconds").double(millis / 1000.0);
            reply.field("client-info").bulk(entry.client.as_bytes());
            for (name, number) in [
                ("entry-id", entry.id),
                ("timestamp-created", entry.created.unix_us / 1000),
                ("timestamp-last-updated", entry.updated.unix_us / 1000),
            ] {
                reply.field(name).unsigned(number);
            }
        }
    }
}
