//! Messages keep what they say, equal those of real servers byte by byte, and damaged ones do no harm.

use super::*;
use dovetail_base::node_id::ID_DIGITS;
use dovetail_base::rng::Rng;
use dovetail_base::slot_set::{SlotSet, slots_in};
use sha2::{Digest, Sha256};

/// Messages that Redis 7.0.15, Redis 8.0.6 and Valkey 9.1.2 have sent to each other.
const RECORDED: &str = include_str!("../recorded/messages.txt");

fn id(text: &str) -> NodeId {
    NodeId::parse(text.as_bytes()).expect("a name")
}

fn header(slots: &SlotSet) -> Header<'_> {
    Header {
        address: NodeAddress {
            name: None,
            port: 31_003,
            secondary_port: 0,
            bus_port: 41_003,
            ip: None,
        },
        current_epoch: 2,
        config_epoch: 1,
        offset: 0,
        sender: id("29c792799a9ae7f963ec99f2734cba5ea1fbc147"),
        slots: slots.bits(),
        primary: None,
        flags: NodeFlags::from_bits_retain(0x1c11),
        is_cluster_ok: false,
        message_flags: MessageFlags::EXTENSIONS,
    }
}

fn gossip_entry(node: NodeId) -> GossipEntry {
    GossipEntry {
        node,
        ping_sent_secs: 7,
        pong_received_secs: u32::MAX,
        address: NodeAddress {
            ip: Some("10.0.0.1".parse().expect("an address")),
            name: None,
            port: 6379,
            secondary_port: 6380,
            bus_port: 16_379,
        },
        flags: NodeFlags::PRIMARY.union(NodeFlags::SUSPECTED),
    }
}

/// Messages of each kind.
fn samples() -> Vec<Vec<u8>> {
    let slots: SlotSet = (10_922..=16_382).collect();
    let header = Header {
        primary: Some(id("716d68d2ad5b0ec3ba4934040e1e4d6c44b53fd6")),
        address: NodeAddress {
            ip: Some("2001:db8::1".parse().expect("an address")),
            ..header(&slots).address
        },
        offset: u64::MAX - 1,
        is_cluster_ok: true,
        ..header(&slots)
    };
    let mut entries = Vec::new();
    let mut extensions = Vec::new();
    let entry = gossip_entry(header.sender);
    for _ in 0..3 {
        entry.write(&mut entries);
    }
    let all = [
        Extension::Hostname(b"host.example"),
        Extension::HumanName(b"human"),
        Extension::Forgotten(header.sender, 60),
        Extension::Shard(header.sender),
        Extension::Four(b"10.0.0.1"),
        Extension::ClientIpv6(b"::1"),
        Extension::ClientPort(1),
        Extension::ClientTlsPort(2),
        Extension::Zone(b"zone"),
    ];
    all.iter().for_each(|it| it.write(&mut extensions));
    let extensions = Extensions::new(9, &extensions);
    assert!(extensions.known().eq(all));
    let gossip = Gossip::new(&entries);
    assert!(gossip.entries().eq([entry; 3]));
    let published = |is_sharded| Published {
        channel: b"ch",
        message: b"hello",
        is_sharded,
    };
    let bodies = [
        Body::Heartbeat(Heartbeat::Ping, gossip, extensions),
        Body::Heartbeat(Heartbeat::Pong, gossip, Extensions::default()),
        Body::Heartbeat(Heartbeat::Meet, Gossip::default(), extensions),
        Body::Fail(header.sender),
        Body::Publish(published(false)),
        Body::Publish(published(true)),
        Body::VoteRequest,
        Body::Vote,
        Body::Update {
            config_epoch: 9,
            owner: header.sender,
            slots: slots.bits(),
        },
        Body::StartManualFailover,
        Body::Module(b"anything"),
    ];
    let full = bodies.iter().map(|body| {
        let mut bytes = Vec::new();
        write(&mut bytes, &header, body);
        assert_eq!(decode(&bytes), Ok(Message::Full(header, *body)));
        bytes
    });
    let mut light = Vec::new();
    write_light_publish(&mut light, &published(true));
    let body = Body::Publish(published(true));
    assert_eq!(decode(&light), Ok(Message::Light(body)));
    full.chain([light.clone()]).collect()
}

