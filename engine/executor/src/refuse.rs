//! Refusing a request of a client: the error, and what becomes of its transaction.

use super::requests::RequestEnd;
use super::slots::is_redirection;
use super::{CommandRunner, Flow};
use dovetail_context::command::modes::unwatch_all;
use dovetail_context::command::table::LookupError;
use dovetail_context::command::{CmdError, CommandId};
use dovetail_context::conn::SessionFlags;
use dovetail_resp::{Args, HTTP_WARNING, is_http};
use dovetail_seam::log_event;

/// The error for an unknown command repeats at most this much of its arguments.
const UNKNOWN_WORDS_BYTES: usize = 128;

impl CommandRunner<'_> {
    /// Replies with an error instead of running the command. Inside MULTI, EXEC will fail because of it.
    #[cold]
    pub(super) fn refuse(&mut self, command: CommandId, error: &CmdError) -> RequestEnd {
        self.ctx.observed.commands[usize::from(command)].rejected += 1;
        if self.runs_queue(command) {
            return self.refuse_exec(command, error);
        }
        self.mark_transaction_failed();
        self.send_refusal(Some(command), error)
    }

    /// Refuses an EXEC, which ends the transaction if there is one.
    fn refuse_exec(&mut self, command: CommandId, error: &CmdError) -> RequestEnd {
        let session = self.ctx.session();
        session.multi = None;
        session.flags.clear(SessionFlags::MULTI);
        unwatch_all(&mut self.ctx);
        self.ctx.clients.update_memory(self.ctx.conn);
        debug_assert!(
            self.runs_queue(command),
            "only EXEC ends a transaction that is refused"
        );
        if is_redirection(error) {
            return self.send_refusal(Some(command), error);
        }
        let text = error.to_string();
        let reason = text.strip_prefix("ERR ").unwrap_or(&text);
        let text = format!("EXECABORT Transaction discarded because of: {reason}");
        self.send_refusal(Some(command), &CmdError::text(text))
    }

    /// Replies with the error to a command, or to a request that names none.
    fn send_refusal(&mut self, command: Option<CommandId>, error: &CmdError) -> RequestEnd {
        let mark = self.ctx.reply.buf.mark();
        self.reply_with_error(error);
        let session = self.ctx.session();
        if session.flags.intersects(SessionFlags(
            SessionFlags::REPLY_OFF.0 | SessionFlags::REPLY_SKIP_NEXT.0,
        )) {
            session.flags.clear(SessionFlags::REPLY_SKIP_NEXT);
            self.ctx.reply.buf.truncate(mark);
        } else if session.flags.intersects(SessionFlags::REPLICA) {
            return self.disconnect_replica(command, &[b"-", &*error.line()].concat());
        }
        RequestEnd::Done(Flow::Continue)
    }

    fn mark_transaction_failed(&mut self) {
        let session = self.ctx.session();
        if let Some(multi) = &mut session.multi {
            multi.broken = true;
        }
    }

    /// Refuses a request for an unknown command, or with the wrong number of arguments.
    #[cold]
    pub(super) fn refuse_malformed(
        &mut self,
        command: Result<CommandId, LookupError>,
        args: &Args<'_>,
    ) -> RequestEnd {
        let flags = self.ctx.session().flags;
        if flags.intersects(SessionFlags::CLOSING) {
            return RequestEnd::Done(Flow::Halt);
        }
        if flags.intersects(SessionFlags::TRACKING) {
            self.begin_tracked_request(None);
        }
        match command {
            Ok(command) => {
                let name = self.ctx.commands.row(command).full_name.clone();
                self.refuse(command, &CmdError::Arity(name))
            }
            Err(LookupError::Subcommand(container)) => {
                let container = self.ctx.commands.row(container).full_name.to_uppercase();
                let hint = format!("'. Try {container} HELP.");
                let sub = args.get(1);
                let sub = &sub[..sub.len().min(UNKNOWN_WORDS_BYTES)];
                self.mark_transaction_failed();
                self.send_refusal(
                    None,
                    &CmdError::quoting("ERR unknown subcommand '", sub, &hint),
                )
            }
            Err(LookupError::Command) => {
                let name = args.get(0);
                if is_http(name) {
                    return self.close_http();
                }
                self.mark_transaction_failed();
                let nearest = self.ctx.commands.nearest(name);
                self.send_refusal(None, &CmdError::Bytes(unknown_command(args, nearest)))
            }
        }
    }

    /// Closes a connection that speaks HTTP, without a reply: a web page may abuse a user's browser to send
    /// commands.
    fn close_http(&mut self) -> RequestEnd {
        self.ctx.host.log(log_event::HTTP_REFUSED, HTTP_WARNING);
        self.ctx.clients.close_now(self.ctx.conn);
        RequestEnd::Done(Flow::Halt)
    }
}

/// The error for an unknown command. It repeats the arguments up to a length, and names the command that the client
/// probably meant.
fn unknown_command(args: &Args<'_>, nearest: Option<&str>) -> Box<[u8]> {
    let name = args.get(0);
    let mut words = Vec::new();
    for word in args.iter_from(1) {
        if words.len() >= UNKNOWN_WORDS_BYTES {
            break;
        }
        let room = UNKNOWN_WORDS_BYTES - words.len();
        words.push(b'\'');
        words.extend_from_slice(&word[..word.len().min(room)]);
        words.extend_from_slice(b"' ");
    }
    let name = &name[..name.len().min(128)];
    let hint = nearest.map_or_else(String::new, |known| format!("(did you mean '{known}'?)"));
    let parts: [&[u8]; 5] = [
        b"ERR unknown command '",
        name,
        b"', with args beginning with: ",
        &words,
        hint.as_bytes(),
    ];
    parts.concat().into()
}
