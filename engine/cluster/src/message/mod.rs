//! The messages of the cluster bus, as Redis 7, Redis 8 and Valkey 9 send them.
//!
//! Shape: [`FrameReader`] cuts the bytes of a connection into frames, [`decode`] reads a frame without copying it,
//! and [`write()`] makes one. All numbers are big-endian.
//! Invariant: input is never trusted. A length in a message is not relied on until that many bytes have arrived.

mod extension;
mod gossip;
mod reader;
#[cfg(test)]
mod tests;
mod write;

pub use extension::{Extension, Extensions};
pub(crate) use gossip::ENTRY_BYTES as GOSSIP_ENTRY_BYTES;
pub use gossip::{Gossip, GossipEntry};
pub use reader::{BadFrame, FrameReader};
pub use write::write;
pub(crate) use write::write_light_publish;

use crate::flags::{MessageFlags, NodeFlags};
use crate::nodes_conf::NodeAddress;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::SlotBits;

/// The first bytes of each message.
pub(crate) const SIGNATURE: &[u8; 4] = b"RCmb";
/// The version of the protocol.
pub(crate) const VERSION: u16 = 1;
/// The length of the header of a full message.
pub const HEADER_BYTES: usize = 2256;
/// The length of the header of a light message, Valkey's short form without the sender's state.
pub(crate) const LIGHT_HEADER_BYTES: usize = 16;
/// The bit in the type field that marks a light message, which has only a short header.
const LIGHT: u16 = 0x8000;
/// The size of the field for an IP address as text.
pub(crate) const IP_BYTES: usize = 46;

/// The largest accepted epoch; no real cluster reaches it. Accepting a larger one from a damaged message could leave
/// no epochs for later elections.
const EPOCH_MAX: u64 = 1 << 62;

/// The values of the type field of the header (`CLUSTERMSG_TYPE_*` in Redis).
mod message_type {
    pub(super) const PING: u16 = 0;
    pub(super) const PONG: u16 = 1;
    pub(super) const MEET: u16 = 2;
    pub(super) const FAIL: u16 = 3;
    pub(super) const PUBLISH: u16 = 4;
    pub(super) const VOTE_REQUEST: u16 = 5;
    pub(super) const VOTE: u16 = 6;
    pub(super) const UPDATE: u16 = 7;
    pub(super) const START_MANUAL_FAILOVER: u16 = 8;
    pub(super) const MODULE: u16 = 9;
    pub(super) const PUBLISH_SHARD: u16 = 10;
}

/// The fields of the header that describe the body.
#[derive(Clone, Copy, Debug)]
struct BodyLayout {
    /// One of the constants in `message_type`.
    kind: u16,
    gossip_count: u16,
    extension_count: u16,
}

impl BodyLayout {
    /// The layout of a body without gossip and extensions.
    const fn plain(kind: u16) -> Self {
        Self {
            kind,
            gossip_count: 0,
            extension_count: 0,
        }
    }
}

/// The position of each field of the header.
pub(crate) mod at {
    pub(crate) const LENGTH: usize = 4;
    pub(crate) const VERSION: usize = 8;
    pub(crate) const PORT: usize = 10;
    pub(crate) const KIND: usize = 12;
    pub(crate) const GOSSIP_COUNT: usize = 14;
    pub(crate) const CURRENT_EPOCH: usize = 16;
    pub(crate) const CONFIG_EPOCH: usize = 24;
    pub(crate) const OFFSET: usize = 32;
    pub(crate) const SENDER: usize = 40;
    pub(crate) const SLOTS: usize = 80;
    pub(crate) const PRIMARY: usize = 2128;
    pub(crate) const IP: usize = 2168;
    pub(crate) const EXTENSION_COUNT: usize = 2214;
    pub(crate) const SECONDARY_PORT: usize = 2246;
    pub(crate) const BUS_PORT: usize = 2248;
    pub(crate) const FLAGS: usize = 2250;
    pub(crate) const STATE: usize = 2252;
    pub(crate) const MESSAGE_FLAGS: usize = 2253;
}

