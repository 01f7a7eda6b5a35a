//! Converts a snapshot key by key: memory is needed only for the largest value.

use super::output::{FileSink, Output};
use super::report::Contents;
use super::{ConvertError, Request};
use crate::modules::{ModuleData, known_types};
use crate::report::Unreadable;
use crate::snapshot::library_name;
use crate::snapshot::read_options;
use crate::source::SourceFile;
use dovetail_backends::sys::clock;
use dovetail_config::REDIS_VERSION;
use dovetail_dataset::rdb::{
    Batch, Compression, Event, LoadedKey, Omission, ReadError, Reader, Target, WriteChecksum,
    WriteOptions, Writer,
};
use dovetail_dataset::value::expiring::is_hollow;
use dovetail_dataset::value::module::ModuleTypes;
use dovetail_dataset::value::{Kind, Value, kind_of};
use dovetail_memory::{HeapPages, Lookup, Store};
use std::cell::Cell;
use std::io;
use std::rc::Rc;

/// The number of keys that are read at a time.
const KEYS_PER_BATCH: usize = 32;
/// The hash that is used for every key. Any value works, because the store holds one key at a time.
const ANY_HASH: u64 = 0;
/// The AUX fields that stay true after the conversion and are copied. Others describe the server or its replication.
const FIELDS_KEPT: [&[u8]; 4] = [b"redis-bits", b"ctime", b"used-mem", b"lua"];

/// Converts the snapshot in `source`. Returns `None`, and writes nothing, if the commands of an AOF follow it.
pub(super) fn convert_file(
    request: &Request<'_>,
    source: SourceFile,
) -> Result<Option<Contents>, ConvertError> {
    let output = Output::file(request.output);
    let converted = convert_with(request, source, &output)?;
    if converted.has_commands {
        return Ok(None);
    }
    converted.finish(request, output).map(Some)
}

/// A converted snapshot that still has its temporary name.
pub(super) struct Converted {
    contents: Contents,
    writer: Writer<FileSink>,
    /// Set if AOF commands follow the snapshot in the input file, as in an AOF with an RDB preamble.
    has_commands: bool,
}

impl Converted {
    /// Completes the output, if the user has agreed to what is left out.
    pub(super) fn finish(
        self,
        request: &Request<'_>,
        output: Output,
    ) -> Result<Contents, ConvertError> {
        if self.contents.has_losses() && !request.allows_loss {
            let why = format!(
                "this format cannot store some of the data. With --allow-loss, these parts are left out:\n{}",
                self.contents.losses().trim_end()
            );
            return Err(ConvertError { status: None, why });
        }
        let written = self.writer.finish();
        let (sink, _) = written.map_err(|error| output.write_error(error))?;
        output.finish(sink)?;
        Ok(self.contents)
    }
}

/// Converts the snapshot in `source`.
pub(super) fn convert_with(
    request: &Request<'_>,
    source: SourceFile,
    output: &Output,
) -> Result<Converted, ConvertError> {
    let unreadable = |error| ConvertError::input(request.input, &Unreadable::reading(error));
    let mut reader = Reader::new(source, read_options(KEYS_PER_BATCH));
    let failed = |error| output.write_error(error);
    let mut converter = Converter::new(request, output.open()?);
    converter.begin(output.is_log()).map_err(failed)?;

    loop {
        match reader.next() {
            Ok(Event::End(_)) => break,
            Ok(event) => converter.convert_event(event).map_err(failed)?,
            Err(ReadError::Source(error)) => return Err(unreadable(error)),
            Err(ReadError::Rdb(error)) => {
                return Err(ConvertError::snapshot(request.input, &error));
            }
        }
    }

    converter.contents.empty = reader.empty_keys_skipped().count;
    converter.contents.depends_on_listpack_form = reader.origin().listpacks.is_some();
    let (mut source, rest) = reader.into_rest();
    let next = match rest.first() {
        Some(byte) => Some(*byte),
        None => source.peek().map_err(unreadable)?,
    };
    Ok(Converted {
        contents: converter.contents,
        writer: converter.writer,
        // A command starts with `*`, an annotation with `#`. Servers ignore any other bytes after a snapshot.
        has_commands: matches!(next, Some(b'*' | b'#')),
    })
}

/// Writes the contents of a snapshot in another format.
struct Converter<'r> {
    request: &'r Request<'r>,
    writer: Writer<FileSink>,
    contents: Contents,
    /// Holds the key that is being converted, because the writer needs values in their in-memory form.
    store: Store<Value>,
    /// The database that the input has just selected; `None` once its header has been written to the output.
    next_db: Option<u64>,
    types: ModuleTypes,
}

