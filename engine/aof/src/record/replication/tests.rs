//! However a stream is cut, and whenever it is parsed and released, the commands, offsets and bytes stay the same.

use super::*;
use crate::record::{AofError, AofItem, BUFFER_BYTES};
use crate::write;
use proptest::prelude::*;

const FIRST_OFFSET: u64 = 1000;

/// The arguments of a command, and the offsets at which it begins and ends.
type Command = (Vec<Vec<u8>>, u64, u64);

/// An argument that is full of length lines, and differs from its neighbours.
fn argument(len: usize, number: usize) -> Vec<u8> {
    let text = format!("\r\n*{number}\r\n$16384\r\n");
    text.repeat(len / text.len() + 1).as_bytes()[..len].to_vec()
}

/// Encodes a command for each list of lengths.
fn stream_of(shapes: &[Vec<usize>]) -> (Vec<u8>, Vec<Command>) {
    let mut stream = Vec::new();
    let mut commands = Vec::new();
    for (number, lengths) in shapes.iter().enumerate() {
        let mut argv = vec![b"RPUSH".to_vec()];
        argv.extend(lengths.iter().map(|len| argument(*len, number + len)));

        let start = FIRST_OFFSET + stream.len() as u64;
        write::command(&mut stream, &argv);
        commands.push((argv, start, FIRST_OFFSET + stream.len() as u64));
    }
    (stream, commands)
}

/// A reader with all that it has returned.
struct Replica {
    reader: Reader,
    received: usize,
    commands: Vec<Command>,
    released: Vec<u8>,
}

impl Replica {
    fn new() -> Self {
        Self {
            reader: Reader::for_replica(FIRST_OFFSET),
            received: 0,
            commands: Vec::new(),
            released: Vec::new(),
        }
    }

    fn receive(&mut self, bytes: &[u8]) {
        self.reader.receive(bytes);
        self.received += bytes.len();
        let retained = self.received - self.released.len();
        assert_eq!(self.reader.retained_bytes(), retained);
    }

    fn parse(&mut self, most: usize) -> Result<(), AofError> {
        for _ in 0..most {
            let Some(AofItem::Command { args, start, end }) = self.reader.next_item()? else {
                break;
            };
            let argv = args.iter_from(0).map(<[u8]>::to_vec).collect();
            self.commands.push((argv, start, end));
        }
        Ok(())
    }

    fn release(&mut self, until: u64) {
        let released = &mut self.released;
        self.reader
            .release(until, |bytes| released.extend_from_slice(bytes));
        assert_eq!(FIRST_OFFSET + released.len() as u64, until);
        self.reader.trim(0);
    }

    /// Receives, parses and releases all of `bytes`.
    fn apply(&mut self, bytes: &[u8]) {
        self.receive(bytes);
        self.parse(usize::MAX).unwrap();
        self.release(self.reader.cut_at());
    }
}

fn lengths() -> impl Strategy<Value = usize> {
    let around = |len: usize| len - 3..len + 4;
    prop_oneof![
        0..20_usize,
        around(STEP_BYTES),
        around(4096),
        around(LARGE_ARG_BYTES),
        LARGE_ARG_BYTES..4 * LARGE_ARG_BYTES,
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(dovetail_test_depth::by_depth(32, 512)))]

    /// Each step receives some bytes, parses some commands, and may release all but the last one.
    #[test]
    fn stream_is_the_same_whenever_it_is_received_parsed_and_released(
        shapes in prop::collection::vec(prop::collection::vec(lengths(), 0..4), 1..24),
        steps in prop::collection::vec((lengths(), 0..4_usize, any::<bool>()), 0..120),
    ) {
        let (stream, commands) = stream_of(&shapes);
        let mut replica = Replica::new();
        let mut rest = stream.as_slice();
        for (len, parsed, releases) in steps {
            let (now, later) = rest.split_at(len.min(rest.len()));
            rest = later;
            replica.receive(now);

            let mut next = commands[replica.commands.len()..].iter();
            let peeked_end = replica.reader.peek_commands(usize::MAX, &mut |args| {
                assert!(args.iter_from(0).eq(&next.next().unwrap().0));
                true
            });
            prop_assert!(peeked_end == FIRST_OFFSET || commands.iter().any(|it| it.2 == peeked_end));

            replica.parse(parsed).unwrap();
            if let Some(&(_, start, _)) = replica.commands.last().filter(|_| releases) {
                replica.release(start);
            }
        }
        replica.apply(rest);

        prop_assert!(replica.commands == commands);
        prop_assert!(replica.released == stream);
        prop_assert_eq!(replica.reader.retained_bytes() + replica.reader.separate.memory(), 0);
    }
}

#[test]
fn large_argument_is_separate_wherever_its_command_is_cut() {
    let len = LARGE_ARG_BYTES;
    let (stream, commands) = stream_of(&[vec![len], vec![3, len, 5]]);
    let (first, second) = stream.split_at(stream.len() - len - 45);
    let edges = (0..60).chain(len..second.len());

    for cut in edges {
        let mut replica = Replica::new();
        for part in [first, &second[..cut], &second[cut..]] {
            replica.apply(part);
        }
        assert_eq!(replica.reader.separate.released_bytes, len as u64, "{cut}");
        assert!(replica.commands == commands, "{cut}");
        assert!(replica.released == stream, "{cut}");
    }
}

#[test]
fn commands_with_separate_arguments_can_be_peeked() {
    let (stream, commands) = stream_of(&[vec![20_000], vec![20_000, 3, 30_000], vec![20_000]]);
    let mut replica = Replica::new();
    replica.apply(&stream[..100]);
    replica.receive(&stream[100..]);
    assert_eq!(replica.reader.separate.args.len(), 4);

    let mut peeked: Vec<Vec<Vec<u8>>> = Vec::new();
    let end = replica.reader.peek_commands(usize::MAX, &mut |args| {
        peeked.push(args.iter_from(0).map(<[u8]>::to_vec).collect());
        true
    });
    assert!(peeked.iter().eq(commands.iter().map(|it| &it.0)));
    assert_eq!(end, commands[2].2);
}

#[test]
fn huge_argument_grows_as_it_arrives_and_bypasses_the_buffer() {
    let len = HUGE_ARG_BYTES + 70_000;
    let (stream, commands) = stream_of(&[vec![len, 1]]);
    let mut replica = Replica::new();
    for part in stream.chunks(60_000) {
        replica.apply(part);
        assert!(replica.reader.buf.capacity() <= BUFFER_BYTES);
        assert!(replica.reader.separate.memory() <= len);
    }
    assert!(replica.commands == commands);
    assert!(replica.released == stream);
}

#[test]
fn stated_length_does_not_decide_the_memory() {
    let mut replica = Replica::new();
    replica.apply(b"*1\r\n$9999999999999999999\r\n");
    replica.apply(b"the beginning");
    assert_eq!(replica.reader.separate.memory(), HUGE_ARG_BYTES);
}

#[test]
fn wrong_end_of_a_separate_argument_is_reported_at_its_offset() {
    let (mut stream, commands) = stream_of(&[vec![20_000], vec![20_000], vec![20_000]]);
    let damaged = stream.len() - 2;
    stream[damaged] = b'x';

    let mut replica = Replica::new();
    replica.apply(&stream[..100]);
    replica.receive(&stream[100..]);
    let expected = AofError::Format {
        at: FIRST_OFFSET + damaged as u64,
        record: commands[2].1,
        reason: FormatError::ArgEnd,
    };
    assert_eq!(replica.parse(usize::MAX), Err(expected));
    assert!(replica.commands == commands[..2]);
}
