//! TIME, MONITOR and MODULE.

use dovetail_context::command::{CmdError, Ctx, Flags, Group, Outcome, Spec};
use dovetail_context::conn::SessionFlags;
use dovetail_resp::Args;

/// The commands of this file.
pub const SPECS: &[Spec] = &[
    Spec::new("module", -2, super::missing_subcommand)
        .of(Group::Server, "4.0.0", "Depends on the subcommand")
        .doc("", "Manages modules; this server has none.")
        .subcommands(&[
            Spec::new("help", 2, module_help)
                .of(Group::Server, "5.0.0", "O(1)")
                .flags(super::ALWAYS)
                .doc("", "Explains the subcommands."),
            Spec::new("list", 2, module_list)
                .of(Group::Server, "4.0.0", "O(1)")
                .flags(Flags::ADMIN.union(Flags::NOSCRIPT))
                .tips(&["nondeterministic_output_order"])
                .doc("", "Lists the modules; this server has none."),
        ]),
    Spec::new("monitor", 1, monitor)
        .of(Group::Server, "1.0.0", "O(1)")
        .flags(super::ADMIN)
        .doc("", "Streams every command that the server runs."),
    Spec::new("time", 1, time)
        .of(Group::Server, "2.6.0", "O(1)")
        .flags(super::ALWAYS.union(Flags::FAST))
        .tips(&["nondeterministic_output"])
        .doc(
            "",
            "Returns the time of the server: unix seconds, and microseconds of the second.",
        ),
];

fn module_help(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    dovetail_context::command::docs::help(ctx, "module");
    Ok(())
}

fn module_list(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.array(0);
    Ok(())
}

fn monitor(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let conn = ctx.conn;
    let session = ctx.session();
    if session.flags.intersects(SessionFlags::EXECUTING) {
        return Err(CmdError::fixed(
            "ERR MONITOR isn't allowed for DENY BLOCKING client",
        ));
    }
    session.flags.set(SessionFlags::MONITOR);
    if !ctx.clients.monitors.contains(&conn) {
        ctx.clients.monitors.push(conn);
    }
    ctx.reply.ok();
    Ok(())
}

fn time(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let busy = ctx.scripts.busy.as_ref();
    let now = busy.map_or(ctx.now, |script| script.now);
    let micros = now.unix_us;
    ctx.reply.array(2);
    ctx.reply.bulk((micros / 1_000_000).to_string().as_bytes());
    ctx.reply.bulk((micros % 1_000_000).to_string().as_bytes());
    Ok(())
}
