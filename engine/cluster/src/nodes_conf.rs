//! Reads and writes `nodes.conf`, the file in which a node saves its state of the cluster.
//!
//! Redis 7, Redis 8 and Valkey 9 read what this module writes, and this module reads what they write. A damaged file
//! is refused with the number of the line: a node that forgets its last vote could vote twice.

use crate::flags::NodeFlags;
use crate::host_name::HostName;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::{SLOTS, SlotSet};
use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::net::IpAddr;

/// The bus port of a node is its client port plus this, unless it is given.
const BUS_PORT_DISTANCE: u16 = 10_000;

/// Where the line of a node appears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineFormat {
    /// In `nodes.conf`, which also has `tls-port` and `shard-id`.
    NodesConf,
    /// In the reply to CLUSTER NODES.
    ClusterNodes,
}

/// The IP address and the ports of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeAddress {
    /// The IP address, if known. With a `name`, it is the address that the name had when it was last resolved.
    pub ip: Option<IpAddr>,
    /// The host name that the node announces in place of an IP address.
    pub name: Option<HostName>,
    /// The port for clients: with TLS if the cluster uses TLS.
    pub port: u16,
    /// The second port for clients, if there are ports both with and without TLS; otherwise 0.
    pub secondary_port: u16,
    /// The port of the cluster bus.
    pub bus_port: u16,
}

impl NodeAddress {
    /// Whether both addresses lead to the same port of the cluster bus.
    pub(crate) fn has_same_bus(&self, other: &Self) -> bool {
        let is_same_host = self.name == other.name && (self.name.is_some() || self.ip == other.ip);
        is_same_host && self.bus_port == other.bus_port
    }

    /// An address without ports. `host` is an IP address or a host name; anything else gives an unknown address.
    pub(crate) fn of_host(host: &str) -> Self {
        let ip = host.parse().ok();
        let name = if ip.is_none() {
            HostName::parse(host)
        } else {
            None
        };
        Self {
            ip,
            name,
            ..Self::default()
        }
    }

    /// Whether there is an IP address, or a name that may lead to one.
    pub(crate) const fn is_known(&self) -> bool {
        self.ip.is_some() || self.name.is_some()
    }

    /// The host as clients and other nodes get it: the name, else the IP address. `None` if neither is known.
    #[must_use]
    pub fn host(&self) -> Option<String> {
        match self.name {
            Some(name) => Some(name.as_str().to_owned()),
            None => self.ip.map(|ip| ip.to_string()),
        }
    }
}

/// A slot that is being moved to or from another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenSlot {
    /// The slot.
    pub slot: u16,
    /// The source node if the slot is importing, otherwise the target node.
    pub other: NodeId,
    /// Whether the slot is importing to this node, and not migrating from it.
    pub is_importing: bool,
}

/// One node's line in `nodes.conf` or in CLUSTER NODES.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRecord {
    /// The name of the node.
    pub id: NodeId,
    /// Where the node can be reached.
    pub address: NodeAddress,
    /// The host name that the node announces.
    pub hostname: String,
    /// The shard ID, if the node has announced it.
    pub shard: Option<NodeId>,
    /// The role of the node, and whether the node has failed.
    pub flags: NodeFlags,
    /// The primary, if the node is a replica.
    pub primary: Option<NodeId>,
    /// When the PING without an answer was sent, in unix milliseconds; 0 if there is none.
    pub ping_sent_ms: u64,
    /// When the last PONG has arrived, in unix milliseconds.
    pub pong_received_ms: u64,
    /// The config epoch of the node.
    pub config_epoch: u64,
    /// Whether there is a connection to the node.
    pub is_connected: bool,
    /// The slots that the node owns.
    pub slots: SlotSet,
    /// The slots that are being moved; only in the line of this node.
    pub open_slots: Vec<OpenSlot>,
}

/// The contents of `nodes.conf`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterRecord {
    /// The newest epoch that the node knew.
    pub current_epoch: u64,
    /// The last epoch in which the node has voted.
    pub last_vote_epoch: u64,
    /// Slots of other nodes for which this server holds only copies of the keys; see
    /// [`crate::ClusterBus::set_copied_slots`].
    pub copied_slots: SlotSet,
    /// Nodes that may take over slots of this one, with these slots; see [`crate::ClusterBus::set_granted_slots`].
    pub granted_slots: Vec<(NodeId, SlotSet)>,
    /// The node's shard, if that is linearizable. `doubtful_slots` is complete only for this shard.
    pub linearizable_shard: Option<NodeId>,
    /// Slots that may not belong to the shard of their owner. An elected node does not take these over.
    pub doubtful_slots: SlotSet,
    /// Slots that the shard has lost to a node that was removed since; see [`crate::ClusterBus::orphaned_slots`].
    pub orphaned_slots: SlotSet,
    /// Whether this replica has come from another shard, and has not synced with its new one.
    pub has_foreign_data: bool,
    /// All nodes. One has the flag `MYSELF`.
    pub nodes: Vec<NodeRecord>,
}

