//! Commands of servers that work differently in a sentinel: INFO, ROLE, PUBLISH, SHUTDOWN, and changes of users.

use super::{Call, error, monitor_of};
use crate::hello::HELLO_CHANNEL;
use crate::monitor::Monitor;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Outcome};
use dovetail_core::ServerCtx;
use dovetail_core::commands::sections;
use dovetail_resp::Args;
use dovetail_seam::log_event::{self, LogLevel};

pub(super) fn info(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let is_offered = |title: &str| ["Server", "Clients", "Stats", "CPU"].contains(&title);
    let mut text = sections(ctx, args, is_offered);
    let names = ["sentinel", "all", "default", "everything"];
    let mut rest = args.iter_from(1);
    if args.len() == 1 || rest.any(|arg| names.iter().any(|name| is(arg, name))) {
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        for line in sentinel_section(&monitor_of(ctx.host)) {
            text.extend([&line, "\r\n"]);
        }
    }
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// The lines of the section `Sentinel` of INFO.
fn sentinel_section(monitor: &Monitor) -> Vec<String> {
    let state = &monitor.state;
    let tilt = state.tilt.duration(state.time());
    let tilt_secs = tilt.map_or("-1".to_owned(), |span| span.as_secs().to_string());
    let flags = u8::from(state.simulated.crash_after_election)
        | u8::from(state.simulated.crash_after_promotion) << 1;
    let mut lines = vec![
        "# Sentinel".to_owned(),
        format!("sentinel_masters:{}", monitor.primaries().len()),
        format!("sentinel_tilt:{}", u8::from(tilt.is_some())),
        format!("sentinel_tilt_since_seconds:{tilt_secs}"),
        format!("sentinel_running_scripts:{}", state.scripts.running()),
        format!("sentinel_scripts_queue_length:{}", state.scripts.jobs.len()),
        format!("sentinel_simulate_failure_flags:{flags}"),
    ];

    for (number, watched) in monitor.primaries().enumerate() {
        let group = &watched.group;
        let election = &watched.election;
        let status = match (election.odown_since, group.primary.sdown_since) {
            (Some(_), _) => "odown",
            (None, Some(_)) => "sdown",
            (None, None) => "ok",
        };
        lines.push(format!(
            "master{number}:name={},status={status},address={},slaves={},sentinels={}",
            group.name,
            state.host_and_port(&group.primary.address),
            group.replicas.len(),
            election.voters(),
        ));
    }
    lines
}

pub(super) fn role(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    call.reply.array(2);
    let names = monitor.primaries().map(|watched| &watched.group.name);
    call.reply.field("sentinel").bulks(names);
    Ok(())
}

/// Handles PUBLISH, with which another sentinel sends its hello message to this one.
pub(super) fn publish(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    if call.args.get(1) != HELLO_CHANNEL.as_bytes() {
        return Err(error(
            "Only HELLO messages are accepted by Sentinel instances.",
        ));
    }
    monitor.on_direct_hello(call.args.get(2), call.caller);
    call.reply.integer(1);
    Ok(())
}

/// Handles SHUTDOWN. Its options make no difference, because a sentinel has no dataset.
pub(super) fn shutdown(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let known = ["nosave", "save", "now", "force"];
    let mut rest = call.args.iter_from(1);
    if !rest.all(|arg| known.iter().any(|option| is(arg, option))) {
        return Err(CmdError::Syntax);
    }
    let event = log_event::STOP_REQUESTED.at(LogLevel::Notice);
    monitor.state.host.log(event, "A client has sent SHUTDOWN");
    monitor.shut_down();
    Ok(())
}

/// Saves the users in the configuration file after a client has changed them, unless there is an ACL file. A
/// sentinel has no CONFIG REWRITE that would do this.
pub(super) fn save_users(ctx: &ServerCtx<'_>) {
    if ctx.config.security.aclfile.is_empty() {
        let lines = ctx.acl.config_lines(ctx.config);
        monitor_of(ctx.host).state.file.note_users(lines);
    }
}
