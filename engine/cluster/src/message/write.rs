//! Encodes the messages of the cluster bus.

use super::gossip::write_host;
use super::{
    Body, BodyLayout, HEADER_BYTES, Header, Heartbeat, IP_BYTES, LIGHT, LIGHT_HEADER_BYTES,
    Published, SIGNATURE, VERSION, at, message_type,
};
use dovetail_base::node_id::ID_DIGITS;

/// Appends a message to `out`.
pub fn write(out: &mut Vec<u8>, header: &Header<'_>, body: &Body<'_>) {
    // The header is filled in after the body, whose type and length it contains.
    let start = out.len();
    out.resize(start + HEADER_BYTES, 0);
    let layout = write_body(out, body);
    let length = length_field(out.len() - start);

    let bytes = &mut out[start..start + HEADER_BYTES];
    let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
    put(0, SIGNATURE);
    put(at::LENGTH, &length);
    for (at, number) in [
        (at::VERSION, VERSION),
        (at::PORT, header.address.port),
        (at::KIND, layout.kind),
        (at::GOSSIP_COUNT, layout.gossip_count),
        (at::EXTENSION_COUNT, layout.extension_count),
        (at::SECONDARY_PORT, header.address.secondary_port),
        (at::BUS_PORT, header.address.bus_port),
        (at::FLAGS, header.flags.bits()),
    ] {
        put(at, &number.to_be_bytes());
    }
    for (at, number) in [
        (at::CURRENT_EPOCH, header.current_epoch),
        (at::CONFIG_EPOCH, header.config_epoch),
        (at::OFFSET, header.offset),
    ] {
        put(at, &number.to_be_bytes());
    }

    put(at::SENDER, &header.sender.digits());
    put(at::SLOTS, header.slots);
    let primary = header.primary.map_or([0; ID_DIGITS], |id| id.digits());
    put(at::PRIMARY, &primary);
    if header.address.is_known() {
        let mut ip = Vec::with_capacity(IP_BYTES);
        write_host(&mut ip, &header.address);
        put(at::IP, &ip);
    }

    put(at::STATE, &[u8::from(!header.is_cluster_ok)]);
    put(at::MESSAGE_FLAGS, &[header.message_flags.bits()]);
}

/// Appends a light publish message, which lacks the full header. Only nodes that announce support for it understand
/// it.
pub(crate) fn write_light_publish(out: &mut Vec<u8>, published: &Published<'_>) {
    let start = out.len();
    out.resize(start + LIGHT_HEADER_BYTES, 0);
    let kind = write_body(out, &Body::Publish(*published)).kind;
    let length = length_field(out.len() - start);
    out[start..start + 4].copy_from_slice(SIGNATURE);
    out[start + at::LENGTH..start + at::VERSION].copy_from_slice(&length);
    out[start + at::VERSION..start + at::PORT].copy_from_slice(&VERSION.to_be_bytes());
    let kind = (kind | LIGHT).to_be_bytes();
    out[start + at::KIND..start + at::GOSSIP_COUNT].copy_from_slice(&kind);
}

fn length_field(bytes: usize) -> [u8; 4] {
    debug_assert!(u32::try_from(bytes).is_ok(), "too long for a message");
    u32::try_from(bytes).unwrap_or(u32::MAX).to_be_bytes()
}

/// Appends what follows the header, and returns the header's fields that describe it.
fn write_body(out: &mut Vec<u8>, body: &Body<'_>) -> BodyLayout {
    let kind = match body {
        Body::Heartbeat(heartbeat, gossip, extensions) => {
            out.extend_from_slice(gossip.bytes());
            out.extend_from_slice(extensions.bytes());
            let kind = match heartbeat {
                Heartbeat::Ping => message_type::PING,
                Heartbeat::Pong => message_type::PONG,
                Heartbeat::Meet => message_type::MEET,
            };
            return BodyLayout {
                kind,
                gossip_count: u16::try_from(gossip.len()).unwrap_or(u16::MAX),
                extension_count: extensions.len(),
            };
        }
        Body::Fail(node) => {
            out.extend_from_slice(&node.digits());
            message_type::FAIL
        }
        Body::Publish(published) => {
            out.extend_from_slice(&length_field(published.channel.len()));
            out.extend_from_slice(&length_field(published.message.len()));
            out.extend_from_slice(published.channel);
            out.extend_from_slice(published.message);
            if published.is_sharded {
                message_type::PUBLISH_SHARD
            } else {
                message_type::PUBLISH
            }
        }
        Body::VoteRequest => message_type::VOTE_REQUEST,
        Body::Vote => message_type::VOTE,
        Body::Update {
            config_epoch,
            owner,
            slots,
        } => {
            out.extend_from_slice(&config_epoch.to_be_bytes());
            out.extend_from_slice(&owner.digits());
            out.extend_from_slice(*slots);
            message_type::UPDATE
        }
        Body::StartManualFailover => message_type::START_MANUAL_FAILOVER,
        Body::Module(bytes) => {
            out.extend_from_slice(bytes);
            message_type::MODULE
        }
    };
    BodyLayout::plain(kind)
}
