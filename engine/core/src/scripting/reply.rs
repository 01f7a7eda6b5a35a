//! Writes the reply of a script, and counts its errors in the statistics.

use super::eval::REPLY_KEPT_BYTES;
use crate::ctx::ServerCtx;
use dovetail_base::number::parse_i64;
use dovetail_command::{CmdError, CommandId, Outcome};
use dovetail_lua::{Callee, LuaVm, NestedErrors, ScriptOutcome};
use dovetail_resp::ReplyBuf;

/// Gives the result of a script that has ended to its client. `counted` in an error outcome says
/// whether the statistics have counted that error already.
pub(super) fn pass_on_result(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    vm: &LuaVm,
    callee: &Callee,
    end: &ScriptOutcome,
) -> Outcome {
    let buffers = vm.buffers();
    match end {
        ScriptOutcome::Replied => {
            ctx.reply.buf.append(&mut buffers.result.borrow_mut());
            count_nested(ctx, command, &buffers.nested.take());
            Ok(())
        }
        ScriptOutcome::RepliedError { counted } => {
            let line = buffers.result.borrow().to_vec();
            let line = line.strip_prefix(b"-").unwrap_or(&line);
            let line = line.strip_suffix(b"\r\n").unwrap_or(line);
            reply_with_script_error(ctx, command, line.to_vec(), *counted)
        }
        ScriptOutcome::Failed { counted } => {
            let mut line = buffers.text.borrow().clone();
            if let Some((name, line_number)) = buffers.location.borrow_mut().take() {
                let script = ctx.server.scripts.name_of(callee);
                line.extend_from_slice(
                    format!(" script: {script}, on {name}:{line_number}.").as_bytes(),
                );
            }
            reply_with_script_error(ctx, command, line, *counted)
        }
    }
}

/// Counts errors inside the script's reply as failures: one for each error that came from a command,
/// and one for all errors that the script made itself.
fn count_nested(ctx: &mut ServerCtx<'_>, command: CommandId, nested: &NestedErrors) {
    let stats = &mut *ctx.server.stats;
    stats.count_failed(
        command,
        nested.counted + u64::from(!nested.uncounted.is_empty()),
    );
    for code in &nested.uncounted {
        stats.count_error(&String::from_utf8_lossy(code));
    }
}

/// Replies with the script's error. `counted` says that it came from a command of the script and is in
/// the statistics already.
fn reply_with_script_error(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    line: Vec<u8>,
    counted: bool,
) -> Outcome {
    if counted {
        ctx.server.stats.count_failed(command, 1);
        ctx.reply.error(&line);
        return Ok(());
    }
    Err(CmdError::Bytes(line.into()))
}

/// Sorts the elements of a reply whose order is not defined. Redis 6 and older do this when they propagate a script
/// itself, so that it behaves the same on every server.
pub(super) fn sort_elements(reply: &mut ReplyBuf) {
    let text = reply.to_vec();
    let Some(header_end) = text.iter().position(|byte| *byte == b'\n') else {
        return;
    };
    let (header, mut rest) = text.split_at(header_end + 1);

    // Each element is a bulk string: `$<length>`, and the bytes in a line of their own.
    let mut elements = Vec::new();
    while let Some(newline) = rest.iter().position(|byte| *byte == b'\n') {
        let digits = &rest[1..newline.saturating_sub(1).max(1)];
        let Some(Ok(len)) = parse_i64(digits).map(usize::try_from) else {
            return;
        };
        let content = newline + 1..newline + 1 + len;
        let Some((encoded, after)) = rest.split_at_checked(content.end + b"\r\n".len()) else {
            return;
        };
        elements.push((&encoded[content], encoded));
        rest = after;
    }

    elements.sort();
    reply.clear(REPLY_KEPT_BYTES);
    reply.tail().extend_from_slice(header);
    for (_, encoded) in elements {
        reply.tail().extend_from_slice(encoded);
    }
    debug_assert_eq!(reply.len(), text.len(), "the reply has lost an element");
}
