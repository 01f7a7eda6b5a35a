//! The commands that a sentinel serves.

mod alter;
mod connection;
mod describe;
mod info;
mod query;
mod rights;
mod server;
mod table;
mod users;

pub use rights::catalog;

use crate::sentinel::Sentinel;
use crate::watch::Watch;
use crate::watcher::Watcher;
use dovetail_base::ConnId;
use dovetail_resp::{Args, HTTP_WARNING, Protocol, Reply, is_http};
use dovetail_seam::log_event;
use dovetail_seam::poller::Close;
use table::{COMMANDS, Command};

/// A request of a client, and the buffer for its reply.
#[derive(Debug)]
pub(crate) struct Call<'a> {
    pub(crate) conn: ConnId,
    pub(crate) args: Args<'a>,
    pub(crate) reply: Reply<'a>,
}

/// An error reply, including its prefix such as `ERR`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ErrorReply(pub(crate) String);

impl ErrorReply {
    /// An error with the prefix `ERR`.
    pub(crate) fn new(text: impl AsRef<str>) -> Self {
        Self(format!("ERR {}", text.as_ref()))
    }

    fn arity(name: &str) -> Self {
        Self::new(format!("wrong number of arguments for '{name}' command"))
    }
}

/// The result of a command: `Ok` if it has written its reply.
pub(crate) type CommandResult = Result<(), ErrorReply>;

/// An argument as text.
pub(crate) fn text(word: &[u8]) -> String {
    String::from_utf8_lossy(word).into_owned()
}

/// How many bytes of unknown arguments an error repeats.
const REPEATED_BYTES_MAX: usize = 128;

impl Sentinel {
    /// Runs a request and writes its reply.
    pub(crate) fn execute(&mut self, mut call: Call<'_>) {
        if is_http(call.args.get(0)) {
            self.watcher
                .world
                .host
                .log(log_event::HTTP_REFUSED, HTTP_WARNING);
            return self.clients.close_client(call.conn, Close::Now);
        }
        if let Err(ErrorReply(line)) = self.try_execute(&mut call) {
            call.reply.error(line.as_bytes());
        }
    }

    fn try_execute(&mut self, call: &mut Call<'_>) -> CommandResult {
        let (command, full_name) = resolve(&call.args)?;
        if !command.takes(call.args.len()) {
            return Err(ErrorReply::arity(&full_name));
        }
        let client = self.clients.by_id.get_mut(&call.conn);
        let client = client.ok_or_else(|| ErrorReply::new("the client is not connected"))?;
        client.last_command.clone_from(&full_name);
        if !client.is_authenticated && !command.needs_no_login() {
            return Err(ErrorReply("NOAUTH Authentication required.".to_owned()));
        }
        let is_listener = client.subscriptions() > 0 && client.protocol == Protocol::Resp2;
        self.check_rights(call, &full_name)?;
        if is_listener && !full_name.ends_with("subscribe") && full_name != "ping" {
            return Err(ErrorReply::new(format!(
                "Can't execute '{full_name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
                 allowed in this context"
            )));
        }
        (command.run)(self, call)
    }

    /// A command that needs a subcommand, without one.
    fn no_subcommand(&mut self, call: &mut Call<'_>) -> CommandResult {
        Err(ErrorReply::arity(&text(call.args.get(0)).to_lowercase()))
    }
}

/// The watch of the primary that a subcommand of SENTINEL names first.
fn named<'w>(watcher: &'w Watcher, call: &Call<'_>) -> Result<&'w Watch, ErrorReply> {
    let found = watcher.by_name(call.args.get(2));
    found.ok_or_else(|| ErrorReply::new("No such master with that name"))
}

/// Finds the command or subcommand of a request, and the name of it that rules use.
fn resolve(args: &Args<'_>) -> Result<(&'static Command, String), ErrorReply> {
    let (command, name) = find(COMMANDS, args.get(0)).ok_or_else(|| unknown(args))?;
    let Some(word) = args.try_get(1).filter(|_| !command.subcommands.is_empty()) else {
        return Ok((command, name.to_owned()));
    };
    let Some((subcommand, subname)) = find(command.subcommands, word) else {
        let word = text(&word[..word.len().min(REPEATED_BYTES_MAX)]);
        let container = name.to_uppercase();
        let line = format!("unknown subcommand '{word}'. Try {container} HELP.");
        return Err(ErrorReply::new(line));
    };
    Ok((subcommand, format!("{name}|{subname}")))
}

/// Finds a command by any of its names. Returns that name, too.
fn find(table: &'static [Command], name: &[u8]) -> Option<(&'static Command, &'static str)> {
    table.iter().find_map(|command| {
        let mut names = std::iter::once(&command.name).chain(command.aliases);
        let known = names.find(|known| known.as_bytes().eq_ignore_ascii_case(name));
        known.map(|known| (command, *known))
    })
}

fn unknown(args: &Args<'_>) -> ErrorReply {
    let cut = |word: &[u8]| text(&word[..word.len().min(REPEATED_BYTES_MAX)]);
    let mut line = format!(
        "unknown command '{}', with args beginning with: ",
        cut(args.get(0))
    );
    for word in args.iter_from(1) {
        if line.len() >= REPEATED_BYTES_MAX {
            break;
        }
        line.push_str(&format!("'{}' ", cut(word)));
    }
    ErrorReply::new(line)
}