#[test]
fn every_kind_of_message_keeps_what_it_says() {
    assert_eq!(samples().len(), 12);
}

#[test]
fn a_pong_has_the_same_bytes_as_that_of_valkey() {
    let slots: SlotSet = (10_922..=16_382).collect();
    let mut entries = Vec::new();
    let mut extensions = Vec::new();
    let entry = GossipEntry {
        node: id("716d68d2ad5b0ec3ba4934040e1e4d6c44b53fd6"),
        ping_sent_secs: 0,
        pong_received_secs: 0x6b27_c9e5,
        address: NodeAddress {
            ip: Some("127.0.0.1".parse().expect("an address")),
            name: None,
            port: 31_001,
            secondary_port: 0,
            bus_port: 41_001,
        },
        flags: NodeFlags::PRIMARY,
    };
    entry.write(&mut entries);
    let shard = id("f660145eb582d9dcf416b3d469b25cd8fe47280f");
    Extension::Hostname(b"h9").write(&mut extensions);
    Extension::HumanName(b"nine").write(&mut extensions);
    Extension::Shard(shard).write(&mut extensions);
    let body = Body::Heartbeat(
        Heartbeat::Pong,
        Gossip::new(&entries),
        Extensions::new(3, &extensions),
    );
    let mut bytes = Vec::new();
    write(&mut bytes, &header(&slots), &body);
    let sum: String = Sha256::digest(&bytes)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    assert_eq!(
        (bytes.len(), sum.as_str()),
        (
            2440,
            "831ba196d15e222df317ea0370002626f17c1a8b8d6be97a3d5a8dd357e73f8e"
        )
    );
}

#[test]
fn a_light_text_has_the_same_bytes_as_that_of_valkey() {
    let mut bytes = Vec::new();
    let published = Published {
        channel: b"ch",
        message: b"hello",
        is_sharded: false,
    };
    write_light_publish(&mut bytes, &published);
    let expected = b"RCmb\0\0\0\x1f\0\x01\0\0\x80\x04\0\0\0\0\0\x02\0\0\0\x05chhello";
    assert_eq!(bytes, expected);
}

/// The recorded messages with their names.
fn recorded() -> Vec<(&'static str, Vec<u8>)> {
    let lines = RECORDED.lines().filter(|line| !line.starts_with('#'));
    let read = |line: &'static str| {
        let mut fields = line.split(' ');
        let name = fields.next().expect("a name");
        let length = fields.next().and_then(|field| field.parse().ok());
        let mut bytes = vec![0; length.expect("a length")];
        for field in fields {
            let (at, digits) = field.split_once(':').expect("offset:hex");
            let at: usize = at.parse().expect("an offset");
            let (digits, times) = digits.split_once('*').unwrap_or((digits, "1"));
            let digits = digits.repeat(times.parse().expect("a number"));
            for (index, pair) in digits.as_bytes().chunks(2).enumerate() {
                let pair = std::str::from_utf8(pair).expect("digits");
                bytes[at + index] = u8::from_str_radix(pair, 16).expect("digits");
            }
        }
        (name, bytes)
    };
    lines.map(read).collect()
}

#[test]
fn messages_of_real_servers_are_read_and_written_alike() {
    let all = recorded();
    assert!(all.len() >= 20, "only {} messages", all.len());
    for (name, bytes) in all {
        let message = decode(&bytes).unwrap_or_else(|why| panic!("{name}: {why:?}"));
        let mut again = Vec::new();
        match message {
            Message::Full(header, Body::Heartbeat(kind, gossip, extensions)) => {
                // Made anew from what was understood, and not copied.
                let mut entries = Vec::new();
                let mut facts = Vec::new();
                gossip.entries().for_each(|it| it.write(&mut entries));
                let is_redis_8 = !header.flags.intersects(NodeFlags::LIGHT_PUBLISH);
                for extension in extensions.known() {
                    match extension {
                        // The secret of Redis 8 has no NUL at its end.
                        Extension::Four(secret) if is_redis_8 => {
                            assert_eq!(secret.len(), ID_DIGITS, "{name}");
                            facts.extend_from_slice(&[0, 0, 0, 48, 0, 4, 0, 0]);
                            facts.extend_from_slice(secret);
                        }
                        other => other.write(&mut facts),
                    }
                }
                let extensions = Extensions::new(extensions.len(), &facts);
                let body = Body::Heartbeat(kind, Gossip::new(&entries), extensions);
                write(&mut again, &header, &body);
            }
            Message::Full(header, body) => write(&mut again, &header, &body),
            Message::Light(Body::Publish(published)) => write_light_publish(&mut again, &published),
            Message::Light(other) => panic!("{name}: {other:?}"),
        }
        assert!(again == bytes, "{name} differs: {message:?}");
    }
}