impl<'r> Converter<'r> {
    fn new(request: &'r Request<'r>, sink: FileSink) -> Self {
        let options = WriteOptions {
            compression: Compression::On,
            checksum: WriteChecksum::On,
        };
        let mut store = Store::new(Rc::new(HeapPages));
        store.set_clock(Rc::new(Cell::new(clock::now().last_past_ms())));
        let types = known_types();
        store.set_context(types.as_context());
        Self {
            writer: Writer::new(sink, options),
            request,
            contents: Contents::default(),
            store,
            next_db: Some(0),
            types,
        }
    }

    fn begin(&mut self, is_base: bool) -> io::Result<()> {
        let target = Target::named(self.request.format);
        self.writer.set_listpack_form(target.listpacks);
        self.writer.begin_format(target.format)?;
        // Leave out expired fields: in a format without their expire times they would reappear.
        self.writer.leave_out_expired_elements();
        self.writer.aux(b"redis-ver", REDIS_VERSION.as_bytes())?;
        let is_base: &[u8] = if is_base { b"1" } else { b"0" };
        self.writer.aux(b"aof-base", is_base)
    }

    fn library(&mut self, source: &[u8]) -> io::Result<()> {
        if self.request.format.has_functions() {
            self.contents.libraries += 1;
            return self.writer.function(source);
        }
        self.leave_out(Omission::Functions, 1, library_name(source));
        Ok(())
    }

    /// Counts data that is left out. If the user has not agreed to the loss, stops writing: the output will be
    /// discarded.
    fn leave_out(&mut self, what: Omission, elements: u64, name: &[u8]) {
        let is_loss = self.contents.leave_out(what, elements, name);
        if is_loss && !self.request.allows_loss {
            self.writer.sink().discard();
        }
    }

    /// Converts one event of the RDB reader, and writes it to the output.
    fn convert_event(&mut self, event: Event<'_>) -> io::Result<()> {
        match event {
            Event::Aux { name, value } => {
                self.contents.has_position |= name == b"repl-id";
                if FIELDS_KEPT.contains(&name) {
                    self.writer.aux(name, value)?;
                }
            }
            Event::Function(source) => self.library(source)?,
            Event::ModuleBlock(block) => {
                if self.keeps(ModuleData::of_block(&block), block.file_bytes) {
                    let position = block.position;
                    self.writer.module_blocks(&[*block], position)?;
                }
            }
            Event::Select(db) => self.next_db = Some(db),
            Event::Resize { keys, with_ttl } => self.select(keys, with_ttl)?,
            Event::Keys(batch) => self.keys(batch)?,
            Event::Seed(_) | Event::Progress | Event::End(_) => {}
        }
        Ok(())
    }

    /// Counts a value or block of a module. Returns false if the user has asked to leave out its type.
    fn keeps(&mut self, data: ModuleData, bytes: u64) -> bool {
        let mut names = self.request.dropped_types.iter();
        let is_dropped = names.any(|name| name == "all" || name == data.of.name.as_str());
        if is_dropped {
            self.contents.dropped_modules.add(data, bytes)
        } else {
            self.contents.modules.add(data, bytes)
        }
        !is_dropped
    }

    /// Writes the header of the selected database, unless it was written already.
    fn select(&mut self, keys: u64, with_ttl: u64) -> io::Result<()> {
        match self.next_db.take() {
            Some(db) => self.writer.select(db, keys, with_ttl.min(keys)),
            None => Ok(()),
        }
    }

    fn keys(&mut self, batch: &mut Batch) -> io::Result<()> {
        self.select(0, 0)?;
        for index in 0..batch.len() {
            self.key(batch.take(index))?;
        }
        Ok(())
    }

    /// Writes one key in the target format, or records why it is left out.
    fn key(&mut self, loaded: LoadedKey<'_>) -> io::Result<()> {
        if let Some(of) = self.types.type_of(loaded.tag, &loaded.body)
            && !self.keeps(ModuleData { of, position: None }, loaded.file_bytes)
        {
            return Ok(());
        }

        // The writer takes entries of a store, so the key is inserted into one for a moment.
        let Lookup::Vacant(position) = self.store.entry(ANY_HASH, loaded.key) else {
            unreachable!("the key before this one was removed");
        };
        let stored = position.insert(loaded.tag, loaded.body, loaded.expire_time);
        let entry = stored.as_ref();

        let mut omission = None;
        let kind = kind_of(entry);
        let mut dropped_types = self.request.dropped_types.iter();
        if kind != Kind::Module && dropped_types.any(|name| name == kind.name()) {
            *self.contents.dropped_keys.entry(kind.name()).or_default() += 1;
        } else if is_hollow(entry) {
            // This is a hash or set whose elements have all expired.
            self.contents.expired += 1;
        } else {
            omission = self.request.format.omission(entry);
            // An array is left out as a whole. Other omissions lose only a part of the key.
            if !matches!(omission, Some((Omission::Arrays, _))) {
                self.contents.keys += 1;
                self.writer.key(entry, loaded.usage)?;
            }
        }

        drop(stored.remove());
        if let Some((what, elements)) = omission {
            self.leave_out(what, elements, loaded.key);
        }
        Ok(())
    }
}
