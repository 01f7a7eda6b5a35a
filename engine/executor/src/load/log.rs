//! Loading an append-only log: runs its commands in order; an incomplete transaction at the end is not run.
//!
//! Invariant: no command of the log is skipped silently. A command that this server cannot execute ends loading
//! with the file, the offset and the command. One that the data refuse is reported, and loading goes on: it is
//! there for a good reason if a script has kept earlier changes out of the log, or has failed after a change.

use super::super::admission::{Caller, Refusal};
use super::snapshot::apply_key_load_delay;
use super::source::FileSource;
use super::{LoadResult, Loading, SliceEnd};
use crate::script::ScriptEnd;
use crate::{CommandRunner, Engine};

use dovetail_aof::{LogError, LogItem, Reader, Tail};
use dovetail_base::Now;
use dovetail_config::PropagationError;
use dovetail_context::command::error::UNSUPPORTED;
use dovetail_context::command::{CmdError, CommandId, Effects, Group};
use dovetail_context::conn::LOADER;
use dovetail_dataset::rdb::Source as _;
use dovetail_resp::{Args, OwnedArgs, ReplyBuf};
use dovetail_seam::log_event;
use dovetail_seam::machine::Outbox;
use dovetail_seam::persistence::{LogEnd, StoredFile};

/// Log lines show at most this many bytes of a command's name.
const WORD_LOGGED_MAX: usize = 64;
/// After this many commands with an error, further ones are only counted.
const FAILURES_LOGGED_MAX: u64 = 8;
/// Replies are not sent to any client; they are discarded when they reach this size.
const REPLY_BYTES_MAX: usize = 16 << 10;

/// A log that is being loaded.
pub(super) struct LogPart {
    source: FileSource,
    reader: Reader,
    /// The commands of the transaction that has begun and not ended.
    queue: Option<Vec<QueuedRecord>>,
}

/// A command of a transaction in the log.
struct QueuedRecord {
    command: CommandId,
    args: OwnedArgs,
    /// The offset of the command in the file.
    start: u64,
}

/// The reader for the commands of `file` from offset `at` on: 0, or the end of the snapshot at its beginning.
pub(super) fn reader_of(file: &StoredFile, at: u64, limit: u64) -> Reader {
    Reader::new(at)
        .with_word_limit(limit)
        .with_file_len(file.len)
}

impl LogPart {
    /// Reads commands from `source`. `rest` are the bytes after the snapshot that were read from it already.
    pub(super) fn new(source: FileSource, mut reader: Reader, mut rest: &[u8]) -> Self {
        while !rest.is_empty() {
            let room = reader.room();
            let len = room.len().min(rest.len());
            debug_assert!(len > 0, "the reader has no room: this loop would not end");
            let (now, later) = rest.split_at(len);
            room[..len].copy_from_slice(now);
            reader.mark_filled(len);
            rest = later;
        }
        Self {
            source,
            reader,
            queue: None,
        }
    }

    /// The offset after the last complete item.
    pub(super) fn offset(&self) -> u64 {
        self.reader.offset()
    }
}

impl Engine {
    /// Runs commands of the log until about `budget` bytes have been read.
    pub(super) fn load_commands(
        &mut self,
        now: Now,
        loading: &mut Loading,
        part: &mut LogPart,
        budget: u64,
    ) -> LoadResult<SliceEnd> {
        let name = loading.parts[loading.index].name.clone();
        let until = part.offset().saturating_add(budget);
        let mut replies = ReplyBuf::new();
        let delay_us = self.config.test_aids.key_load_delay_us;
        let mut runner = self.runner_for(now, LOADER, &mut replies);
        loop {
            let commands = loading.commands;
            runner.replay_some(&name, loading, part, until)?;
            apply_key_load_delay(runner.ctx.host, delay_us, loading.commands - commands);
            if part.offset() >= until {
                return Ok(SliceEnd::More);
            }
            let room = part.reader.room();
            let read = part.source.fill(room).map_err(|error| error.to_string())?;
            if read == 0 {
                break;
            }
            part.reader.mark_filled(read);
        }
        self.end_log(loading, part)
    }