#[test]
fn slots_in_a_message_are_found() {
    let (_, bytes) = recorded().swap_remove(0);
    let Ok(Message::Full(header, _)) = decode(&bytes) else {
        panic!("it has a header");
    };
    assert!(slots_in(header.slots).eq(SlotSet::from_bits(header.slots).iter()));
}

/// Damages some bytes, with a preference for the fields that have lengths, counts and types.
fn damage(rng: &mut Rng, bytes: &mut Vec<u8>) {
    const FIELDS: [usize; 9] = [4, 5, 6, 7, 13, 15, 2215, 2259, 2263];
    for _ in 0..=rng.below(4) {
        let index = |rng: &mut Rng, below: usize| usize::try_from(rng.below(below as u64));
        let any = index(rng, bytes.len()).expect("small");
        let field = FIELDS[index(rng, FIELDS.len()).expect("small")];
        let at = if rng.below(2) == 0 { field } else { any };
        if let Some(byte) = bytes.get_mut(at) {
            *byte = rng.bits().to_le_bytes()[0];
        }
    }
    match rng.below(4) {
        0 => bytes.truncate(usize::try_from(rng.below(bytes.len() as u64)).expect("small")),
        1 => bytes.extend_from_slice(&rng.bits().to_le_bytes()),
        _ => {}
    }
}

#[test]
fn damaged_messages_are_refused_or_read_without_harm() {
    let mut rng = Rng::new(5);
    let samples = samples();
    let mut refused = 0;
    for round in 0..20_000 {
        let mut bytes = samples[round % samples.len()].clone();
        damage(&mut rng, &mut bytes);
        match decode(&bytes) {
            Ok(Message::Full(_, Body::Heartbeat(_, gossip, extensions))) => {
                assert!(gossip.entries().count() <= gossip.len());
                assert!(extensions.known().count() <= usize::from(extensions.len()));
            }
            Ok(_) => {}
            Err(_) => refused += 1,
        }
    }
    assert!((2_000..19_000).contains(&refused), "{refused} refused");
}

#[test]
fn frames_arrive_whole_whatever_the_pieces_are() {
    let samples = samples();
    let stream = samples.concat();
    let mut rng = Rng::new(6);
    for _ in 0..50 {
        let mut reader = FrameReader::default();
        let mut frames = Vec::new();
        let mut rest = &stream[..];
        while !rest.is_empty() {
            let most = [3, 100, 5_000][usize::try_from(rng.below(3)).expect("small")];
            let length = usize::try_from(1 + rng.below(most)).expect("small");
            let (piece, after) = rest.split_at(length.min(rest.len()));
            rest = after;
            let mut input = piece;
            while let Some(frame) = reader
                .next_frame(&mut input, 10_000)
                .expect("it is the bus")
            {
                frames.push(frame.to_vec());
            }
            assert_eq!(input, [], "all bytes are used or kept");
        }
        assert_eq!(frames, samples);
        assert_eq!((reader.waiting_bytes(), reader.memory()), (0, 0));
    }
}

#[test]
fn a_stream_that_is_not_the_bus_ends_at_once() {
    let first_error = |mut bytes: &[u8]| {
        let mut reader = FrameReader::default();
        let frame = reader.next_frame(&mut bytes, 10_000);
        frame.map(|frame| frame.is_some())
    };
    assert_eq!(first_error(b"RC"), Ok(false));
    assert_eq!(first_error(b"GE"), Err(BadFrame::NotTheBus));
    assert_eq!(first_error(b"RCmb\0\0\0\x0f"), Err(BadFrame::NotTheBus));
    assert_eq!(first_error(b"RCmb\0\0\x27\x10"), Ok(false));
    let too_long = BadFrame::TooLong(0x8000_0000);
    assert_eq!(first_error(b"RCmb\x80\0\0\0"), Err(too_long));
}
