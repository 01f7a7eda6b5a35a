//! SENTINEL subcommands that only read, and IS-MASTER-DOWN-BY-ADDR.
//!
//! With IS-MASTER-DOWN-BY-ADDR another sentinel also asks for a vote, which changes the state.

use super::describe::{self, Fields};
use super::{Call, named, text};
use crate::address::Address;
use crate::config::is_id;
use crate::election::Vote;
use crate::hello::EPOCH_MAX;
use crate::watch::Watch;
use crate::watcher::Watcher;
use dovetail_context::{CmdError, Outcome};
use dovetail_resp::Reply;

fn write_all(reply: &mut Reply<'_>, all: &[Fields]) {
    reply.array(all.len());
    for fields in all {
        describe::write(reply, fields);
    }
}

pub(super) fn masters(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    let all = watcher.watches();
    let all: Vec<Fields> = all
        .map(|it| describe::primary(it, &watcher.world))
        .collect();
    write_all(&mut call.reply, &all);
    Ok(())
}

pub(super) fn master(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    let fields = describe::primary(named(watcher, call)?, &watcher.world);
    describe::write(&mut call.reply, &fields);
    Ok(())
}

/// Lists only replicas with `replica-announced yes`.
pub(super) fn replicas(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    let watch = named(watcher, call)?;
    let replicas = watch.group().replicas().iter();
    let announced = replicas.filter(|(_, replica)| replica.node.server_info.is_announced);
    let all = announced.map(|(id, _)| describe::replica(watch, *id, &watcher.world));
    write_all(&mut call.reply, &all.collect::<Vec<_>>());
    Ok(())
}

pub(super) fn sentinels(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    let watch = named(watcher, call)?;
    let all = watch.election().views().iter().map(|(id, view)| {
        let (peer, shared) = (
            &watcher.peers().by_id()[id],
            watcher.shared_with(*id).count(),
        );
        describe::peer(watch, peer, view, shared, &watcher.world)
    });
    write_all(&mut call.reply, &all.collect::<Vec<_>>());
    Ok(())
}

pub(super) fn get_address(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    let Some(watch) = watcher.by_name(call.args.get(2)) else {
        call.reply.null_array();
        return Ok(());
    };
    let Address { host, port } = watcher.world.announced(watch.current_address());
    call.reply.array(2);
    call.reply.bulk(host.as_bytes());
    call.reply.bulk(port.to_string().as_bytes());
    Ok(())
}

pub(super) fn is_down(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    let number = |at| {
        text(call.args.get(at))
            .parse::<u64>()
            .ok()
            .filter(|it| *it <= EPOCH_MAX)
    };
    let (Some(_), Some(epoch)) = (number(3), number(4)) else {
        return Err(CmdError::NotInteger);
    };
    let address = Address::read(call.args.get(2), call.args.get(3)).ok();
    // This finds nothing while a new hostname is still being resolved. The other sentinel will ask again.
    let found = address.and_then(|address| watcher.by_address(&address));
    let found = found.map(|watch| (watch.group().id(), watch.group().primary().is_up()));
    let is_down = matches!(found, Some((_, false))) && !watcher.world.tilt.is_on();
    let candidate = call.args.get(5);
    let vote = match found {
        Some((id, _)) if is_id(candidate) => watcher.vote(id, &text(candidate), epoch),
        _ => Vote::default(),
    };
    call.reply.array(3);
    call.reply.integer(i64::from(is_down));
    call.reply
        .bulk(vote.candidate.as_deref().unwrap_or("*").as_bytes());
    call.reply
        .integer(i64::try_from(vote.epoch).unwrap_or(i64::MAX));
    Ok(())
}

pub(super) fn ckquorum(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    let (watch, peers, world) = (named(watcher, call)?, watcher.peers(), &watcher.world);
    let election = watch.election();
    let absent = election.absent_voters(peers, world);
    let usable = election.voters() - absent.len();
    let (quorum, majority) = (
        watch.group().settings().quorum as usize,
        election.majority(),
    );
    if usable >= quorum && usable >= majority {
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
    line += &format!(
        " Needed: {} of {}.",
        quorum.max(majority),
        election.voters()
    );
    let gone = absent
        .iter()
        .map(|id| world.host_and_port(&peers.by_id()[id].node.address));
    let gone: Vec<String> = gone.collect();
    if !gone.is_empty() {
        line += &format!(" Not answering: {}.", gone.join(", "));
    }
    Err(CmdError::text(line))
}

pub(super) fn info_cache(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    let found = call
        .args
        .iter_from(2)
        .filter_map(|name| watcher.by_name(name));
    let found: Vec<&Watch> = found.collect();
    call.reply.map(found.len());
    let now = watcher.world.time();
    for group in found.into_iter().map(Watch::group) {
        call.reply.bulk(group.name().as_bytes());
        call.reply.array(group.nodes().count());
        for node in group.nodes() {
            let age = node
                .info_received_at
                .map_or(0, |at| now.minus(at).as_millis());
            call.reply.array(2);
            call.reply.integer(i64::try_from(age).unwrap_or(i64::MAX));
            match node.info_text.is_empty() {
                true => call.reply.null(),
                false => call.reply.bulk(&node.info_text),
            }
        }
    }
    Ok(())
}

pub(super) fn my_id(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    call.reply.bulk(watcher.world.id.as_bytes());
    Ok(())
}

pub(super) fn pending_scripts(watcher: &mut Watcher, call: &mut Call<'_>) -> Outcome {
    let now = watcher.world.time();
    let reply = &mut call.reply;
    let jobs = watcher.world.scripts.jobs();
    reply.array(jobs.len());
    for job in jobs {
        reply.map(5);
        reply.bulk(b"argv");
        reply.array(job.arguments.len() + 1);
        for word in std::iter::once(&job.path).chain(&job.arguments) {
            reply.bulk(word.as_bytes());
        }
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
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
    }
    Ok(())
}
