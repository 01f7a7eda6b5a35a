//! SENTINEL subcommands that only read, and IS-MASTER-DOWN-BY-ADDR.
//!
//! With IS-MASTER-DOWN-BY-ADDR another sentinel also asks for a vote, which changes the state.

use super::describe::{self, Fields};
use super::table::COMMANDS;
use super::{Call, CommandResult, ErrorReply, find, text};
use crate::address::Address;
use crate::config::is_id;
use crate::hello::EPOCH_MAX;
use crate::node::Node;
use crate::primary::PrimaryId;
use crate::sentinel::Sentinel;
use dovetail_resp::Reply;

fn write_all(reply: &mut Reply<'_>, all: &[Fields]) {
    reply.array(all.len());
    for fields in all {
        describe::write(reply, fields);
    }
}

impl Sentinel {
    /// SENTINEL MASTERS
    pub(super) fn masters(&mut self, call: &mut Call<'_>) -> CommandResult {
        let all = self.primaries.values();
        let all: Vec<Fields> = all.map(|primary| self.primary_fields(primary)).collect();
        write_all(&mut call.reply, &all);
        Ok(())
    }

    /// SENTINEL MASTER name
    pub(super) fn master(&mut self, call: &mut Call<'_>) -> CommandResult {
        let id = self.named(call, 2)?;
        if let Some(primary) = self.primaries.get(&id) {
            describe::write(&mut call.reply, &self.primary_fields(primary));
        }
        Ok(())
    }

    /// SENTINEL REPLICAS name: all replicas with `replica-announced yes`.
    pub(super) fn replicas(&mut self, call: &mut Call<'_>) -> CommandResult {
        let id = self.named(call, 2)?;
        let primary = self.primaries.get(&id).into_iter();
        let replicas =
            primary.flat_map(|it| it.replicas.values().map(move |replica| (it, replica)));
        let announced = replicas.filter(|(_, replica)| replica.node.server_info.is_announced);
        let all: Vec<Fields> = announced
            .map(|(primary, replica)| self.replica_fields(primary, replica))
            .collect();
        write_all(&mut call.reply, &all);
        Ok(())
    }

    /// SENTINEL SENTINELS name
    pub(super) fn sentinels(&mut self, call: &mut Call<'_>) -> CommandResult {
        let id = self.named(call, 2)?;
        let peer_views = self
            .primaries
            .get(&id)
            .into_iter()
            .flat_map(|it| it.peer_views.keys());
        let all: Vec<Fields> = peer_views
            .filter_map(|peer| self.peer_fields(id, *peer))
            .collect();
        write_all(&mut call.reply, &all);
        Ok(())
    }

    /// SENTINEL GET-MASTER-ADDR-BY-NAME name
    pub(super) fn get_address(&mut self, call: &mut Call<'_>) -> CommandResult {
        let found = self
            .find(call.args.get(2))
            .and_then(|id| self.primaries.get(&id));
        let Some(primary) = found else {
            call.reply.null_array();
            return Ok(());
        };
        let address = primary.current_address();
        call.reply.array(2);
        call.reply.bulk(self.announced_host(address).as_bytes());
        call.reply.bulk(address.port.to_string().as_bytes());
        Ok(())
    }

    /// SENTINEL IS-MASTER-DOWN-BY-ADDR ip port current-epoch runid
    pub(super) fn is_down(&mut self, call: &mut Call<'_>) -> CommandResult {
        let number = |at| {
            text(call.args.get(at))
                .parse::<u64>()
                .ok()
                .filter(|it| *it <= EPOCH_MAX)
        };
        let (Some(_), Some(epoch)) = (number(3), number(4)) else {
            return Err(ErrorReply::new("value is not an integer or out of range"));
        };
        let address = Address::read(call.args.get(2), call.args.get(3)).ok();
        let found = address.and_then(|address| self.find_at(&address));
        let primary = found.and_then(|id| self.primaries.get(&id));
        let is_down = primary.is_some_and(|it| it.node.sdown_since.is_some()) && !self.tilt.is_on();
        let candidate = call.args.get(5);
        let (leader, leader_epoch) = match found {
            Some(id) if is_id(candidate) => self.vote(id, &text(candidate), epoch),
            _ => (None, 0),
        };
        call.reply.array(3);
        call.reply.integer(i64::from(is_down));
        call.reply.bulk(leader.as_deref().unwrap_or("*").as_bytes());
        call.reply
            .integer(i64::try_from(leader_epoch).unwrap_or(i64::MAX));
        Ok(())
    }

