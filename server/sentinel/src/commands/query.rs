//! SENTINEL subcommands that only read, and IS-MASTER-DOWN-BY-ADDR.
//!
//! With IS-MASTER-DOWN-BY-ADDR another sentinel also asks for a vote, which changes the state.

use super::describe::{self, Fields};
use super::{Call, Caller, PROTECTED, error, named};
use crate::address::Address;
use crate::config::{is_id, text};
use crate::election::Vote;
use crate::group::UNSUPPORTED_MODE;
use crate::hello::read_epoch;
use crate::monitor::Monitor;
use crate::watched_primary::WatchedPrimary;
use dovetail_command::{CmdError, Outcome};
use dovetail_resp::Reply;

/// Replies with an array of descriptions.
fn write_all<'w>(reply: &mut Reply<'_>, all: impl Iterator<Item = Fields<'w>>) -> Outcome {
    let all: Vec<_> = all.collect();
    reply.array(all.len());
    all.iter().for_each(|fields| fields.write(reply));
    Ok(())
}

pub(super) fn masters(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let describe = |watched| describe::primary(watched, &monitor.state);
    write_all(&mut call.reply, monitor.primaries().map(describe))
}

pub(super) fn master(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    describe::primary(named(monitor, call)?, &monitor.state).write(&mut call.reply);
    Ok(())
}

/// Lists only replicas with `replica-announced yes`.
pub(super) fn replicas(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let watched = named(monitor, call)?;
    let replicas = watched.group.replicas.iter();
    let announced = replicas.filter(|(_, replica)| replica.node.server_info.is_announced);
    let all = announced.map(|(id, _)| describe::replica(watched, *id, &monitor.state));
    write_all(&mut call.reply, all)
}

pub(super) fn sentinels(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let watched = named(monitor, call)?;
    let all = watched.election.views.iter().map(|(id, view)| {
        let peer = &monitor.peers.by_id()[id];
        let shared = monitor.shared_with(*id).count();
        describe::peer(watched, peer, view, shared, &monitor.state)
    });
    write_all(&mut call.reply, all)
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME name`.
pub(super) fn get_address(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let Some(watched) = monitor.by_name(call.args.get(2)) else {
        call.reply.null_array();
        return Ok(());
    };
    let Address { host, port } = monitor.state.announced(watched.current_address());
    call.reply.bulks([host, port.to_string()]);
    Ok(())
}

/// `SENTINEL IS-MASTER-DOWN-BY-ADDR host port epoch run-id`. Replies: whether the primary is down,
/// and this sentinel's vote with its epoch. A run id other than `*` asks for the vote.
pub(super) fn is_down(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    // A port of 0 or above 65535 is no error: it just matches no primary.
    read_epoch(call.args.get(3)).ok_or(CmdError::NotInteger)?;
    let epoch = read_epoch(call.args.get(4)).ok_or(CmdError::NotInteger)?;

    let address = Address::read(call.args.get(2), call.args.get(3)).ok();
    // This finds nothing while a new hostname is still being resolved. The other sentinel will ask again.
    let watched = address.and_then(|address| monitor.by_address(&address));
    let primary_id = watched.map(|watched| watched.group.id);
    let is_sdown = watched.is_some_and(|watched| !watched.group.primary.is_up());
    // In TILT mode, this sentinel distrusts its own timing, and so reports no primary as down.
    let is_down = is_sdown && !monitor.state.tilt.is_on();

    let candidate = Some(call.args.get(5)).filter(|id| is_id(id)).map(text);
    let vote = match (primary_id, candidate) {
        (Some(id), Some(candidate)) if monitor.may_vote(id, &candidate, epoch, call.caller) => {
            monitor.vote(id, &candidate, epoch)
        }
        _ => Vote::default(),
    };

    call.reply.array(3);
    call.reply.integer(i64::from(is_down));
    let leader = vote.candidate.as_deref().unwrap_or("*");
    call.reply.bulk(leader.as_bytes());
    call.reply.unsigned(vote.epoch);
    Ok(())
}

/// `SENTINEL CKQUORUM name`: checks that enough sentinels answer to authorize a failover.
pub(super) fn ckquorum(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let watched = named(monitor, call)?;
    if watched.group.has_unsupported_mode() {
        return Err(error(UNSUPPORTED_MODE));
    }

    let peers = &monitor.peers;
    let state = &monitor.state;
    let election = &watched.election;
    let absent = election.absent_voters(peers, state);
    let usable = election.voters() - absent.len();
    let quorum = watched.group.settings().quorum as usize;
    let majority = election.majority();
    let needed = election.votes_needed(&watched.group);

    if usable >= needed {
        let line = "usable Sentinels. Quorum and failover authorization can be reached";
        call.reply.simple(&format!("OK {usable} {line}"));
        return Ok(());
    }

    let mut line = format!("NOQUORUM {usable} usable Sentinels.");
    if usable < quorum {
        line += " Not enough available Sentinels to reach the specified quorum for this master.";
    }
    if usable < majority {
        line += " Not enough available Sentinels to reach the majority and authorize a failover.";
    }
    line += &format!(" Needed: {needed} of {}.", election.voters());
    let address = |id| state.host_and_port(&peers.by_id()[id].node.address);
    let gone: Vec<String> = absent.iter().map(address).collect();
    if !gone.is_empty() {
        line += &format!(" Not answering: {}.", gone.join(", "));
    }
    Err(CmdError::text(line))
}

pub(super) fn info_cache(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let names = call.args.iter_from(2);
    let found: Vec<&WatchedPrimary> = names.filter_map(|name| monitor.by_name(name)).collect();
    // The servers themselves would not tell this client.
    let has_password = |it: &&WatchedPrimary| !it.group.settings().password.is_empty();
    if call.caller == Caller::Stranger && found.iter().any(has_password) {
        return Err(CmdError::fixed(PROTECTED));
    }

    let reply = &mut call.reply;
    reply.map(found.len());
    for WatchedPrimary { group, .. } in found {
        reply.field(&group.name).array(group.nodes().count());
        for node in group.nodes() {
            let age = node.info_received_at.map(|at| monitor.state.since(at));
            reply.array(2);
            reply.unsigned(age.unwrap_or_default().as_millis());
            reply.bulk_or_null(Some(&node.info_text).filter(|text| !text.is_empty()));
        }
    }
    Ok(())
}

pub(super) fn my_id(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    call.reply.bulk(monitor.state.id.as_bytes());
    Ok(())
}

/// `SENTINEL PENDING-SCRIPTS`: describes each script that runs or waits.
pub(super) fn pending_scripts(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let now = monitor.state.time();
    let reply = &mut call.reply;
    let jobs = &monitor.state.scripts.jobs;

    reply.array(jobs.len());
    for job in jobs {
        reply.map(5);
        let argv = [std::slice::from_ref(&job.path), &job.arguments].concat();
        reply.field("argv").bulks(argv);
        let (flag, pid, name, span) = match job.running {
            Some((pid, since)) => ("running", pid, "run-time", now.minus(since)),
            None => ("scheduled", 0, "run-delay", job.due_at.minus(now)),
        };
        for (name, value) in [
            ("flags", flag.to_owned()),
            ("pid", pid.to_string()),
            (name, span.as_millis().to_string()),
            ("retry-num", job.runs.to_string()),
        ] {
            reply.field(name).bulk(value.as_bytes());
        }
    }
    Ok(())
}