/// The error for a `nodes.conf` that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    /// The number of the line, from 1.
    pub line: usize,
    /// The fault in that line.
    pub why: String,
}

impl fmt::Display for DamagedFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, why } = self;
        write!(
            out,
            "line {line} of the cluster configuration file is damaged: {why}. Restore the file from a backup, or \
             remove it and let the node join the cluster again as a new one"
        )
    }
}

impl std::error::Error for DamagedFile {}

impl NodeRecord {
    /// Appends this node's line to `out`.
    pub(crate) fn write(&self, out: &mut String, format: LineFormat) {
        let is_for_file = format == LineFormat::NodesConf;
        let host = self.address.host().unwrap_or_default();
        let port = self.address.port;
        let bus_port = self.address.bus_port;
        let mut put = |text: fmt::Arguments<'_>| {
            let written = out.write_fmt(text);
            debug_assert!(written.is_ok(), "a string takes everything");
        };

        put(format_args!("{} {host}:{port}@{bus_port}", self.id));
        if is_for_file || !self.hostname.is_empty() {
            put(format_args!(",{}", self.hostname));
        }
        if is_for_file {
            put(format_args!(",tls-port={}", self.address.secondary_port));
            if let Some(shard) = self.shard {
                put(format_args!(",shard-id={shard}"));
            }
        }

        let names = self.flags.iter_names().map(|(name, _)| name);
        let names = names.collect::<Vec<_>>().join(",");
        let names = if names.is_empty() { "noflags" } else { &names };
        let primary = self
            .primary
            .map_or_else(|| "-".to_owned(), |id| id.to_string());
        let state = if self.is_connected {
            "connected"
        } else {
            "disconnected"
        };
        put(format_args!(
            " {names} {primary} {} {} {} {state}",
            self.ping_sent_ms, self.pong_received_ms, self.config_epoch
        ));

        for (first, last) in self.slots.ranges() {
            if first == last {
                put(format_args!(" {first}"));
            } else {
                put(format_args!(" {first}-{last}"));
            }
        }
        for open in &self.open_slots {
            let arrow = if open.is_importing { "-<-" } else { "->-" };
            put(format_args!(" [{}{arrow}{}]", open.slot, open.other));
        }

        out.push('\n');
    }

    /// Parses the line of one node. The error says what is wrong with it.
    fn read(line: &str) -> Result<Self, String> {
        let mut fields = line.split(' ').filter(|field| !field.is_empty());
        let mut next = |what: &str| fields.next().ok_or(format!("it ends before the {what}"));
        let id = read_id(next("name of the node")?)?;
        let (address, hostname, shard) = read_address(next("address")?)?;
        let flags = read_flags(next("flags")?)?;
        let primary = match next("primary")? {
            "-" => None,
            id => Some(read_id(id)?),
        };

        let mut record = Self {
            id,
            address,
            hostname,
            shard,
            flags,
            primary,
            ping_sent_ms: read_number(next("time of the last PING")?)?,
            pong_received_ms: read_number(next("time of the last PONG")?)?,
            config_epoch: read_number(next("config epoch")?)?,
            is_connected: next("state of the connection")? == "connected",
            slots: SlotSet::default(),
            open_slots: Vec::new(),
        };

        for field in fields {
            record.read_slots(field)?;
        }
        Ok(record)
    }

    /// Parses a slot (`5`), a range (`0-100`), or a migrating (`[5->-node]`) or importing (`[5-<-node]`) slot into
    /// this record.
    fn read_slots(&mut self, field: &str) -> Result<(), String> {
        let wrong = || format!("'{field}' names no slots");
        let slot = |text: &str| {
            let slot = text.parse().ok().filter(|slot: &u16| *slot < SLOTS);
            slot.ok_or_else(wrong)
        };

        if let Some(open) = field
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
        {
            let is_importing = open.contains("-<-");
            let arrow = if is_importing { "-<-" } else { "->-" };
            let (number, other) = open.split_once(arrow).ok_or_else(wrong)?;
            self.open_slots.push(OpenSlot {
                slot: slot(number)?,
                other: read_id(other)?,
                is_importing,
            });
            return Ok(());
        }

        let (first, last) = field.split_once('-').unwrap_or((field, field));
        let range = slot(first)?..=slot(last)?;
        if range.is_empty() {
            return Err(wrong());
        }
        for slot in range {
            if !self.slots.insert(slot) {
                return Err(wrong());
            }
        }
        Ok(())
    }
}