/// The header of a full bus message: the state of the sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    /// The ports of the sender, and the IP address that it announces. If `ip` is `None`, the receiver uses the source
    /// address of the connection.
    pub address: NodeAddress,
    /// The newest epoch that the sender knows.
    pub current_epoch: u64,
    /// The config epoch of the sender, or of its primary.
    pub config_epoch: u64,
    /// How much of the replication stream a primary has produced, or a replica has executed.
    pub offset: u64,
    /// The name of the sender.
    pub sender: NodeId,
    /// The slots of the sender, or of its primary.
    pub slots: &'a SlotBits,
    /// The primary, if the sender is a replica.
    pub primary: Option<NodeId>,
    /// The role and the abilities of the sender.
    pub flags: NodeFlags,
    /// Whether the cluster can serve clients, as the sender sees it.
    pub is_cluster_ok: bool,
    /// Flags of this message.
    pub message_flags: MessageFlags,
}

/// The three kinds of messages that carry gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heartbeat {
    /// Asks for a PONG.
    Ping,
    /// Answers a PING or MEET, or is sent unasked to announce a change.
    Pong,
    /// A PING that also asks the receiver to add the unknown sender to its cluster.
    Meet,
}

/// A Pub/Sub message: a channel and a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published<'a> {
    /// The channel.
    pub channel: &'a [u8],
    /// The payload.
    pub message: &'a [u8],
    /// Whether the message was published with SPUBLISH.
    pub is_sharded: bool,
}

/// The contents of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body<'a> {
    /// The sender is alive. The message carries its gossip about other nodes.
    Heartbeat(Heartbeat, Gossip<'a>, Extensions<'a>),
    /// A majority of the primaries cannot reach the named node.
    Fail(NodeId),
    /// A Pub/Sub message.
    Publish(Published<'a>),
    /// A replica asks for a vote.
    VoteRequest,
    /// A primary gives its vote.
    Vote,
    /// The receiver has an outdated view: these slots belong to another node.
    Update {
        /// The config epoch of the owner.
        config_epoch: u64,
        /// The owner of the slots.
        owner: NodeId,
        /// All slots of this owner.
        slots: &'a SlotBits,
    },
    /// A replica asks its primary to hold back writes for a manual failover.
    StartManualFailover,
    /// A message between Redis modules. Dovetail's modules send none, and it ignores them.
    Module(&'a [u8]),
}

/// A bus message, with a full header or a light one. A light message does not name its sender: the connection
/// identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// A message with the full header, which has the sender's state.
    Full(Header<'a>, Body<'a>),
    /// A light message, without the sender's state.
    Light(Body<'a>),
}

/// The reason why a malformed message is ignored. Its connection stays usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed(pub &'static str);

/// The type of a message: the type field of its header, without the bit for light messages.
pub(crate) const fn kind_of(field: u16) -> u16 {
    field & !LIGHT
}

/// Reads the 16-bit number at `at`, which must be within `bytes`.
pub(crate) fn number_u16(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}

fn number_u32(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((usize::try_from(u32::from_be_bytes(*number)).ok()?, rest))
}

fn number_u64(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u64::from_be_bytes(*number), rest))
}

/// Parses an IP address or a host name from a NUL-padded field. The result has no ports.
pub(crate) fn read_host(field: &[u8]) -> NodeAddress {
    let text = field.split(|byte| *byte == 0).next().unwrap_or_default();
    NodeAddress::of_host(str::from_utf8(text).unwrap_or_default())
}

/// Reads a whole frame.
///
/// # Errors
/// When the message must be ignored, with the reason.
pub fn decode(frame: &[u8]) -> Result<Message<'_>, Malformed> {
    if frame.len() < LIGHT_HEADER_BYTES {
        return Err(Malformed("it is shorter than a header"));
    }
    if number_u16(frame, at::VERSION) != VERSION {
        return Err(Malformed("its version of the protocol is unknown"));
    }

    let kind = number_u16(frame, at::KIND);
    if kind & LIGHT != 0 {
        return match kind & !LIGHT {
            kind @ (message_type::PUBLISH | message_type::MODULE | message_type::PUBLISH_SHARD) => {
                let body = &frame[LIGHT_HEADER_BYTES..];
                decode_body(BodyLayout::plain(kind), body).map(Message::Light)
            }
            _ => Err(Malformed("there is no light message of its type")),
        };
    }

    let (header, body) = frame
        .split_first_chunk::<HEADER_BYTES>()
        .ok_or(Malformed("it is shorter than a header"))?;
    let layout = BodyLayout {
        kind,
        gossip_count: number_u16(header, at::GOSSIP_COUNT),
        extension_count: number_u16(header, at::EXTENSION_COUNT),
    };
    let header = decode_header(header)?;
    if layout.extension_count > 0 && !header.message_flags.intersects(MessageFlags::EXTENSIONS) {
        return Err(Malformed("it has extensions, but not the flag for them"));
    }
    Ok(Message::Full(header, decode_body(layout, body)?))
}

