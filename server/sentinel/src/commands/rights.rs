//! Whether the rules of a client's user allow a request.

use super::table::{COMMANDS, Command};
use super::{Call, ErrorReply, text};
use crate::clients::Client;
use crate::sentinel::Sentinel;
use dovetail_acl::{Catalog, CommandFacts, Denied, DeniedFor, DeniedIn, Selector, User};
use dovetail_base::ConnId;
use dovetail_resp::Args;
use dovetail_seam::poller::Close;
use std::rc::Rc;

/// A command or subcommand under one of its names.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// The name that rules use, such as `sentinel|masters`.
    pub(crate) full_name: String,
    /// The position of the container, if it is a subcommand.
    container: Option<u16>,
    pub(crate) command: &'static Command,
}

/// All commands and subcommands. As in Redis, each name of a subcommand has a permission of its own.
pub(crate) fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    for command in COMMANDS {
        let container = u16::try_from(rows.len()).ok();
        let name = |name: &str| name.to_owned();
        rows.push(Row {
            full_name: name(command.name),
            container: None,
            command,
        });
        for sub in command.subcommands {
            let names = std::iter::once(&sub.name).chain(sub.aliases);
            rows.extend(names.map(|name| Row {
                full_name: format!("{}|{name}", command.name),
                container,
                command: sub,
            }));
        }
    }
    rows
}

/// The commands of a sentinel, as the rules of its users name them.
#[must_use]
pub fn catalog() -> Catalog {
    let rows = rows();
    let facts = rows.iter().map(|row| CommandFacts {
        name: &row.full_name,
        container: row.container,
        categories: row.command.categories,
        needs_no_login: row.command.needs_no_login(),
    });
    Catalog::new(&facts.collect::<Vec<_>>(), |_| false)
}

/// The first channel or pattern in a request that the selector does not allow.
fn forbidden_channel<'a>(selector: &Selector, command: &str, args: &Args<'a>) -> Option<&'a [u8]> {
    let mut names = args.iter_from(1);
    match command {
        "subscribe" => names.find(|name| !selector.allows_channel(name)),
        "publish" => names.next().filter(|name| !selector.allows_channel(name)),
        "psubscribe" => names.find(|name| !selector.allows_channel_pattern(name)),
        _ => None,
    }
}

impl Sentinel {
    /// What `user` may not do with this request, and its name; `None` if everything is allowed.
    pub(super) fn denial(
        &self,
        user: &User,
        full_name: &str,
        args: &Args<'_>,
    ) -> Option<(DeniedFor, Vec<u8>)> {
        if user.is_unrestricted() {
            return None;
        }
        let command = self.acl.command(full_name.as_bytes());
        let denial = |selector: &Selector| {
            if !command.is_some_and(|it| selector.allows_command(it, args.try_get(1))) {
                return Some((DeniedFor::Command, full_name.into()));
            }
            let channel = forbidden_channel(selector, full_name, args)?;
            Some((DeniedFor::Channel, channel.to_vec()))
        };
        let denials: Option<Vec<_>> = user.selectors().iter().map(denial).collect();
        // If several selectors refuse it, the error names the one that allows the most.
        denials?.into_iter().max_by_key(|(reason, _)| *reason)
    }

    /// Refuses a request that the rules of the client's user do not allow, and notes it for ACL LOG.
    pub(super) fn check_rights(
        &mut self,
        call: &Call<'_>,
        full_name: &str,
    ) -> Result<(), ErrorReply> {
        let client = self.clients.by_id.get(&call.conn);
        let Some(user) = client.map(|client| Rc::clone(&client.user)) else {
            return Ok(());
        };
        let Some((reason, object)) = self.denial(&user, full_name, &call.args) else {
            return Ok(());
        };
        let line = format!("NOPERM {}", text(&reason.reason(&user, &object)));
        self.note_denial(call.conn, reason, &object, user.name());
        Err(ErrorReply(line))
    }

    /// Adds a denied request or login to ACL LOG.
    pub(super) fn note_denial(
        &mut self,
        conn: ConnId,
        reason: DeniedFor,
        object: &[u8],
        user: &[u8],
    ) {
        let client = self.client_lines(|id, _| id == conn);
        let denied = Denied {
            reason,
            context: DeniedIn::Request,
            object: object.into(),
            user: user.into(),
        };
        let most = self.security.acllog_max_len;
        let client = client.trim_end().to_owned();
        self.acl.log.note(denied, client, self.now, most);
    }

    /// Call after any change of the users: their rules apply to the next request of each client. Closes the clients
    /// whose user is gone, or may no longer listen to one of their channels.
    pub(super) fn update_users(&mut self) {
        let needs_login = self.acl.default_user().needs_login();
        let mut lost = Vec::new();
        for (conn, client) in &mut self.clients.by_id {
            client.is_authenticated |= !needs_login;
            match self.acl.find(client.user.name()) {
                Some(user) if may_listen(client, user) => client.user = Rc::clone(user),
                _ => lost.push(*conn),
            }
        }
        for conn in lost {
            self.clients.close_client(conn, Close::Graceful);
        }
    }
}

/// Whether `user` may listen to all channels and patterns that the client is subscribed to.
pub(super) fn may_listen(client: &Client, user: &User) -> bool {
    user.may_listen(client.channels.iter(), client.patterns.iter())
}
