//! Commands about the client's own connection: AUTH, HELLO, CLIENT, PING and the subscriptions.

use super::rights::may_listen;
use super::{Call, CommandResult, ErrorReply, text};
use crate::clients::Client;
use crate::sentinel::Sentinel;
use dovetail_acl::{DEFAULT_USER, DeniedFor};
use dovetail_base::ConnId;
use dovetail_resp::Protocol;
use dovetail_seam::poller::Close;
use std::rc::Rc;

const SYNTAX: &str = "syntax error";

impl Sentinel {
    /// PING [message]
    pub(super) fn ping_back(&mut self, call: &mut Call<'_>) -> CommandResult {
        let client = self.caller(call)?;
        let is_listener = client.subscriptions() > 0 && client.protocol == Protocol::Resp2;
        match (call.args.len(), is_listener) {
            (1 | 2, true) => {
                call.reply.array(2);
                call.reply.bulk(b"pong");
                call.reply.bulk(call.args.try_get(1).unwrap_or(b""));
            }
            (1, false) => call.reply.simple("PONG"),
            (2, false) => call.reply.bulk(call.args.get(1)),
            _ => return Err(ErrorReply::arity("ping")),
        }
        Ok(())
    }

    pub(super) fn caller(&mut self, call: &Call<'_>) -> Result<&mut Client, ErrorReply> {
        let client = self.clients.by_id.get_mut(&call.conn);
        client.ok_or_else(|| ErrorReply::new("the client is not connected"))
    }

    /// AUTH [username] password
    pub(super) fn auth(&mut self, call: &mut Call<'_>) -> CommandResult {
        match call.args.len() {
            2 if self.acl.default_user().has_no_password() => Err(ErrorReply::new(
                "AUTH <password> called without any password configured for the default user. Are \
                 you sure your configuration is correct?",
            )),
            2 => self.log_client_in(call, DEFAULT_USER, call.args.get(1)),
            3 => self.log_client_in(call, call.args.get(1), call.args.get(2)),
            _ => Err(ErrorReply::new(SYNTAX)),
        }?;
        call.reply.ok();
        Ok(())
    }

    fn log_client_in(&mut self, call: &Call<'_>, user: &[u8], password: &[u8]) -> CommandResult {
        let Some(user) = self.acl.authenticate(user, password).map(Rc::clone) else {
            self.note_denial(call.conn, DeniedFor::Login, b"AUTH", user);
            let line = "WRONGPASS invalid username-password pair or user is disabled.";
            return Err(ErrorReply(line.to_owned()));
        };
        let client = self.caller(call)?;
        let may_go_on = may_listen(client, &user);
        (client.user, client.is_authenticated) = (user, true);
        if !may_go_on {
            // The other user, whom the client was before, was allowed to listen.
            self.clients.close_client(call.conn, Close::Graceful);
        }
        Ok(())
    }

    /// HELLO [protover [AUTH username password] [SETNAME clientname]]
    pub(super) fn hello(&mut self, call: &mut Call<'_>) -> CommandResult {
        let protocol = match call.args.try_get(1) {
            None => self.caller(call)?.protocol,
            Some(b"2") => Protocol::Resp2,
            Some(b"3") => Protocol::Resp3,
            Some(word) if text(word).parse::<i64>().is_err() => {
                return Err(ErrorReply::new(
                    "Protocol version is not an integer or out of range",
                ));
            }
            Some(_) => {
                return Err(ErrorReply(
                    "NOPROTO unsupported protocol version".to_owned(),
                ));
            }
        };
        let (mut at, mut name) = (2, None);
        while let Some(option) = call.args.try_get(at) {
            let words = (call.args.try_get(at + 1), call.args.try_get(at + 2));
            at += match (option.to_ascii_lowercase().as_slice(), words) {
                (b"auth", (Some(user), Some(password))) => {
                    self.log_client_in(call, user, password)?;
                    3
                }
                (b"setname", (Some(word), _)) => {
                    name = Some(client_name(word)?);
                    2
                }
                _ => {
                    let line = format!("Syntax error in HELLO option '{}'", text(option));
                    return Err(ErrorReply::new(line));
                }
            };
        }
        let client = self.caller(call)?;
        if !client.is_authenticated {
            return Err(ErrorReply(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
                 HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
                 select the RESP protocol version at the same time"
                    .to_owned(),
            ));
        }
        client.protocol = protocol;
        client.name = name.unwrap_or_else(|| std::mem::take(&mut client.name));
        let number = client.number;
        call.reply.protocol = protocol;
        let reply = &mut call.reply;
        reply.map(6);
        for (field, value) in [("server", "redis"), ("version", self.version)] {
            reply.bulk(field.as_bytes());
            reply.bulk(value.as_bytes());
        }
        reply.bulk(b"proto");
        reply.integer(if protocol == Protocol::Resp3 { 3 } else { 2 });
        reply.bulk(b"id");
        reply.integer(i64::try_from(number).unwrap_or(i64::MAX));
        reply.bulk(b"mode");
        reply.bulk(b"sentinel");
        reply.bulk(b"modules");
        reply.array(0);
        Ok(())
    }

