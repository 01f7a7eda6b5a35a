//! Loads an AOF (`loadAppendOnlyFiles` in Redis): replays its commands in order, except for an incomplete transaction at the end.
//!
//! Invariant: no command of the AOF is skipped silently. If this server cannot execute a command, loading ends, and
//! the error names the file, the offset and the command. If a command fails because of the data, it is reported, and
//! `failures` decides at the end whether the server may start.

use super::aof_tail::{end_aof, refuse_damage};
use super::snapshot::apply_key_load_delay;
use super::source::FileSource;
use super::{LoadReason, LoadResult, Loading};
use crate::ctx::ServerCtx;
use crate::dispatch::{Dispatcher, ReplayError, find_command, replay_aof_command, shown};
use crate::persistence::write_dataset::EMPTIED;
use crate::server_state::ServerState;
use dovetail_aof::{AofItem, Reader};
use dovetail_base::ids::LOADER;
use dovetail_command::error::UNSUPPORTED;
use dovetail_command::{CmdError, CommandId, opaque};
use dovetail_config::PropagationError;
use dovetail_dataset::rdb::Source as _;
use dovetail_quorum::Marker;
use dovetail_resp::{Args, OwnedArgs, ReplyBuf};
use dovetail_seam::log_event;

/// Only this many failed commands are logged; further ones are only counted.
const FAILURES_LOGGED_MAX: u64 = 8;

/// An AOF that is being loaded.
pub(super) struct AofPart {
    source: FileSource,
    reader: Reader,
    /// The commands of the transaction that has begun and not ended, each with its offset in the file.
    queue: Option<Vec<(CommandId, OwnedArgs, u64)>>,
    /// Set if the reader cannot go on. All commands before the damage have run.
    is_damaged: bool,
}

impl AofPart {
    /// A loader for the commands of the current file from `offset` on: 0, or the end of the snapshot at its
    /// beginning. `rest` holds the bytes after that snapshot that were already read from `source`.
    pub(super) fn new(
        server: &ServerState,
        loading: &Loading,
        source: FileSource,
        offset: u64,
        rest: &[u8],
    ) -> Self {
        let mut reader = Reader::new(offset)
            .with_arg_limit(server.config.limits.proto_max_bulk_len)
            .with_file_len(loading.file().len)
            .with_last_file(loading.is_at_last_file());
        reader.push(rest);

        Self {
            source,
            reader,
            queue: None,
            is_damaged: false,
        }
    }

    /// The offset in the file up to which the AOF has been parsed.
    pub(super) fn offset(&self) -> u64 {
        self.reader.offset()
    }

    /// Reads on to the end of the current batch. Returns whether damage in it can be the reason why the last command has failed.
    fn is_batch_damaged(&mut self) -> bool {
        let failed_end = self.offset();
        loop {
            match self.reader.next_item() {
                Ok(Some(AofItem::Verified(_))) => return false,
                Ok(Some(_)) => {}
                Ok(None) => match self.source.fill(self.reader.room()) {
                    Ok(read @ 1..) => self.reader.mark_filled(read),
                    _ => break,
                },
                Err(_) => break,
            }
        }
        self.reader.intact_len() < failed_end
    }
}

