//! Describes a connection in one line, for CLIENT LIST and CLIENT INFO.

use super::connection::Conn;
use super::flags::SessionFlags;
use super::session::NO_COMMAND;
use crate::pubsub::Topic;
use crate::testing::Ages;
use crate::tracking::Tracking;
use dovetail_base::number::Digits;
use dovetail_command::CommandTable;
use dovetail_resp::Protocol;
use std::fmt::Display;
use std::io::Write as _;

/// Returns the line, without a line end.
#[must_use]
pub(crate) fn describe(
    conn: &Conn,
    tracking: &Tracking,
    commands: &CommandTable,
    ages: Ages<'_>,
) -> String {
    let mut line = Vec::new();
    append_description(&mut line, conn, tracking, commands, ages);
    String::from_utf8_lossy(&line).into_owned()
}

/// Appends the line to `out`, without a line end.
pub(super) fn append_description(
    out: &mut Vec<u8>,
    conn: &Conn,
    tracking: &Tracking,
    commands: &CommandTable,
    ages: Ages<'_>,
) {
    let session = &conn.session;
    let multi = session.transaction().multi();
    let queued = multi.map_or(-1, |multi| {
        i64::try_from(multi.queue().len()).unwrap_or(i64::MAX)
    });
    let command = match session.last_command {
        NO_COMMAND => "NULL",
        row => &commands.row(row).full_name,
    };
    let is_resp3 = session.protocol == Protocol::Resp3;

    out.extend_from_slice(b"id=");
    out.extend_from_slice(Digits::of_u64(session.client_id).as_bytes());
    let mut line = Line(out);
    line.display("addr", session.shown_peer());
    line.display("laddr", &session.socket_info.local);
    line.signed("fd", session.socket_info.descriptor.into());
    line.text("name", &session.name);
    line.number("age", ages.secs_since(session.created));
    line.number("idle", ages.secs_since(session.last_active));
    line.text("flags", session.flag_letters().as_bytes());
    if session.flags.intersects(SessionFlags::CAPA_REDIRECT) {
        line.text("capa", b"r");
    }
    line.number("db", session.db.0.into());

    line.count("sub", session.subscriptions.count(Topic::Channel));
    line.count("psub", session.subscriptions.count(Topic::Pattern));
    line.count("ssub", session.subscriptions.count(Topic::Shard));
    line.signed("multi", queued);
    line.count("watch", session.transaction().watched().len());

    line.count("qbuf", conn.input.len());
    line.count("qbuf-free", conn.input.room());
    line.count(
        "argv-mem",
        conn.input.args_memory() + session.blocked_args_bytes,
    );
    line.count("multi-mem", multi.map_or(0, |multi| multi.memory()));
    line.count("rbs", conn.output.capacity());
    line.count("rbp", conn.output.capacity());
    line.count("obl", conn.output.len());
    line.count("oll", usize::from(conn.unsent > 0) + conn.delayed.len());
    line.count(
        "omem",
        conn.unsent + conn.delayed.bytes() + conn.held_bytes(),
    );
    line.count("tot-mem", conn.memory());
    line.text("events", if conn.unsent > 0 { b"rw" } else { b"r" });

    line.text("cmd", command.as_bytes());
    line.text("user", session.user_name());
    line.signed("redir", tracking.redirect(conn.id));
    line.number("resp", if is_resp3 { 3 } else { 2 });
    line.text("lib-name", &session.lib_name);
    line.text("lib-ver", &session.lib_ver);
    line.number("io-thread", 0);
    line.number("tot-net-in", session.bytes_in);
    line.number("tot-net-out", session.bytes_out);
    line.number("tot-cmds", session.commands);
}

/// Appends fields of the form ` name=value`. With thousands of connections, `format!` would stall the server twice as long.
struct Line<'o>(&'o mut Vec<u8>);

impl Line<'_> {
    #[inline]
    fn field(&mut self, name: &str, value: &[u8]) {
        self.0.push(b' ');
        self.0.extend_from_slice(name.as_bytes());
        self.0.push(b'=');
        self.0.extend_from_slice(value);
    }

    fn text(&mut self, name: &str, value: &[u8]) {
        self.field(name, String::from_utf8_lossy(value).as_bytes());
    }

    fn number(&mut self, name: &str, value: u64) {
        self.field(name, Digits::of_u64(value).as_bytes());
    }

    fn count(&mut self, name: &str, value: usize) {
        self.number(name, value as u64);
    }

    fn signed(&mut self, name: &str, value: i64) {
        self.field(name, Digits::of(value).as_bytes());
    }

    fn display(&mut self, name: &str, value: impl Display) {
        self.field(name, b"");
        write!(self.0, "{value}").expect("writing to a vector cannot fail");
    }
}