    /// CLIENT ID
    pub(super) fn client_id(&mut self, call: &mut Call<'_>) -> CommandResult {
        let number = self.caller(call)?.number;
        call.reply
            .integer(i64::try_from(number).unwrap_or(i64::MAX));
        Ok(())
    }

    /// CLIENT GETNAME
    pub(super) fn client_getname(&mut self, call: &mut Call<'_>) -> CommandResult {
        let name = self.caller(call)?.name.clone();
        match name.is_empty() {
            true => call.reply.null(),
            false => call.reply.bulk(&name),
        }
        Ok(())
    }

    /// CLIENT SETNAME name
    pub(super) fn client_setname(&mut self, call: &mut Call<'_>) -> CommandResult {
        self.caller(call)?.name = client_name(call.args.get(2))?;
        call.reply.ok();
        Ok(())
    }

    /// CLIENT SETINFO option value
    pub(super) fn client_setinfo(&mut self, call: &mut Call<'_>) -> CommandResult {
        let value = client_name(call.args.get(3))?;
        let at = match call.args.get(2).to_ascii_lowercase().as_slice() {
            b"lib-name" => 0,
            b"lib-ver" => 1,
            other => {
                let line = format!("Unrecognized option '{}'", text(other));
                return Err(ErrorReply::new(line));
            }
        };
        self.caller(call)?.library[at] = value;
        call.reply.ok();
        Ok(())
    }

    /// CLIENT INFO
    pub(super) fn client_info(&mut self, call: &mut Call<'_>) -> CommandResult {
        let conn = call.conn;
        let line = self.client_lines(|id, _| id == conn);
        call.reply.verbatim("txt", line.as_bytes());
        Ok(())
    }

    /// CLIENT LIST
    pub(super) fn client_list(&mut self, call: &mut Call<'_>) -> CommandResult {
        let lines = self.client_lines(|_, _| true);
        call.reply.verbatim("txt", lines.as_bytes());
        Ok(())
    }

    /// CLIENT NO-EVICT and NO-TOUCH: a sentinel evicts no clients, and has no keys.
    pub(super) fn client_flag(&mut self, call: &mut Call<'_>) -> CommandResult {
        call.reply.ok();
        Ok(())
    }

    pub(super) fn client_lines(&self, is_shown: impl Fn(ConnId, &Client) -> bool) -> String {
        let now = self.now.monotonic;
        let shown = self
            .clients
            .by_id
            .iter()
            .filter(|(id, client)| is_shown(**id, client));
        shown.map(|(_, client)| {
            let [library, version] = &client.library;
            format!(
                "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db=0 sub={} psub={} \
                 ssub=0 multi=-1 cmd={} user={} redir=-1 resp={} lib-name={} lib-ver={}\n",
                client.number,
                client.socket_info.peer,
                client.socket_info.local,
                client.socket_info.descriptor,
                text(&client.name),
                now.minus(client.since).as_secs(),
                now.minus(client.last_active).as_secs(),
                if client.subscriptions() > 0 { 'P' } else { 'N' },
                client.channels.len(),
                client.patterns.len(),
                client.last_command,
                text(client.user.name()),
                if client.protocol == Protocol::Resp3 { 3 } else { 2 },
                text(library),
                text(version),
            )
        })
        .collect()
    }