/// Runs commands of the AOF until about `budget` bytes have been read. Returns whether the file is complete.
pub(super) fn load_commands(
    server: &mut ServerState,
    loading: &mut Loading,
    part: &mut AofPart,
    budget: u64,
) -> LoadResult<bool> {
    let name = loading.file().name.clone();
    let until = part.offset().saturating_add(budget);
    let mut replies = ReplyBuf::new();
    let delay_us = server.config.test_aids.key_load_delay_us;
    let mut dispatcher = server.dispatcher(LOADER, &mut replies);

    loop {
        let commands = loading.commands;
        if let Err(why) = replay_some(&mut dispatcher, &name, loading, part, until) {
            drop(dispatcher);
            return Err(match (part.is_batch_damaged(), part.reader.end()) {
                (true, Err(error)) => refuse_damage(server, loading.file(), &error, ""),
                _ => why,
            });
        }
        apply_key_load_delay(dispatcher.ctx.host, delay_us, loading.commands - commands);
        if part.is_damaged {
            break;
        }
        // `ahead` stops when the next command needs a cold value that is still being read.
        if part.offset() >= until || loading.ahead.has_stopped() {
            return Ok(false);
        }

        let room = part.reader.room();
        let read = part.source.fill(room).map_err(|error| error.to_string())?;
        if read == 0 {
            break;
        }
        part.reader.mark_filled(read);
    }

    drop(dispatcher);
    loading.failures.end_file();
    end_aof(server, loading, &part.reader)?;
    Ok(true)
}

/// Runs the commands that were read, up to offset `until`.
fn replay_some(
    dispatcher: &mut Dispatcher<'_>,
    file_name: &str,
    loading: &mut Loading,
    part: &mut AofPart,
    until: u64,
) -> LoadResult<()> {
    while part.offset() < until {
        // DEBUG LOADAOF does not return to the event loop, so it cannot wait for reads in the background.
        if loading.reason != LoadReason::Reload
            && loading.ahead.must_wait(&mut dispatcher.ctx, &part.reader)
        {
            return Ok(());
        }

        let item = match part.reader.next_item() {
            Ok(Some(item)) => item,
            Ok(None) => return Ok(()),
            Err(_) => {
                part.is_damaged = true;
                return Ok(());
            }
        };

        dispatcher.ctx.server.persistence.evidence().add_item(&item);
        loading.failures.add_item(&item);
        if let AofItem::Annotation(text) = item {
            read_annotation(loading, text);
        }
        let AofItem::Command { args, start, end } = item else {
            continue;
        };

        loading.stream.add_record(&args, end - start);
        let command_name = args.get(0);
        if command_name.eq_ignore_ascii_case(b"multi") {
            // Redis 7 and 8 can append behind a MULTI that has no EXEC. They then keep the queue, which has confirmed writes.
            part.queue.get_or_insert_default();
            continue;
        }
        if command_name.eq_ignore_ascii_case(b"exec")
            && let Some(queue) = part.queue.take()
        {
            for (command, args, start) in queue {
                replay(dispatcher, loading, command, &args.args(), start)?;
            }
            continue;
        }
        // A PING is not replayed. Its argument, if any, is the quorum marker of a linearizable
        // shard.
        if command_name.eq_ignore_ascii_case(b"ping") && args.try_get(1).is_none_or(Marker::is_one)
        {
            if let Some(text) = args.try_get(1) {
                loading.marker = Marker::read(text, loading.marker.take());
            }
            continue;
        }

        let Ok(command) = find_command(&dispatcher.ctx, &args) else {
            return Err(explain_unknown_command(
                &dispatcher.ctx,
                command_name,
                file_name,
                start,
            ));
        };
        match &mut part.queue {
            Some(queue) => queue.push((command, OwnedArgs::copy_of(&args), start)),
            None => replay(dispatcher, loading, command, &args, start)?,
        }
    }
    Ok(())
}

/// Notes what an annotation says: a replication position, or that clients have emptied the dataset.
fn read_annotation(loading: &mut Loading, text: &[u8]) {
    loading.stream.add_annotation(text);
    if text == EMPTIED.as_bytes() {
        loading.is_emptied = true;
    }
}

/// The error for an unknown command at `offset`. It names the missing module, if that is known.
fn explain_unknown_command(
    ctx: &ServerCtx<'_>,
    command_name: &[u8],
    file_name: &str,
    offset: u64,
) -> String {
    let why = unknown_command(command_name, file_name, offset);
    match opaque::module_of_command(ctx.commands.modules(), command_name) {
        Some(module) => format!("{why}: it needs {module}; {}", opaque::LOG_ADVICE),
        None => why,
    }
}

