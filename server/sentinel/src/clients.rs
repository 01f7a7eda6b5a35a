//! The clients that are connected to this sentinel: their input, replies and subscriptions.

use crate::commands::Call;
use crate::sentinel::Sentinel;
use dovetail_acl::User;
use dovetail_base::glob::{self, CaseFold};
use dovetail_base::{ConnId, Endpoint, Micros};
use dovetail_resp::{Args, Limits, Parser, Protocol, Reply, ReplyBuf, Stop};
use dovetail_seam::machine::Action;
use dovetail_seam::poller::{Close, SocketInfo};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The longest argument of a command; no command needs more.
const WORD_BYTES_MAX: u64 = 16 * 1024;
/// The largest incomplete request that is kept.
const INPUT_BYTES_MAX: usize = 1024 * 1024;
/// A client with more unsent output than this is closed.
const OUTPUT_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The state of a connected client.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) number: u64,
    pub(crate) socket_info: SocketInfo,
    pub(crate) since: Micros,
    pub(crate) last_active: Micros,
    pub(crate) name: Vec<u8>,
    /// Name and version of its client library, as CLIENT SETINFO sets them.
    pub(crate) library: [Vec<u8>; 2],
    /// The name of the client's last command, as rules name it.
    pub(crate) last_command: String,
    pub(crate) protocol: Protocol,
    /// The user whose rules apply to it.
    pub(crate) user: Rc<User>,
    pub(crate) is_authenticated: bool,
    pub(crate) channels: BTreeSet<Vec<u8>>,
    pub(crate) patterns: BTreeSet<Vec<u8>>,
    input: Vec<u8>,
    parser: Parser,
    output: ReplyBuf,
    unsent: usize,
    is_closing: bool,
}

impl Client {
    /// The number of channels and patterns it is subscribed to.
    pub(crate) fn subscriptions(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }
}

/// All clients.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    pub(crate) by_id: BTreeMap<ConnId, Client>,
    pub(crate) clients_max: usize,
    /// Whether clients of other machines are refused while there is no password.
    protected_mode: bool,
    /// Clients accepted and commands run since the start.
    pub(crate) accepted_total: u64,
    pub(crate) commands_total: u64,
    /// Clients with output to send this turn.
    to_send: Vec<ConnId>,
    /// Requests to the event loop.
    pub(crate) actions: Vec<Action>,
}

impl Clients {
    /// No clients yet.
    pub(crate) fn new(clients_max: usize, protected_mode: bool) -> Self {
        Self {
            clients_max,
            protected_mode,
            ..Self::default()
        }
    }

    /// In protected mode a sentinel without a password accepts only clients of the same machine.
    fn is_refused_by_protected_mode(&self, peer: &Endpoint, needs_login: bool) -> bool {
        self.protected_mode && !needs_login && !peer.is_local()
    }

    /// The client has closed its sending side: closes the connection once all replies are sent.
    pub(crate) fn close_after_replies(&mut self, conn: ConnId) {
        self.close_client(conn, Close::Graceful);
    }

    /// Closes a client.
    pub(crate) fn close_client(&mut self, conn: ConnId, how: Close) {
        if let Some(client) = self.by_id.get_mut(&conn) {
            client.is_closing = true;
            self.actions.push(Action::Close(conn, how));
        }
    }

    /// Removes a client whose connection has ended.
    pub(crate) fn forget_client(&mut self, conn: ConnId) {
        self.by_id.remove(&conn);
    }

    /// Records how many bytes of output are unsent; a client that does not read them is closed.
    pub(crate) fn note_unsent(&mut self, conn: ConnId, unsent: usize) {
        if let Some(client) = self.by_id.get_mut(&conn) {
            client.unsent = unsent;
            if unsent > OUTPUT_BYTES_MAX && !client.is_closing {
                self.close_client(conn, Close::Now);
            }
        }
    }

    /// Sends a message to all subscribers of `channel`; returns how many messages were sent.
    pub(crate) fn publish(&mut self, channel: &[u8], text: &[u8]) -> usize {
        let mut sent = 0;
        for (conn, client) in &mut self.by_id {
            if client.is_closing || client.subscriptions() == 0 {
                continue;
            }
            let before = sent;
            let protocol = client.protocol;
            let mut reply = Reply {
                buf: &mut client.output,
                protocol,
            };
            if client.channels.contains(channel) {
                message(&mut reply, &[b"message", channel, text]);
                sent += 1;
            }
            let matches = |pattern: &&Vec<u8>| glob::matches(pattern, channel, CaseFold::Sensitive);
            for pattern in client.patterns.iter().filter(matches) {
                message(&mut reply, &[b"pmessage", pattern, channel, text]);
                sent += 1;
            }
            if sent > before {
                self.to_send.push(*conn);
            }
        }
        sent
    }

    /// Hands replies and messages to the poller.
    pub(crate) fn flush(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        for conn in std::mem::take(&mut self.to_send) {
            if let Some(client) = self.by_id.get_mut(&conn)
                && !client.output.is_empty()
            {
                let unsent = send(conn, &mut client.output);
                self.note_unsent(conn, unsent);
            }
        }
    }
}