    /// Ends a log file. If it is incomplete, cuts the rest off if that is allowed, or fails.
    fn end_log(&mut self, loading: &mut Loading, part: &mut LogPart) -> LoadResult<SliceEnd> {
        let file = loading.parts[loading.index].clone();
        let is_last = loading.index + 1 == loading.parts.len();
        let tail = part.reader.end().map_err(|error| bad(&file.name, &error))?;
        let mut len = part.offset();
        let Some(cut) = tail.cut() else {
            loading.end = log_end(len, &part.reader);
            return Ok(SliceEnd::Done);
        };
        let what = match tail {
            Tail::Transaction { .. } => "ends inside a transaction",
            Tail::Zeros { .. } => "ends with zeros",
            _ => "ends inside a command",
        };
        let name = &file.name;
        if !is_last {
            return Err(format!(
                "Unexpected end of file reading the append only file {name}: it {what} at byte {cut}, \
                 but it is not the last file of the log. Make a backup before you change anything"
            ));
        }
        if !self.config.persistence.aof_load_truncated {
            return Err(format!(
                "Unexpected end of file reading the append only file {name}: it {what}; all data \
                 before byte {cut} is intact. You can: 1) Make a backup of your AOF file, then use \
                 dovetail-check --fix {name}. 2) Alternatively you can set the 'aof-load-truncated' \
                 configuration option to yes and restart the server"
            ));
        }
        let lost = file.len.saturating_sub(cut);
        let line = format!(
            "!!! Warning: short read while loading the AOF file {name}!!! It {what}: truncating it at \
             byte {cut}, which drops {lost} bytes"
        );
        self.host.log(log_event::AOF_TRUNCATED, &line);
        let done = self.persist.cut(&file, cut);
        done.map_err(|error| error.to_string())?;
        let line = "AOF loaded anyway because aof-load-truncated is enabled";
        self.host.log(log_event::AOF_TRUNCATED, line);
        len = cut;
        loading.parts[loading.index].len = cut;
        loading.end = log_end(len, &part.reader);
        Ok(SliceEnd::Done)
    }
}

fn log_end(len: u64, reader: &Reader) -> LogEnd {
    let (seal, is_sealed) = reader.sealer().state();
    LogEnd {
        len,
        seal,
        is_sealed,
    }
}

fn bad(name: &str, error: &LogError) -> String {
    format!(
        "Bad file format reading the append only file {name}: {error}; make a backup of your AOF file, \
         then use dovetail-check {name}"
    )
}

