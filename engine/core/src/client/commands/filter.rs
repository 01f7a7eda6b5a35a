//! The filters that select the connections for CLIENT LIST and CLIENT KILL.

use crate::client::connection::Conn;
use crate::client::flags::SessionFlags;
use crate::ctx::ServerCtx;
use crate::testing::Ages;
use dovetail_base::number::parse_i64;
use dovetail_base::{ConnId, DbIndex, Endpoint};
use dovetail_command::options::{choice, existing_db, is, parse_as};
use dovetail_command::{CmdError, Options, Outcome};
use dovetail_resp::Args;
use std::mem::discriminant;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// The client types of the option TYPE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Normal,
    Primary,
    Replica,
    Pubsub,
}

const KINDS: &[(&str, Kind)] = &[
    ("normal", Kind::Normal),
    ("master", Kind::Primary),
    ("primary", Kind::Primary),
    ("slave", Kind::Replica),
    ("replica", Kind::Replica),
    ("pubsub", Kind::Pubsub),
];

#[derive(Clone, Debug)]
enum Test<'a> {
    Kind(Kind),
    Ids(Vec<u64>),
    User(&'a [u8]),
    Peer(Address<'a>),
    Local(Address<'a>),
    AgeAtLeast(u64),
    Name(&'a [u8]),
    IdleAtLeast(u64),
    Flags(&'a [u8]),
    LibName(&'a [u8]),
    LibVer(&'a [u8]),
    Db(DbIndex),
    Capa(&'a [u8]),
    /// `None` if the argument is not an address.
    Ip(Option<IpAddr>),
}

/// An address in the format of CLIENT LIST. It is parsed once, because formatting that of each client is slow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Address<'a> {
    ip_and_port: Option<(IpAddr, u16)>,
    unix_path: Option<&'a [u8]>,
}

impl<'a> Address<'a> {
    /// Text that is not an address matches no endpoint.
    pub(super) fn parse(text: &'a [u8]) -> Self {
        // CLIENT LIST does not show the scope of an IPv6 address.
        let socket = parse_canonical::<SocketAddr>(text).filter(|_| !text.contains(&b'%'));
        Self {
            ip_and_port: socket.map(|socket| (socket.ip(), socket.port())),
            unix_path: text.strip_suffix(b":0"),
        }
    }

    pub(super) fn matches(&self, endpoint: &Endpoint) -> bool {
        match endpoint {
            Endpoint::Ip(socket) => self.ip_and_port == Some((socket.ip(), socket.port())),
            Endpoint::Unix(path) => self.unix_path == Some(path.as_bytes()),
        }
    }
}

/// Parses `text` only if the value is displayed in the same way. Redis compares addresses as text.
fn parse_canonical<T: FromStr + ToString>(text: &[u8]) -> Option<T> {
    let value: T = std::str::from_utf8(text).ok()?.parse().ok()?;
    (value.to_string().as_bytes() == text).then_some(value)
}

/// The subcommand of CLIENT that a filter is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FilterUse {
    Kill,
    List,
}

/// Conditions that must all hold. Of a condition that is given twice, the last one counts.
#[derive(Clone, Debug)]
pub(super) struct Filter<'a> {
    /// Each condition, and whether the prefix `NOT-` negates it.
    tests: Vec<(Test<'a>, bool)>,
    /// SKIPME: whether the filter skips the connection that sent the command.
    skip_me: bool,
}

impl<'a> Filter<'a> {
    /// Parses the `name value` pairs of CLIENT KILL or CLIENT LIST. ID takes several values.
    pub(super) fn parse(
        ctx: &ServerCtx<'_>,
        args: &Args<'a>,
        purpose: FilterUse,
    ) -> Result<Self, CmdError> {
        let mut tests = Vec::new();
        let mut wanted_ids = Vec::new();
        let mut excluded_ids = Vec::new();
        let mut skip_me = purpose == FilterUse::Kill;

        let mut options = Options::from(args, 2);
        while let Some(arg) = options.next() {
            let (name, negated) = match arg {
                [b'n' | b'N', b'o' | b'O', b't' | b'T', b'-', rest @ ..] => (rest, true),
                _ => (arg, false),
            };
            if is(arg, "skipme") {
                let answer = choice(options.value()?, &[("yes", true), ("no", false)]);
                skip_me = answer.ok_or(CmdError::Syntax)?;
            } else if is(name, "id") && negated {
                parse_ids(&mut options, purpose, &mut excluded_ids)?;
            } else if is(name, "id") {
                // Several lists of ids add up as in Valkey, unless Redis accepts the request too.
                if purpose == FilterUse::Kill {
                    wanted_ids.clear();
                }
                parse_ids(&mut options, purpose, &mut wanted_ids)?;
            } else {
                let value = options.value()?;
                // An unpaired argument is a syntax error, which takes precedence over a bad value.
                let is_odd = !options.left().is_multiple_of(2);
                let test = parse_condition(ctx, name, negated, value)
                    .map_err(|error| if is_odd { CmdError::Syntax } else { error })?;
                replace_test(&mut tests, test, negated);
            }
        }

        for (mut ids, negated) in [(wanted_ids, false), (excluded_ids, true)] {
            if !ids.is_empty() {
                ids.sort();
                ids.dedup();
                tests.push((Test::Ids(ids), negated));
            }
        }
        Ok(Self { tests, skip_me })
    }

    /// The values of the condition ID in ascending order, if the filter has that condition.
    pub(super) fn client_ids(&self) -> Option<&[u64]> {
        self.tests.iter().find_map(|condition| match condition {
            (Test::Ids(ids), false) => Some(ids.as_slice()),
            _ => None,
        })
    }

    /// Whether `conn` matches the filter. `me` is the connection that sent the command.
    pub(super) fn matches(&self, conn: &Conn, me: ConnId, ages: Ages<'_>) -> bool {
        // A connection that is being closed is not visible any more.
        let is_gone = conn.session.flags.intersects(SessionFlags::CLOSE_ASAP);
        if is_gone || (self.skip_me && conn.id == me) {
            return false;
        }
        let mut tests = self.tests.iter();
        tests.all(|(test, negated)| test.holds(conn, ages) != *negated)
    }
}

/// Parses the one or more values of the filter ID, and appends them to `ids`.
fn parse_ids(options: &mut Options<'_>, purpose: FilterUse, ids: &mut Vec<u64>) -> Outcome {
    let bad_id = match purpose {
        FilterUse::Kill => "ERR client-id should be greater than 0",
        FilterUse::List => "ERR Invalid client ID",
    };
    let client_id = |arg| parse_as::<u64>(arg).filter(|id| *id > 0).ok_or(bad_id);

    ids.push(client_id(options.value()?)?);
    while let Some(next) = options.peek()
        && next.iter().all(u8::is_ascii_digit)
    {
        ids.push(client_id(next)?);
        options.next();
    }
    Ok(())
}

/// Adds a condition in place of an earlier one with the same name.
fn replace_test<'a>(tests: &mut Vec<(Test<'a>, bool)>, test: Test<'a>, negated: bool) {
    let name = (discriminant(&test), negated);
    tests.retain(|(earlier, negated)| (discriminant(earlier), *negated) != name);
    tests.push((test, negated));
}

/// The letters that the filter FLAGS accepts: all client flags of Redis and Valkey.
const FLAG_LETTERS: &[u8] = b"bcdeirtuxABEIMNOPRSTU";

/// Parses the filter `name` with its value. `negated` says that it had the prefix `NOT-`.
fn parse_condition<'a>(
    ctx: &ServerCtx<'_>,
    name: &[u8],
    negated: bool,
    value: &'a [u8],
) -> Result<Test<'a>, CmdError> {
    Ok(match name {
        // There are no filters NOT-IDLE and NOT-MAXAGE.
        _ if negated && (is(name, "idle") || is(name, "maxage")) => return Err(CmdError::Syntax),
        name if is(name, "type") => match choice(value, KINDS) {
            Some(kind) => Test::Kind(kind),
            None => return Err(CmdError::quoting("ERR Unknown client type '", value, "'")),
        },
        name if is(name, "user") => match ctx.acl.find(value) {
            Some(_) => Test::User(value),
            None => return Err(CmdError::quoting("ERR No such user '", value, "'")),
        },
        name if is(name, "addr") => Test::Peer(Address::parse(value)),
        name if is(name, "laddr") => Test::Local(Address::parse(value)),
        name if is(name, "maxage") => Test::AgeAtLeast(seconds("maxage", value)?),
        name if is(name, "name") => Test::Name(value),
        name if is(name, "idle") => Test::IdleAtLeast(seconds("idle", value)?),
        name if is(name, "flags") => {
            known_letters("flags", negated, FLAG_LETTERS, value)?;
            Test::Flags(value)
        }
        name if is(name, "lib-name") => Test::LibName(value),
        name if is(name, "lib-ver") => Test::LibVer(value),
        name if is(name, "db") => Test::Db(database(ctx, negated, value)?),
        name if is(name, "capa") => {
            known_letters("capa", negated, b"r", value)?;
            Test::Capa(value)
        }
        name if is(name, "ip") => Test::Ip(parse_canonical(value)),
        _ => return Err(CmdError::Syntax),
    })
}

/// Parses the value of the filter MAXAGE or IDLE: a positive number of seconds.
fn seconds(name: &str, value: &[u8]) -> Result<u64, CmdError> {
    let secs = parse_i64(value)
        .ok_or_else(|| CmdError::text(format!("ERR {name} is not an integer or out of range")))?;
    let secs = u64::try_from(secs).ok().filter(|secs| *secs > 0);
    secs.ok_or_else(|| CmdError::text(format!("ERR {name} should be greater than 0")))
}

/// Parses the value of the filter DB or NOT-DB: the number of an existing database.
fn database(ctx: &ServerCtx<'_>, negated: bool, value: &[u8]) -> Result<DbIndex, CmdError> {
    let name = if negated { "NOT-DB" } else { "DB" };
    let number: i32 = parse_as(value)
        .ok_or_else(|| CmdError::text(format!("ERR {name} is not an integer or out of range")))?;
    existing_db(ctx, number.into()).ok_or_else(|| {
        let last = ctx.keyspace.count() - 1;
        CmdError::text(format!("ERR {name} number should be between 0 and {last}"))
    })
}

/// Returns an error if `value`, the argument of a filter such as FLAGS, has a letter that is not in `known`.
fn known_letters(name: &str, negated: bool, known: &[u8], value: &[u8]) -> Outcome {
    if value.iter().all(|letter| known.contains(letter)) {
        return Ok(());
    }
    let filter = if negated {
        format!("NOT-{}", name.to_uppercase())
    } else {
        "provided".to_owned()
    };
    let before = format!("ERR Unknown {name} found in the {filter} filter: ");
    Err(CmdError::quoting(&before, value, ""))
}

fn kind_of(flags: SessionFlags) -> Kind {
    let table = [
        (SessionFlags::PRIMARY, Kind::Primary),
        (SessionFlags::REPLICA, Kind::Replica),
        (SessionFlags::PUBSUB, Kind::Pubsub),
    ];
    let known = table.iter().find(|(flag, _)| flags.intersects(*flag));
    known.map_or(Kind::Normal, |(_, kind)| *kind)
}

impl Test<'_> {
    /// Whether a connection passes this filter.
    fn holds(&self, conn: &Conn, ages: Ages<'_>) -> bool {
        let session = &conn.session;
        match self {
            Self::Kind(kind) => *kind == kind_of(session.flags),
            Self::Ids(ids) => {
                debug_assert!(ids.is_sorted(), "the search would miss clients");
                ids.binary_search(&session.client_id).is_ok()
            }
            Self::User(user) => session.user_name() == *user,
            Self::Peer(address) => address.matches(session.shown_peer()),
            Self::Local(address) => address.matches(&session.socket_info.local),
            Self::AgeAtLeast(secs) => ages.secs_since(session.created) >= *secs,
            Self::Name(name) => session.name == *name,
            Self::IdleAtLeast(secs) => ages.secs_since(session.last_active) >= *secs,
            Self::Flags(wanted) => {
                let letters = session.flag_letters();
                wanted
                    .iter()
                    .all(|letter| letters.as_bytes().contains(letter))
            }
            Self::LibName(name) => session.lib_name == *name,
            Self::LibVer(version) => session.lib_ver == *version,
            Self::Db(db) => session.db == *db,
            // `r` (redirect) is the only capability that a client can have.
            Self::Capa(capa) => {
                capa.is_empty() || session.flags.intersects(SessionFlags::CAPA_REDIRECT)
            }
            Self::Ip(ip) => match &session.socket_info.peer {
                Endpoint::Ip(addr) => Some(addr.ip()) == *ip,
                Endpoint::Unix(_) => false,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_matches_the_endpoints_that_are_shown_with_its_text() {
        let sockets = [
            "1.2.3.4:5",
            "1.2.3.4:0",
            "[::1]:5",
            "[fe80::1%2]:5",
            "[::ffff:1.2.3.4]:5",
        ];
        let mut endpoints = sockets
            .map(|text| Endpoint::Ip(text.parse().unwrap()))
            .to_vec();
        endpoints.extend(["", "/run/a", "1.2.3.4"].map(|path| Endpoint::Unix(path.to_owned())));

        let shown = endpoints.iter().map(Endpoint::to_string);
        let others = ["", "/run/a", "1.2.3.4:05", "[0::1]:5", "[fe80::1%2]:5"];
        for text in shown.chain(others.map(str::to_owned)) {
            let address = Address::parse(text.as_bytes());
            for endpoint in &endpoints {
                let expected = endpoint.to_string() == text;
                assert_eq!(address.matches(endpoint), expected, "{text}, {endpoint}");
            }
        }
    }
}
