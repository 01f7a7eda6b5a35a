//! Writes a key as the commands that create it: for an AOF rewrite, and for the target node of a slot migration.

use dovetail_aof::write as log;
use dovetail_base::number::Digits;
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::rdb::{Compression, dump::dump};
use dovetail_dataset::value::expiring::is_hollow;
use dovetail_dataset::value::rebuild::{
    AddCommand, Arg, CommandSink, ExpireTimeCommand, commands_from,
};
use dovetail_dataset::value::string::{StringRef, len_of};
use dovetail_dataset::value::write_position::PartStart;
use dovetail_dataset::value::{Item, Value, object_in_memory, with_text};
use dovetail_seam::value_type::Page;
use std::collections::BTreeMap;

/// Elements per command when a large value is written as commands.
const ITEMS_PER_COMMAND: usize = 64;

/// When a slot migrates, longer strings are sent to the target node in parts of this size.
const STRING_PART_BYTES: usize = 256 << 10;

/// The maximum length of a string in a [`StringBatch`]. A longer one gets a command of its own.
const BATCHED_BYTES: usize = 4096;

const _: () = assert!(
    dovetail_seam::compression::VALUE_BYTES_MAX <= STRING_PART_BYTES,
    "a string could be compressed between two of its parts"
);

/// A destination for the generated commands.
///
/// ```
/// use dovetail_command::key_commands::{CommandOutput, write_key};
/// use dovetail_dataset::keyspace::{ExpireTime, Keyspace};
/// use dovetail_dataset::value::string::TAG_STRING;
/// use dovetail_memory::{HeapPages, NewBody};
///
/// struct Script(Vec<u8>);
///
/// impl CommandOutput for Script {
///     fn buffer(&mut self) -> &mut Vec<u8> {
///         &mut self.0
///     }
/// }
///
/// let mut keyspace = Keyspace::new(1, 0, std::rc::Rc::new(HeapPages));
/// let key = keyspace.key(b"k");
/// let db = keyspace.db(dovetail_base::DbIndex(0));
/// db.put(&key, TAG_STRING, NewBody::Bytes(b"v"), ExpireTime::Clear);
/// let mut script = Script(Vec::new());
/// write_key(&mut script, db.peek(&key).unwrap());
/// assert_eq!(script.0, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n");
/// ```
pub trait CommandOutput {
    /// The buffer to which the commands are appended.
    fn buffer(&mut self) -> &mut Vec<u8>;
    /// Called after each command, so that the implementation can write out and empty a full buffer.
    fn flush_if_full(&mut self) {}
    /// Called before each command that adds elements to `key`, with the arguments of its first element.
    fn before_elements(&mut self, _key: &[u8], _first: &[Arg<'_>]) {}
    /// See [`CommandSink::read_page`].
    fn read_page(&mut self, _page: &Page) -> Option<Vec<u8>> {
        unreachable!("this output gets no value with cold pages")
    }
}

impl CommandOutput for Vec<u8> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        self
    }
}

/// Writes the commands that create one key.
pub fn write_key<O: CommandOutput>(out: &mut O, entry: Entry<'_>) {
    let mut from = PartStart::BEGINNING;
    while let Some(next) = write_value_part(out, entry, from) {
        from = next;
    }
}

/// Writes the commands that create a part of one key. Returns where the next part begins; `None` when the key is complete.
/// The key must not change meanwhile.
pub fn write_key_part<O: CommandOutput>(
    out: &mut O,
    entry: Entry<'_>,
    from: PartStart,
) -> Option<PartStart> {
    let text = match object_in_memory(entry) {
        Some(Value::String(text)) if text.len() > STRING_PART_BYTES => text,
        _ => return write_value_part(out, entry, from),
    };

    let last = (text.len() - 1) / STRING_PART_BYTES;
    let written = match from {
        PartStart::Element(parts) => parts,
        _ => 0,
    };

    // Write the last part first, so that the other server allocates the whole string once instead of copying it as
    // it grows.
    let begin = (last - written) * STRING_PART_BYTES;
    let part = &text[begin..text.len().min(begin + STRING_PART_BYTES)];
    let offset = Digits::of_u64(begin as u64);
    let args = [b"SETRANGE".as_slice(), entry.key(), offset.as_bytes(), part];
    log::command(out.buffer(), args);

    if written == last {
        write_expire_time(out, entry);
    }
    out.flush_if_full();
    (written < last).then_some(PartStart::Element(written + 1))
}

/// Writes the commands that create a part of one key, and the key's expire time after the last part. Strings are not
/// split.
fn write_value_part<O: CommandOutput>(
    out: &mut O,
    entry: Entry<'_>,
    from: PartStart,
) -> Option<PartStart> {
    // A hash or set whose elements have all expired counts as missing.
    if is_hollow(entry) {
        return None;
    }

    let key = entry.key();
    let mut batch = CommandBatch {
        out,
        key,
        command: AddCommand::default(),
        room: 0,
        expire_command: None,
        expiring: BTreeMap::new(),
    };
    let next = commands_from(entry, from, &mut batch);
    debug_assert_eq!(
        batch.command.elements, 0,
        "the last command has fewer words than its header says"
    );
    batch.write_element_expire_times();

    if next.is_none() {
        write_expire_time(out, entry);
    }
    out.flush_if_full();
    next
}

