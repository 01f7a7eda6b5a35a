//! Describes a connection in one line, for CLIENT LIST and CLIENT INFO.

use super::connection::Conn;
use super::session::{NO_COMMAND, SessionFlags};
use crate::pubsub::Topic;
use crate::tracking::Tracking;
use dovetail_base::Now;
use dovetail_command::CommandTable;
use dovetail_resp::Protocol;

/// Returns the line, without a line end.
#[must_use]
pub(crate) fn describe(
    conn: &Conn,
    tracking: &Tracking,
    commands: &CommandTable,
    now: Now,
) -> String {
    let session = &conn.session;
    let channels = session.subscriptions.count(Topic::Channel);
    let patterns = session.subscriptions.count(Topic::Pattern);
    let shards = session.subscriptions.count(Topic::Shard);
    let multi = session.transaction().multi();
    let queued = multi.map_or(-1, |multi| multi.queue().len().cast_signed());
    let command = match session.last_command {
        NO_COMMAND => "NULL",
        row => &commands.row(row).full_name,
    };
    let redirects = session.flags.intersects(SessionFlags::CAPA_REDIRECT);
    let is_resp3 = session.protocol == Protocol::Resp3;
    let text = String::from_utf8_lossy;

    format!(
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={}{} db={} sub={channels} psub={patterns} \
         ssub={shards} multi={queued} watch={} qbuf={} qbuf-free={} argv-mem={} multi-mem={} rbs={} rbp={} obl={} \
         oll={} omem={} tot-mem={} events={} cmd={command} user={} redir={} resp={} lib-name={} lib-ver={} \
         io-thread=0 tot-net-in={} tot-net-out={} tot-cmds={}",
        session.client_id,
        session.peer_text(),
        session.socket_info.local,
        session.socket_info.descriptor,
        text(&session.name),
        now.monotonic.minus(session.created).as_secs(),
        now.monotonic.minus(session.last_active).as_secs(),
        session.flag_letters(),
        if redirects { " capa=r" } else { "" },
        session.db.0,
        session.transaction().watched().len(),
        conn.input.len(),
        conn.input.room(),
        conn.input.args_memory() + session.blocked_args_bytes,
        multi.map_or(0, |multi| multi.memory()),
        conn.output.capacity(),
        conn.output.capacity(),
        conn.output.len(),
        usize::from(conn.unsent > 0) + conn.delayed.len(),
        conn.unsent + conn.delayed.bytes(),
        conn.memory(),
        if conn.unsent > 0 { "rw" } else { "r" },
        text(session.user_name()),
        tracking.redirect(conn.id),
        if is_resp3 { 3 } else { 2 },
        text(&session.lib_name),
        text(&session.lib_ver),
        session.bytes_in,
        session.bytes_out,
        session.commands,
    )
}