impl CommandRunner<'_> {
    /// Runs the commands that were read, up to offset `until`.
    fn replay_some(
        &mut self,
        name: &str,
        loading: &mut Loading,
        part: &mut LogPart,
        until: u64,
    ) -> LoadResult<()> {
        while part.offset() < until {
            let item = part.reader.next_item().map_err(|error| bad(name, &error))?;
            let Some(item) = item else {
                return Ok(());
            };
            let LogItem::Command { args, start, .. } = item else {
                continue;
            };
            let word = args.get(0);
            if word.eq_ignore_ascii_case(b"multi") {
                part.queue = Some(Vec::new());
                continue;
            }
            if word.eq_ignore_ascii_case(b"exec")
                && let Some(queue) = part.queue.take()
            {
                for QueuedRecord {
                    command,
                    args,
                    start,
                } in queue
                {
                    self.replay(loading, command, &args.args(), start)?;
                }
                continue;
            }
            let Ok(command) = self.find_command(&args) else {
                let why = unknown_command(word, name, start);
                return Err(
                    match args.try_get(1).filter(|_| dovetail_aof::is_of_module(word)) {
                        Some(key) => format!(
                            "{why}, for '{}': {}",
                            shown(key),
                            dovetail_aof::MODULE_ADVICE
                        ),
                        None => why,
                    },
                );
            };
            match &mut part.queue {
                Some(queue) => queue.push(QueuedRecord {
                    command,
                    args: OwnedArgs::copy_of(&args),
                    start,
                }),
                None => self.replay(loading, command, &args, start)?,
            }
        }
        Ok(())
    }

    /// Runs one command, without statistics, notifications and records. `at` is its offset in the file.
    fn replay(
        &mut self,
        loading: &mut Loading,
        command: CommandId,
        args: &Args<'_>,
        at: u64,
    ) -> LoadResult<()> {
        loading.commands += 1;
        self.ctx.command = command;
        self.ctx.first_key_hash = None;
        let spec = self.ctx.commands.row(command).spec;
        let (result, is_refused) = match self.admit(Caller::Log, command, args) {
            Err(Refusal::Error(error)) => (Err(error), true),
            _ => ((spec.run)(&mut self.ctx, args), false),
        };
        if let Err(error) = result {
            // Such a command has changed something on the server that recorded it, and cannot do it here.
            if is_refused
                || spec.group == Group::Scripting
                || error == CmdError::Syntax
                || UNSUPPORTED.contains(&error)
            {
                return Err(format!(
                    "The append only file {} has a command that cannot be executed, '{}' at byte {at}: {error}. \
                     Restore the file from a backup, or remove this command from it",
                    loading.parts[loading.index].name,
                    shown(args.get(0))
                ));
            }
            self.report_failure(loading, args, at, &error.line())?;
        }
        if self.ctx.effects.run_script {
            self.replay_script(loading, command, args, at)?;
        }
        if self.ctx.reply.buf.len() > REPLY_BYTES_MAX {
            self.ctx.reply.buf.clear(REPLY_BYTES_MAX);
        }
        if self.ctx.effects.any {
            // They are about clients, which have nothing to do with the log.
            *self.ctx.effects = Effects::default();
        }
        if self.ctx.keyspace.has_changes() {
            self.pass_on_changes();
        }
        Ok(())
    }

    /// Runs the script of an EVAL in the log, to its end. Redis 6 and older record the script itself, not its
    /// changes.
    #[cold]
    fn replay_script(
        &mut self,
        loading: &mut Loading,
        command: CommandId,
        args: &Args<'_>,
        at: u64,
    ) -> LoadResult<()> {
        self.ctx.reply.buf.clear(REPLY_BYTES_MAX);
        self.ctx.scripts.unknown_command = None;
        let begun = self.measured_ns;
        let ended = self.run_script(command, args, begun, &mut Outbox::default());
        debug_assert!(
            matches!(ended, ScriptEnd::Over(_)),
            "the commands after this script would run before its end"
        );
        if let ScriptEnd::Over(Err(error)) = ended {
            self.ctx.reply.error(&error.line());
        }
        let name = &loading.parts[loading.index].name;
        if let Some(word) = self.ctx.scripts.unknown_command.take() {
            let why = unknown_command(&word, name, at);
            return Err(format!("{why}, which a script calls"));
        }
        let reply = self.ctx.reply.buf.to_vec();
        if let Some(error) = reply.strip_prefix(b"-") {
            self.report_failure(loading, args, at, error)?;
        }
        Ok(())
    }

    /// Reports a command or script that has ended with an error.
    ///
    /// # Errors
    /// If the configuration says that this ends the server.
    #[cold]
    fn report_failure(
        &mut self,
        loading: &mut Loading,
        args: &Args<'_>,
        at: u64,
        error: &[u8],
    ) -> LoadResult<()> {
        loading.failed += 1;
        let behavior = self.ctx.config.replication.propagation_error_behavior;
        let stops = behavior == PropagationError::Panic;
        if !stops && loading.failed > FAILURES_LOGGED_MAX {
            return Ok(());
        }
        let name = &loading.parts[loading.index].name;
        let line = format!(
            "== CRITICAL == A command in the append only file {name} has ended with an error, '{}' at byte \
             {at}: {}",
            shown(args.get(0)),
            String::from_utf8_lossy(error).trim_end()
        );
        if stops {
            return Err(format!(
                "{line}. To load the file anyway, set propagation-error-behavior to ignore"
            ));
        }
        self.ctx.host.log(log_event::LOAD_COMMAND_FAILED, &line);
        Ok(())
    }
}

fn unknown_command(word: &[u8], name: &str, at: u64) -> String {
    let word = shown(word);
    format!("Unknown command '{word}' reading the append only file {name} at byte {at}")
}

/// The name of a command as log lines show it.
fn shown(word: &[u8]) -> String {
    word[..word.len().min(WORD_LOGGED_MAX)]
        .escape_ascii()
        .to_string()
}