fn write_expire_time<O: CommandOutput>(out: &mut O, entry: Entry<'_>) {
    if let Some(expire_time) = entry.expire_time() {
        let expire_time = Digits::of_u64(expire_time);
        let args = [b"PEXPIREAT".as_slice(), entry.key(), expire_time.as_bytes()];
        log::command(out.buffer(), args);
    }
}

/// Short strings that are created by one MSET, which is much faster than a SET for each.
#[derive(Debug, Default)]
pub struct StringBatch {
    /// The keys and values, as arguments of the command.
    args: Vec<u8>,
    keys: usize,
}

impl StringBatch {
    /// Adds a key. Returns false if it needs a command of its own.
    pub fn add(&mut self, entry: Entry<'_>) -> bool {
        if entry.expire_time().is_some() || len_of(entry) > Some(BATCHED_BYTES) {
            return false;
        }
        let Some(text) = StringRef::of(entry) else {
            return false;
        };

        log::bulk(&mut self.args, entry.key());
        log::bulk(&mut self.args, text.as_bytes());
        self.keys += 1;
        true
    }

    /// The bytes of the keys and values.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.args.len()
    }

    /// Whether there are no keys.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.keys == 0
    }

    /// Writes the MSET. The batch must not be empty.
    pub fn write(&self, out: &mut Vec<u8>) {
        log::header(out, 1 + 2 * self.keys);
        log::bulk(out, b"MSET");
        out.extend_from_slice(&self.args);
    }
}

/// Splits the elements of one value over several commands.
struct CommandBatch<'o, O> {
    out: &'o mut O,
    key: &'o [u8],
    /// The current command, with the number of elements that are still to come.
    command: AddCommand,
    /// How many more elements fit into the current command.
    room: usize,
    /// The command for the `expiring` elements, if there are any.
    expire_command: Option<ExpireTimeCommand>,
    /// The elements of this part of the value that have an expire time, grouped by that time.
    expiring: BTreeMap<u64, Vec<Vec<u8>>>,
}

impl<O: CommandOutput> CommandBatch<'_, O> {
    /// Ends the part with the expire times of its elements. Elements with the same time share a command.
    fn write_element_expire_times(self) {
        let Some(command) = self.expire_command else {
            return;
        };
        let (name, keyword) = (command.name.as_bytes(), command.keyword.as_bytes());
        for (at, elements) in self.expiring {
            let at = Digits::of_u64(at);
            for group in elements.chunks(ITEMS_PER_COMMAND) {
                let count = Digits::of_u64(group.len() as u64);
                let mut args = vec![name, self.key, at.as_bytes(), keyword, count.as_bytes()];
                args.extend(group.iter().map(Vec::as_slice));
                if command.is_optional {
                    log::optional(self.out.buffer(), &args);
                } else {
                    log::command(self.out.buffer(), args);
                }
                self.out.flush_if_full();
            }
        }
    }
}

impl<O: CommandOutput> CommandSink for CommandBatch<'_, O> {
    fn begin(&mut self, command: AddCommand) {
        self.command = command;
        self.room = 0;
    }

    fn element(&mut self, args: &[Arg<'_>]) {
        if self.room == 0 {
            self.out.before_elements(self.key, args);
        }

        let out = self.out.buffer();
        let command = &mut self.command;
        if self.room == 0 {
            self.room = command.elements.min(ITEMS_PER_COMMAND);
            log::header(out, 2 + self.room * args.len());
            log::bulk(out, command.name.as_bytes());
            log::bulk(out, self.key);
        }

        self.room -= 1;
        command.elements -= 1;
        for arg in args {
            arg.with_text(self.key, |text| log::bulk(out, text));
        }
        // The output can end a write with a checksum line, which must not split a command.
        if self.room == 0 {
            self.out.flush_if_full();
        }
    }

    fn command(&mut self, args: &[Arg<'_>]) {
        let out = self.out.buffer();
        log::header(out, args.len());
        for arg in args {
            arg.with_text(self.key, |text| log::bulk(out, text));
        }
        self.out.flush_if_full();
    }

    fn optional(&mut self, argv: &[Arg<'_>]) {
        let mut texts = Vec::new();
        for arg in argv {
            arg.with_text(self.key, |text| texts.push(text.to_vec()));
        }
        let argv: Vec<&[u8]> = texts.iter().map(Vec::as_slice).collect();
        log::optional(self.out.buffer(), &argv);
        self.out.flush_if_full();
    }

    fn read_page(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.out.read_page(page)
    }

    fn restore(&mut self, entry: Entry<'_>) {
        let payload = dump(entry, Compression::On);
        log::command(self.out.buffer(), [b"RESTORE", self.key, b"0", &payload]);
        self.out.flush_if_full();
    }

    fn expire_time(&mut self, command: ExpireTimeCommand, at: u64, element: Item<'_>) {
        self.expire_command = Some(command);
        let elements = self.expiring.entry(at).or_default();
        with_text(element, |element| elements.push(element.to_vec()));
    }
}