/// Reads the fields of a full header from their offsets, which are in the module `at`.
fn decode_header(bytes: &[u8; HEADER_BYTES]) -> Result<Header<'_>, Malformed> {
    let u64_at = |at: usize| number_u64(&bytes[at..]).map_or(0, |(number, _)| number);
    let slots = bytes[at::SLOTS..].first_chunk();
    let id = |at: usize| &bytes[at..at + dovetail_base::node_id::ID_DIGITS];
    let primary = match id(at::PRIMARY) {
        none if none.iter().all(|byte| *byte == 0) => None,
        some => Some(NodeId::parse(some).ok_or(Malformed("the name of the primary is invalid"))?),
    };

    let current_epoch = u64_at(at::CURRENT_EPOCH);
    let config_epoch = u64_at(at::CONFIG_EPOCH);
    if current_epoch > EPOCH_MAX || config_epoch > EPOCH_MAX {
        return Err(Malformed("its epoch is impossible"));
    }

    Ok(Header {
        address: NodeAddress {
            port: number_u16(bytes, at::PORT),
            secondary_port: number_u16(bytes, at::SECONDARY_PORT),
            bus_port: number_u16(bytes, at::BUS_PORT),
            ..read_host(&bytes[at::IP..at::IP + IP_BYTES])
        },
        current_epoch,
        config_epoch,
        offset: u64_at(at::OFFSET),
        sender: NodeId::parse(id(at::SENDER))
            .ok_or(Malformed("the name of the sender is invalid"))?,
        slots: slots.ok_or(Malformed("it is shorter than a header"))?,
        primary,
        flags: NodeFlags::from_bits_retain(number_u16(bytes, at::FLAGS)),
        is_cluster_ok: bytes[at::STATE] == 0,
        message_flags: MessageFlags::from_bits_retain(bytes[at::MESSAGE_FLAGS]),
    })
}

/// Reads what follows the header.
fn decode_body(layout: BodyLayout, body: &[u8]) -> Result<Body<'_>, Malformed> {
    const CONTENTS: Malformed = Malformed("its contents do not fit its type");
    let heartbeat = |kind| {
        let split = Gossip::split(layout.gossip_count, body);
        let (gossip, rest) = split.ok_or(Malformed("it has fewer gossip entries than it says"))?;
        Extensions::check(layout.extension_count, rest)
            .map(|all| Body::Heartbeat(kind, gossip, all))
    };
    let without_body = |empty: Body<'static>| body.is_empty().then_some(empty).ok_or(CONTENTS);

    match layout.kind {
        message_type::PING => heartbeat(Heartbeat::Ping),
        message_type::PONG => heartbeat(Heartbeat::Pong),
        message_type::MEET => heartbeat(Heartbeat::Meet),
        message_type::FAIL => NodeId::parse(body).map(Body::Fail).ok_or(CONTENTS),
        message_type::PUBLISH | message_type::PUBLISH_SHARD => {
            let is_sharded = layout.kind == message_type::PUBLISH_SHARD;
            decode_published(body, is_sharded).ok_or(CONTENTS)
        }
        message_type::VOTE_REQUEST => without_body(Body::VoteRequest),
        message_type::VOTE => without_body(Body::Vote),
        message_type::UPDATE => decode_update(body).ok_or(CONTENTS),
        message_type::START_MANUAL_FAILOVER => without_body(Body::StartManualFailover),
        message_type::MODULE => Ok(Body::Module(body)),
        _ => Err(Malformed("its type is unknown")),
    }
}

fn decode_published(body: &[u8], is_sharded: bool) -> Option<Body<'_>> {
    let (channel_bytes, rest) = number_u32(body)?;
    let (message_bytes, rest) = number_u32(rest)?;
    let (channel, message) = rest.split_at_checked(channel_bytes)?;
    (message.len() == message_bytes).then_some(Body::Publish(Published {
        channel,
        message,
        is_sharded,
    }))
}

fn decode_update(body: &[u8]) -> Option<Body<'_>> {
    let (config_epoch, rest) = number_u64(body).filter(|(epoch, _)| *epoch <= EPOCH_MAX)?;
    let (owner, slots) = rest.split_at_checked(dovetail_base::node_id::ID_DIGITS)?;
    Some(Body::Update {
        config_epoch,
        owner: NodeId::parse(owner)?,
        slots: slots.try_into().ok()?,
    })
}
