//! TIME, MONITOR and MODULE.

use super::row;
use crate::ctx::{ServerCtx, ServerSpec, container, help, server_spec};
use crate::scripting::real_time;
use dovetail_command::rows::{ADMIN, FAST_ANY_STATE, UNORDERED, VARIES};
use dovetail_command::{Flags, Group, Outcome, module, refuse};
use dovetail_resp::Args;

pub(crate) const SPECS: &[ServerSpec] = &[
    container("module", Group::Server, "4.0.0")
        .doc(
            "",
            "Shows the modules, which are compiled into this server.",
        )
        .subcommands(&[
            help(Group::Server, "5.0.0"),
            server_spec("list", 2, module_list)
                .of(Group::Server, "4.0.0", "O(1)")
                .flags(Flags::ADMIN.union(Flags::NOSCRIPT))
                .tips(UNORDERED)
                .doc(
                    "",
                    "Lists the modules that add types of values, with their versions.",
                ),
        ]),
    row("monitor", 1, "1.0.0", ADMIN, monitor)
        .doc("", "Streams every command that the server runs."),
    row("time", 1, "2.6.0", FAST_ANY_STATE, time)
        .tips(VARIES)
        .doc(
            "",
            "Returns the time of the server: unix seconds, and microseconds of the second.",
        ),
];

fn module_list(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    module::reply_list(&mut ctx.reply, ctx.commands.modules());
    Ok(())
}

fn monitor(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    if !ctx.may_block() {
        return refuse("ERR MONITOR isn't allowed for DENY BLOCKING client");
    }
    ctx.server.clients.add_monitor(ctx.conn);
    ctx.reply.ok();
    Ok(())
}

fn time(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let micros = real_time(ctx).unix_us;
    let parts = [micros / 1_000_000, micros % 1_000_000];
    ctx.reply.bulks(parts.map(|part| part.to_string()));
    Ok(())
}