/// Runs one command, which begins at `offset` in the file.
fn replay(
    dispatcher: &mut Dispatcher<'_>,
    loading: &mut Loading,
    command: CommandId,
    args: &Args<'_>,
    offset: u64,
) -> LoadResult<()> {
    loading.commands += 1;
    let evidence = dispatcher.ctx.server.persistence.evidence();
    evidence.begin_command(offset);
    let done = replay_aof_command(dispatcher, command, args);

    let name = &loading.file().name;
    if let Some(question) = dispatcher.ctx.server.persistence.evidence().question() {
        let [command, key] = [0, 1].map(|index| shown(args.try_get(index).unwrap_or_default()));
        return Err(format!(
            "The append only file {name} has the command '{command}' for the key '{key}' at byte {offset}, but {question}"
        ));
    }
    if let Some(called) = dispatcher.ctx.server.scripts.unknown_command.take() {
        let why = unknown_command(&called, name, offset);
        return Err(format!("{why}, which a script calls"));
    }
    if let Err(ReplayError::Failed(error)) = &done
        && let Some(reason) = opaque::reason_for_error(&dispatcher.ctx, command, args, error)
    {
        return Err(format!(
            "The append only file {name} has the command '{}' at byte {offset}, but {reason}; {}",
            shown(args.get(0)),
            opaque::LOG_ADVICE
        ));
    }

    match done {
        Ok(()) => Ok(()),
        Err(ReplayError::Failed(error))
            if error != CmdError::Syntax && !UNSUPPORTED.contains(&error) =>
        {
            report_failure(&mut dispatcher.ctx, loading, args, offset, &error.line())
        }
        Err(ReplayError::Unreadable(error)) => Err(format!(
            "The command '{}' at byte {offset} of the append only file {name} needs a cold value that cannot be read: \
             {error}. Check the disk of tiered-dir. If the AOF begins with a checkpoint, dovetail-check --fix drops the damaged values",
            shown(args.get(0))
        )),
        Err(ReplayError::Failed(CmdError::DbOutOfRange)) => Err(format!(
            "The append only file {name} has a command that cannot be executed, '{}' at byte {offset}: {}. \
             Raise the directive databases, and start again",
            shown(args.get(0)),
            CmdError::DbOutOfRange
        )),
        // Loading fails: the command changed data on the server that logged it, and this server cannot repeat that.
        Err(ReplayError::Refused(error) | ReplayError::Failed(error)) => Err(format!(
            "The append only file {name} has a command that cannot be executed, '{}' at byte {offset}: {error}. \
             Restore the file from a backup, or remove this command and all lines that begin with #DT: from it",
            shown(args.get(0))
        )),
    }
}

/// Reports a command or script of the AOF that has failed.
///
/// # Errors
/// If the configuration says that such a failure ends the server.
#[cold]
fn report_failure(
    ctx: &mut ServerCtx<'_>,
    loading: &mut Loading,
    args: &Args<'_>,
    offset: u64,
    error: &[u8],
) -> LoadResult<()> {
    loading.failures.add();

    let behavior = ctx.config.replication.propagation_error_behavior;
    let stops = behavior == PropagationError::Panic;
    if !stops && loading.failures.count() > FAILURES_LOGGED_MAX {
        return Ok(());
    }

    let name = &loading.file().name;
    let line = format!(
        "== CRITICAL == A command in the append only file {name} has ended with an error, '{}' at byte \
             {offset}: {}",
        shown(args.get(0)),
        String::from_utf8_lossy(error).trim_end()
    );
    if stops {
        return Err(format!(
            "{line}. To load the file anyway, set propagation-error-behavior to ignore"
        ));
    }
    ctx.host.log(log_event::LOAD_COMMAND_FAILED, &line);
    Ok(())
}

fn unknown_command(arg: &[u8], name: &str, at: u64) -> String {
    let arg = shown(arg);
    format!("Unknown command '{arg}' reading the append only file {name} at byte {at}")
}