fn read_id(text: &str) -> Result<NodeId, String> {
    NodeId::parse(text.as_bytes()).ok_or_else(|| format!("'{text}' is not the name of a node"))
}

fn read_number(text: &str) -> Result<u64, String> {
    text.parse()
        .map_err(|_| format!("'{text}' should be a number"))
}

/// Parses a list of slot ranges, such as `0-100,300-300`.
fn read_ranges(text: &str) -> Result<SlotSet, String> {
    let mut slots = SlotSet::default();
    for range in text.split(',') {
        let ends = range.split_once('-');
        let ends = ends.and_then(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
        let ends = ends.filter(|(first, last)| first <= last && *last < SLOTS);
        let (first, last) = ends.ok_or_else(|| format!("'{range}' names no slots"))?;
        slots.extend(first..=last);
    }
    Ok(slots)
}

/// Formats `slots` as comma-separated ranges, which [`read_ranges`] parses.
fn ranges_text(slots: &SlotSet) -> String {
    let ranges = slots.ranges().into_iter();
    let ranges: Vec<_> = ranges
        .map(|(first, last)| format!("{first}-{last}"))
        .collect();
    ranges.join(",")
}

/// Reads `target:ranges`.
fn read_grant(text: &str) -> Result<(NodeId, SlotSet), String> {
    let (target, ranges) = text.split_once(':').unwrap_or_default();
    let target = NodeId::parse(target.as_bytes());
    let target = target.ok_or_else(|| format!("'{text}' names no node"))?;
    Ok((target, read_ranges(ranges)?))
}

fn read_flags(text: &str) -> Result<NodeFlags, String> {
    let mut flags = NodeFlags::default();
    for name in text.split(',').filter(|name| *name != "noflags") {
        flags |=
            NodeFlags::from_name(name).ok_or_else(|| format!("the flag '{name}' is unknown"))?;
    }
    Ok(flags)
}

/// Parses a node's address field: `ip:port@bus_port,hostname,name=value,...`.
fn read_address(text: &str) -> Result<(NodeAddress, String, Option<NodeId>), String> {
    let wrong = || format!("'{text}' is not an address like 10.0.0.1:6379@16379");
    let mut parts = text.split(',');
    let endpoint = parts.next().unwrap_or_default();
    let (host, ports) = endpoint.rsplit_once(':').ok_or_else(wrong)?;

    // Files from Redis 3 have no `@bus_port`.
    let (port, bus_port) = ports.split_once('@').unwrap_or((ports, ""));
    let port: u16 = port.parse().map_err(|_| wrong())?;
    let bus_port = match bus_port {
        "" => port.checked_add(BUS_PORT_DISTANCE).ok_or_else(wrong)?,
        bus_port => bus_port.parse().map_err(|_| wrong())?,
    };

    let mut address = NodeAddress {
        port,
        bus_port,
        ..NodeAddress::of_host(host)
    };

    let hostname = parts.next().unwrap_or_default().to_owned();
    let mut shard = None;
    for part in parts {
        match part.split_once('=') {
            Some(("shard-id", id)) => shard = Some(read_id(id)?),
            Some(("tls-port" | "tcp-port", port)) => {
                address.secondary_port = port.parse().map_err(|_| wrong())?;
            }
            _ => {}
        }
    }
    Ok((address, hostname, shard))
}

impl ClusterRecord {
    /// Formats this record as the text of `nodes.conf`.
    #[must_use]
    pub fn write(&self) -> String {
        let mut text = String::with_capacity(256 * (self.nodes.len() + 1));
        for node in &self.nodes {
            node.write(&mut text, LineFormat::NodesConf);
        }
        let current = self.current_epoch;
        let voted = self.last_vote_epoch;
        text += &format!("vars currentEpoch {current} lastVoteEpoch {voted}");
        // These variables are Dovetail's own. That is safe, because Redis and Valkey skip unknown variables.
        if !self.copied_slots.is_empty() {
            text += &format!(" copiedSlots {}", ranges_text(&self.copied_slots));
        }
        if let Some(shard) = self.linearizable_shard {
            text += &format!(" linearizableShard {shard}");
        }
        if !self.doubtful_slots.is_empty() {
            text += &format!(" doubtfulSlots {}", ranges_text(&self.doubtful_slots));
        }
        if !self.orphaned_slots.is_empty() {
            text += &format!(" orphanedSlots {}", ranges_text(&self.orphaned_slots));
        }
        if self.has_foreign_data {
            text += " foreignData 1";
        }
        for (target, slots) in &self.granted_slots {
            text += &format!(" grantedSlots {target}:{}", ranges_text(slots));
        }
        text.push('\n');
        text
    }

    /// The text without the fields that change all the time and that a restart does not need: whether and when nodes
    /// have answered.
    pub(crate) fn lasting_text(&self) -> String {
        let mut lasting = self.clone();
        for node in &mut lasting.nodes {
            node.ping_sent_ms = 0;
            node.pong_received_ms = 0;
            node.is_connected = true;
        }
        lasting.write()
    }

    /// Reads the text of the file. An empty one has no nodes: the node is new.
    ///
    /// # Errors
    /// When a line is damaged, or contradicts another one.
    pub fn read(text: &[u8]) -> Result<Self, DamagedFile> {
        let mut record = Self::default();
        let mut has_vars = false;
        let mut assigned = SlotSet::default();
        let mut names = BTreeSet::new();
        let mut last_line = 0;

        for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
            let refuse = |why: String| DamagedFile { line: number, why };
            let line = std::str::from_utf8(line).map_err(|_| refuse("it is no text".to_owned()))?;
            let line = line.trim();
            if line.is_empty() {
                continue;
            }
            last_line = number;

            if let Some(vars) = line.strip_prefix("vars ") {
                record.read_vars(vars).map_err(refuse)?;
                has_vars = true;
                continue;
            }

            let node = NodeRecord::read(line).map_err(refuse)?;
            if !names.insert(node.id) {
                return Err(refuse(format!("a line before it has the name {}", node.id)));
            }
            for slot in node.slots.iter() {
                if !assigned.insert(slot) {
                    return Err(refuse(format!("slot {slot} belongs to another node, too")));
                }
            }
            // Skip a node in a handshake: its ID is only a random placeholder.
            if !node.flags.intersects(NodeFlags::HANDSHAKE) {
                record.nodes.push(node);
            }
        }

        let is_myself = |node: &&NodeRecord| node.flags.intersects(NodeFlags::MYSELF);
        let own_lines = record.nodes.iter().filter(is_myself).count();
        let is_empty = last_line == 0;
        if own_lines != 1 && !is_empty {
            let why = format!("{own_lines} lines have the flag 'myself' instead of one");
            return Err(DamagedFile {
                line: last_line,
                why,
            });
        }

        if !has_vars {
            // The file has no `vars` line, so the last vote is unknown. Assume the highest config epoch in the file.
            let newest = record.nodes.iter().map(|node| node.config_epoch).max();
            record.current_epoch = newest.unwrap_or(0);
            record.last_vote_epoch = record.current_epoch;
        }
        Ok(record)
    }

    fn read_vars(&mut self, vars: &str) -> Result<(), String> {
        let fields: Vec<&str> = vars.split(' ').collect();
        for pair in fields.chunks(2) {
            match pair {
                ["currentEpoch", epoch] => self.current_epoch = read_number(epoch)?,
                ["lastVoteEpoch", epoch] => self.last_vote_epoch = read_number(epoch)?,
                ["copiedSlots", ranges] => self.copied_slots = read_ranges(ranges)?,
                ["linearizableShard", id] => self.linearizable_shard = Some(read_id(id)?),
                ["doubtfulSlots", ranges] => self.doubtful_slots = read_ranges(ranges)?,
                ["orphanedSlots", ranges] => self.orphaned_slots = read_ranges(ranges)?,
                ["foreignData", flag] => self.has_foreign_data = read_number(flag)? != 0,
                ["grantedSlots", grant] => self.granted_slots.push(read_grant(grant)?),
                // Skip unknown variables: a newer server may have written them.
                [_, _] => {}
                _ => return Err(format!("'{}' has no value", pair[0])),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "07c37dfeb235213a872192d90877d0cd55635b91";
    const B: &str = "67ed2db8d677e59ec4a4cefb06858cf2a1a89fa1";

    /// Two nodes, as Valkey 9 writes them.
    fn file() -> String {
        format!(
            "{A} 127.0.0.1:30004@31004,,tls-port=0,shard-id={B} slave {B} 0 1426238317239 4 connected\n\
             {B} 127.0.0.1:30002@31002,host-1,tls-port=0,shard-id={B} myself,master - 0 0 2 connected \
             5461-10922 16000 [5461->-{A}] [7-<-{A}]\n\
             vars currentEpoch 7 lastVoteEpoch 6\n"
        )
    }

    #[test]
    fn a_file_is_written_as_it_was_read() {
        let record = ClusterRecord::read(file().as_bytes()).expect("a whole file");
        assert_eq!(record.write(), file());
        assert_eq!((record.current_epoch, record.last_vote_epoch), (7, 6));
        assert_eq!(record.nodes[1].slots.len(), 5463);
        assert_eq!(record.nodes[1].open_slots.len(), 2);
    }

    #[test]
    fn copied_slots_are_kept() {
        let text = file().replace("Epoch 6", "Epoch 6 copiedSlots 0-5460,16000-16000");
        let record = ClusterRecord::read(text.as_bytes()).expect("a whole file");
        assert_eq!(record.copied_slots.ranges(), [(0, 5460), (16_000, 16_000)]);
        assert_eq!(record.write(), text);
        for damaged in ["5460-0", "0-16384", "7", "0-1,"] {
            let text = text.replace("0-5460,16000-16000", damaged);
            let error = ClusterRecord::read(text.as_bytes()).expect_err("it is damaged");
            assert!(error.why.ends_with("names no slots"), "{damaged}: {error}");
        }
    }

    #[test]
    fn granted_slots_are_kept() {
        let [one, other] = ["1", "2"].map(|digit| digit.repeat(40));
        let grants = format!("Epoch 6 grantedSlots {one}:0-9,20-20 grantedSlots {other}:30-31");
        let text = file().replace("Epoch 6", &grants);
        let record = ClusterRecord::read(text.as_bytes()).expect("a whole file");
        let counts = record.granted_slots.iter().map(|(_, slots)| slots.len());
        assert_eq!(counts.collect::<Vec<_>>(), [11, 2]);
        assert_eq!(record.write(), text);
        assert!(ClusterRecord::read(text.replace(&other, "2").as_bytes()).is_err());
    }

    #[test]
    fn files_of_redis_7_and_empty_files_are_read() {
        let text = format!("{A} :0@0 myself,master - 0 0 3 connected\n");
        let record = ClusterRecord::read(text.as_bytes()).expect("a whole file");
        assert_eq!(record.nodes[0].address, NodeAddress::default());
        assert_eq!((record.current_epoch, record.last_vote_epoch), (3, 3));
        assert_eq!(ClusterRecord::read(b""), Ok(ClusterRecord::default()));
        assert_eq!(ClusterRecord::read(b"\n"), Ok(ClusterRecord::default()));
    }

    #[test]
    fn files_of_real_nodes_are_read_and_written_alike() {
        for text in [
            include_str!("recorded/nodes-redis-8.0.6.conf"),
            include_str!("recorded/nodes-valkey-9.1.2.conf"),
        ] {
            let record = ClusterRecord::read(text.as_bytes()).expect("a whole file");
            assert_eq!(record.write(), text);
        }
        let text = include_str!("recorded/nodes-redis-7.0.15.conf");
        let record = ClusterRecord::read(text.as_bytes()).expect("a whole file");
        let written = record.write().replace(",,tls-port=0", "");
        assert_eq!(written.replace(",tls-port=0", ""), text);
    }

    #[test]
    fn a_damaged_file_is_refused_with_its_line() {
        let refused = |from: &str, to: &str| {
            let damaged = file().replacen(from, to, 1);
            assert_ne!(damaged, file());
            let error = ClusterRecord::read(damaged.as_bytes()).expect_err("it is damaged");
            (error.line, error.why)
        };
        let expect = |line, why: &str| (line, why.to_owned());
        assert_eq!(
            refused("slave", "slav"),
            expect(1, "the flag 'slav' is unknown")
        );
        assert_eq!(
            refused("myself,", ""),
            expect(3, "0 lines have the flag 'myself' instead of one")
        );
        assert_eq!(
            refused("16000", "16384"),
            expect(2, "'16384' names no slots")
        );
        assert_eq!(refused("16000", "5461"), expect(2, "'5461' names no slots"));
        assert_eq!(
            refused("4 connected", "4 connected 16000"),
            expect(2, "slot 16000 belongs to another node, too")
        );
        assert_eq!(
            refused(" 4 connected", ""),
            expect(1, "it ends before the config epoch")
        );
        assert_eq!(
            refused("lastVoteEpoch 6", "lastVoteEpoch"),
            expect(3, "'lastVoteEpoch' has no value")
        );
    }

    #[test]
    fn no_cut_makes_reading_panic() {
        let text = file();
        for end in 0..text.len() {
            let cut = ClusterRecord::read(&text.as_bytes()[..end]);
            assert!(cut.is_err() || cut.is_ok_and(|record| record.nodes.len() <= 2));
        }
    }
}