/// The error for a client from another machine in protected mode.
const PROTECTED_MODE_ERROR: &[u8] = b"DENIED This sentinel is in protected mode and has no password: it accepts \
    only clients of the same machine. Set a password with 'requirepass', or turn protected mode off with \
    'protected-mode no' in its configuration file.";

fn message(reply: &mut Reply<'_>, words: &[&[u8]]) {
    reply.push(words.len());
    for word in words {
        reply.bulk(word);
    }
}

impl Sentinel {
    /// A client has connected.
    pub(crate) fn on_accepted(&mut self, conn: ConnId, socket_info: SocketInfo) {
        let now = self.now.monotonic;
        let user = Rc::clone(self.acl.default_user());
        let needs_login = user.needs_login();
        let clients = &mut self.clients;
        clients.accepted_total += 1;
        let client = Client {
            number: clients.accepted_total,
            socket_info,
            since: now,
            last_active: now,
            name: Vec::new(),
            library: Default::default(),
            last_command: "NULL".to_owned(),
            protocol: Protocol::Resp2,
            user,
            is_authenticated: !needs_login,
            channels: BTreeSet::new(),
            patterns: BTreeSet::new(),
            input: Vec::new(),
            parser: Parser::default(),
            output: ReplyBuf::new(),
            unsent: 0,
            is_closing: false,
        };
        let is_refused =
            clients.is_refused_by_protected_mode(&client.socket_info.peer, needs_login);
        clients.by_id.insert(conn, client);
        if clients.by_id.len() > clients.clients_max {
            self.refuse(conn, b"ERR max number of clients reached");
        } else if is_refused {
            self.refuse(conn, PROTECTED_MODE_ERROR);
        }
    }

    /// Sends an error and closes the client.
    fn refuse(&mut self, conn: ConnId, why: &[u8]) {
        if let Some(client) = self.clients.by_id.get_mut(&conn) {
            let protocol = client.protocol;
            let buf = &mut client.output;
            Reply { buf, protocol }.error(why);
            self.clients.to_send.push(conn);
            self.clients.close_client(conn, Close::Graceful);
        }
    }

    /// A client has sent bytes: runs every complete request.
    pub(crate) fn on_client_bytes(&mut self, conn: ConnId, bytes: &[u8]) {
        let now = self.now.monotonic;
        let Some(client) = self.clients.by_id.get_mut(&conn) else {
            return;
        };
        client.last_active = now;
        client.input.extend_from_slice(bytes);
        let mut input = std::mem::take(&mut client.input);
        let mut parser = std::mem::take(&mut client.parser);
        // The offset at which the first incomplete request begins.
        let mut begun = 0;
        loop {
            let client = self
                .clients
                .by_id
                .get(&conn)
                .filter(|client| !client.is_closing);
            let Some(client) = client else { return };
            let limits = Limits {
                word_bytes_max: WORD_BYTES_MAX,
                authenticated: client.is_authenticated,
            };
            match parser.advance(&mut input, &limits) {
                Stop::Request => {
                    let words = parser.finish();
                    let (spans, large) = parser.words();
                    self.run(conn, Args::new(&input, &spans[words], large));
                    parser.forget();
                    begun = parser.position();
                }
                Stop::NeedMore if input.len() - begun <= INPUT_BYTES_MAX => break,
                Stop::Bad(error) => return self.refuse(conn, &error.line()),
                // `Inline` and `Large` cannot be served: requests run one by one, and no argument of a
                // sentinel command is that long.
                Stop::NeedMore | Stop::Inline | Stop::Large { .. } => {
                    return self.refuse(conn, b"ERR Protocol error: the request is too long");
                }
            }
        }
        input.drain(..begun);
        parser.cut(begun);
        if let Some(client) = self.clients.by_id.get_mut(&conn) {
            (client.input, client.parser) = (input, parser);
        }
    }

    fn run(&mut self, conn: ConnId, args: Args<'_>) {
        let Some(client) = self.clients.by_id.get_mut(&conn) else {
            return;
        };
        let protocol = client.protocol;
        let mut buf = std::mem::take(&mut client.output);
        self.clients.commands_total += 1;
        let reply = Reply {
            buf: &mut buf,
            protocol,
        };
        self.execute(Call { conn, args, reply });
        if let Some(client) = self.clients.by_id.get_mut(&conn) {
            // The command may have published messages to its own client: they follow the reply.
            buf.append(&mut client.output);
            client.output = buf;
            self.clients.to_send.push(conn);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protected_mode_refuses_other_machines_while_there_is_no_password() {
        let stranger = Endpoint::Ip(([10, 0, 0, 7], 5000).into());
        let neighbour = Endpoint::Ip(([127, 0, 0, 1], 5000).into());
        for (needs_login, protected_mode, is_refused) in [
            (false, true, true),
            (true, true, false),
            (false, false, false),
        ] {
            let clients = Clients::new(10, protected_mode);
            let refuses = |peer| clients.is_refused_by_protected_mode(peer, needs_login);
            assert_eq!([&stranger, &neighbour].map(refuses), [is_refused, false]);
        }
    }
}