    /// CLIENT KILL address | filter value [filter value ...]
    pub(super) fn client_kill(&mut self, call: &mut Call<'_>) -> CommandResult {
        let is_old_form = call.args.len() == 3;
        let words: Vec<String> = call.args.iter_from(2).map(text).collect();
        let filters: Vec<(String, &str)> = match &words[..] {
            [address] => vec![("addr".to_owned(), address), ("skipme".to_owned(), "no")],
            words if words.len() % 2 == 0 => {
                let pairs = words.chunks(2);
                pairs
                    .map(|pair| (pair[0].to_ascii_lowercase(), pair[1].as_str()))
                    .collect()
            }
            _ => return Err(ErrorReply::new(SYNTAX)),
        };
        let known = ["addr", "laddr", "id", "type", "user", "skipme"];
        if filters
            .iter()
            .any(|(name, _)| !known.contains(&name.as_str()))
        {
            return Err(ErrorReply::new(SYNTAX));
        }
        let spares_caller = !filters.contains(&("skipme".to_owned(), "no"));
        let is_meant = |client: &Client| {
            filters.iter().all(|(name, value)| match name.as_str() {
                "addr" => client.socket_info.peer.to_string() == *value,
                "laddr" => client.socket_info.local.to_string() == *value,
                "id" => client.number.to_string() == *value,
                "type" => (*value == "pubsub") == (client.subscriptions() > 0),
                "user" => client.user.name() == value.as_bytes(),
                _ => true,
            })
        };
        let all = self.clients.by_id.iter();
        let meant = all.filter(|(id, it)| is_meant(it) && !(spares_caller && **id == call.conn));
        let meant: Vec<ConnId> = meant.map(|(id, _)| *id).collect();
        for conn in &meant {
            let is_caller = *conn == call.conn;
            self.clients.close_client(
                *conn,
                if is_caller {
                    Close::Graceful
                } else {
                    Close::Now
                },
            );
        }
        match (is_old_form, meant.len()) {
            (true, 0) => return Err(ErrorReply::new("No such client")),
            (true, _) => call.reply.ok(),
            (false, count) => call.reply.count(count),
        }
        Ok(())
    }

    /// SUBSCRIBE channel [channel ...]
    pub(super) fn subscribe(&mut self, call: &mut Call<'_>) -> CommandResult {
        for channel in call.args.iter_from(1) {
            self.caller(call)?.channels.insert(channel.to_vec());
            self.confirm(call, "subscribe", Some(channel))?;
        }
        Ok(())
    }

    /// PSUBSCRIBE pattern [pattern ...]
    pub(super) fn psubscribe(&mut self, call: &mut Call<'_>) -> CommandResult {
        for pattern in call.args.iter_from(1) {
            self.caller(call)?.patterns.insert(pattern.to_vec());
            self.confirm(call, "psubscribe", Some(pattern))?;
        }
        Ok(())
    }

    /// UNSUBSCRIBE [channel [channel ...]]
    pub(super) fn unsubscribe(&mut self, call: &mut Call<'_>) -> CommandResult {
        let mut left: Vec<Vec<u8>> = call.args.iter_from(1).map(<[u8]>::to_vec).collect();
        if left.is_empty() {
            left = self.caller(call)?.channels.iter().cloned().collect();
        }
        for channel in &left {
            self.caller(call)?.channels.remove(channel);
            self.confirm(call, "unsubscribe", Some(channel))?;
        }
        match left.is_empty() {
            true => self.confirm(call, "unsubscribe", None),
            false => Ok(()),
        }
    }

    /// PUNSUBSCRIBE [pattern [pattern ...]]
    pub(super) fn punsubscribe(&mut self, call: &mut Call<'_>) -> CommandResult {
        let mut left: Vec<Vec<u8>> = call.args.iter_from(1).map(<[u8]>::to_vec).collect();
        if left.is_empty() {
            left = self.caller(call)?.patterns.iter().cloned().collect();
        }
        for pattern in &left {
            self.caller(call)?.patterns.remove(pattern);
            self.confirm(call, "punsubscribe", Some(pattern))?;
        }
        match left.is_empty() {
            true => self.confirm(call, "punsubscribe", None),
            false => Ok(()),
        }
    }

    fn confirm(&mut self, call: &mut Call<'_>, what: &str, name: Option<&[u8]>) -> CommandResult {
        let left = self.caller(call)?.subscriptions();
        call.reply.push(3);
        call.reply.bulk(what.as_bytes());
        match name {
            Some(name) => call.reply.bulk(name),
            None => call.reply.null(),
        }
        call.reply.count(left);
        Ok(())
    }
}

fn client_name(word: &[u8]) -> Result<Vec<u8>, ErrorReply> {
    match word.iter().all(u8::is_ascii_graphic) {
        true => Ok(word.to_vec()),
        false => Err(ErrorReply::new(
            "Client names cannot contain spaces, newlines or special characters.",
        )),
    }
}