    /// The primary at an address. Resolving a new hostname takes time: until then nothing is found, and the
    /// other sentinel asks again.
    fn find_at(&mut self, address: &Address) -> Option<PrimaryId> {
        if address.is_name() && self.host_cache.ip(&address.host).is_none() {
            let _known_later = self.look_up(address);
        }
        let mut all = self.primaries.iter();
        let found = all.find(|(_, it)| self.host_cache.are_same(&it.node.address, address));
        found.map(|(id, _)| *id)
    }

    /// SENTINEL CKQUORUM name
    pub(super) fn ckquorum(&mut self, call: &mut Call<'_>) -> CommandResult {
        let id = self.named(call, 2)?;
        let Some(primary) = self.primaries.get(&id) else {
            return Ok(());
        };
        let usable = self.usable_sentinels(primary);
        let quorum = usize::try_from(primary.settings.quorum).unwrap_or(usize::MAX);
        let majority = primary.voters() / 2 + 1;
        if usable >= quorum && usable >= majority {
            let line = "usable Sentinels. Quorum and failover authorization can be reached";
            call.reply.simple(&format!("OK {usable} {line}"));
            return Ok(());
        }
        let mut line = format!("NOQUORUM {usable} usable Sentinels.");
        if usable < quorum {
            line +=
                " Not enough available Sentinels to reach the specified quorum for this master.";
        }
        if usable < majority {
            line +=
                " Not enough available Sentinels to reach the majority and authorize a failover.";
        }
        line += &format!(" Needed: {} of {}.", quorum.max(majority), primary.voters());
        let gone = primary.peer_views.iter().filter_map(|(peer, view)| {
            let node = &self.peers.get(peer)?.node;
            let is_gone =
                view.sdown_since.is_some() || !self.connections.is_open(node.command_connection);
            is_gone.then(|| self.replica_name(&node.address))
        });
        let gone: Vec<String> = gone.collect();
        if !gone.is_empty() {
            line += &format!(" Not answering: {}.", gone.join(", "));
        }
        Err(ErrorReply(line))
    }

    /// SENTINEL INFO-CACHE name [name ...]
    pub(super) fn info_cache(&mut self, call: &mut Call<'_>) -> CommandResult {
        let found = call.args.iter_from(2).filter_map(|name| self.find(name));
        let found: Vec<PrimaryId> = found.collect();
        call.reply.map(found.len());
        let now = self.time();
        for primary in found.iter().filter_map(|id| self.primaries.get(id)) {
            let replicas = primary.replicas.values().map(|replica| &replica.node);
            let nodes: Vec<&Node> = std::iter::once(&primary.node).chain(replicas).collect();
            call.reply.bulk(primary.name.as_bytes());
            call.reply.array(nodes.len());
            for node in nodes {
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

    /// SENTINEL MYID
    pub(super) fn my_id(&mut self, call: &mut Call<'_>) -> CommandResult {
        call.reply.bulk(self.id.as_bytes());
        Ok(())
    }

    /// SENTINEL PENDING-SCRIPTS
    pub(super) fn pending_scripts(&mut self, call: &mut Call<'_>) -> CommandResult {
        let now = self.time();
        let reply = &mut call.reply;
        reply.array(self.scripts.jobs.len());
        for job in &self.scripts.jobs {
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

    /// The subcommand HELP of any command.
    pub(super) fn help(&mut self, call: &mut Call<'_>) -> CommandResult {
        let container = find(COMMANDS, call.args.get(0));
        let (container, _) = container.ok_or_else(|| ErrorReply::new("unknown command"))?;
        let name = container.name.to_ascii_uppercase();
        let mut lines = vec![format!(
            "{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
        )];
        for command in container.subcommands {
            let (arguments, rest) = command.summary.split_once('\n').unwrap_or_default();
            let name = command.name.to_ascii_uppercase();
            lines.push(format!("{name} {arguments}").trim_end().to_owned());
            lines.extend(rest.lines().map(|line| format!("    {line}")));
        }
        call.reply.array(lines.len());
        for line in &lines {
            call.reply.simple(line);
        }
        Ok(())
    }
}
