//! In a cluster: definitions that are copied from one shard to another.

use super::saved::dictionary_commands;
use super::slots::Served;
use super::{Catalog, ExistingKeys, Index, SharedIndex};
use crate::schema::saved::{Items, VERSION, list, string};
use crate::schema::{Members, Schema};
use dovetail_base::Micros;
use dovetail_command::Ctx;
use dovetail_seam::value_type::{Damaged, ItemReader, ModuleItem};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

/// How long a removed index or alias is not copied back from another shard. Otherwise a query could undo a removal that
/// has not reached all shards yet.
const REFUSAL: Micros = Micros::from_secs(60);

/// An index with its aliases, but without documents.
pub(crate) struct Definition {
    pub(crate) schema: Schema,
    pub(super) aliases: Vec<Vec<u8>>,
}

impl Definition {
    /// Reads a definition in the format `version` of snapshots.
    pub(super) fn read_from(
        items: &mut ItemReader,
        version: u16,
        members: &Members,
    ) -> Result<Self, Damaged> {
        Ok(Self {
            schema: Schema::load(items, version, members)?,
            aliases: list(items, string)?,
        })
    }

    /// The reverse of [`Catalog::definition_args`].
    pub(crate) fn from_args<'w>(
        argv: impl Iterator<Item = &'w [u8]>,
        members: &Members,
    ) -> Option<Self> {
        Self::read_from(&mut items_of(argv)?, VERSION, members).ok()
    }

    /// An index that no catalog has.
    pub(crate) fn into_empty_index(self, members: &Members) -> SharedIndex {
        let index = Index::new(self.schema, members, Served::default(), Micros(0));
        Rc::new(RefCell::new(index))
    }
}

/// All that a shard gives a node that has got slots from it.
pub(crate) struct CatalogCopy {
    pub(crate) definitions: Vec<Definition>,
    pub(crate) dictionaries: Vec<(Vec<u8>, Vec<Vec<u8>>)>,
}

impl CatalogCopy {
    /// The reverse of [`Catalog::copy_args`].
    pub(crate) fn from_args<'w>(
        argv: impl Iterator<Item = &'w [u8]>,
        members: &Members,
    ) -> Option<Self> {
        let items = &mut items_of(argv)?;
        let definition = |items: &mut ItemReader| Definition::read_from(items, VERSION, members);
        Some(Self {
            definitions: list(items, definition).ok()?,
            dictionaries: list(items, |items| Ok((string(items)?, list(items, string)?))).ok()?,
        })
    }
}

/// One argument for each item: a letter for its kind, and then its value.
fn args_of(items: Items) -> Vec<Vec<u8>> {
    let arg = |item| match item {
        ModuleItem::Signed(it) | ModuleItem::Unsigned(it) => format!("u{it}").into_bytes(),
        ModuleItem::Float(it) => format!("f{it}").into_bytes(),
        ModuleItem::Double(it) => format!("d{it}").into_bytes(),
        ModuleItem::Text(it) => [b"t", &it[..]].concat(),
    };
    items.0.into_iter().map(arg).collect()
}

/// The reverse of [`args_of`].
fn items_of<'w>(argv: impl Iterator<Item = &'w [u8]>) -> Option<ItemReader> {
    let item = |arg: &[u8]| {
        let (kind, rest) = arg.split_first()?;
        Some(match (kind, std::str::from_utf8(rest)) {
            (b't', _) => ModuleItem::Text(rest.to_vec()),
            (b'u', Ok(number)) => ModuleItem::Unsigned(number.parse().ok()?),
            (b'f', Ok(number)) => ModuleItem::Float(number.parse().ok()?),
            (b'd', Ok(number)) => ModuleItem::Double(number.parse().ok()?),
            _ => return None,
        })
    };
    Some(ItemReader::new(argv.map(item).collect::<Option<_>>()?))
}

/// The catalog's state for definitions that are copied between shards.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// The names of removed indexes and aliases, each with the end of its refusal, the earliest first.
    removed: VecDeque<(Micros, Vec<u8>)>,
}

impl Copies {
    /// Notes that an index or an alias is removed.
    pub(crate) fn note_removal(&mut self, name: &[u8], now: Micros) {
        while self.removed.front().is_some_and(|(until, _)| *until <= now) {
            self.removed.pop_front();
        }
        self.removed.push_back((now.plus(REFUSAL), name.to_vec()));
    }

    /// Whether `name` was removed so recently that a copy must not bring it back.
    fn refuses(&self, name: &[u8], now: Micros) -> bool {
        self.removed
            .iter()
            .any(|(until, removed)| *until > now && removed == name)
    }
}

impl Catalog {
    /// Appends `schema` and the aliases of its index to `items`.
    fn add_definition(&self, schema: &Schema, items: &mut Items) {
        schema.save(items);
        items.strings(&self.aliases.with_value(&schema.name));
    }

    /// [`Schema::checksum`] of an index.
    pub(crate) fn checksum_of(&self, index: &Index) -> u64 {
        let known = index.checksum.get();
        let checksum = known.unwrap_or_else(|| index.schema().checksum(&self.members));
        index.checksum.set(Some(checksum));
        checksum
    }

    /// The number of indexes, and the [`Definition`] of each.
    pub(super) fn definitions(&self) -> Items {
        let mut items = Items::default();
        items.count(self.indexes.len());
        for index in self.indexes.values() {
            self.add_definition(index.borrow().schema(), &mut items);
        }
        items
    }

    /// The [`Definition`] of the index with `schema`, as the arguments of a request.
    pub(crate) fn definition_args(&self, schema: &Schema) -> Vec<Vec<u8>> {
        let mut items = Items::default();
        self.add_definition(schema, &mut items);
        args_of(items)
    }

    /// All definitions and dictionaries, as the arguments of a request.
    pub(super) fn copy_args(&self) -> Vec<Vec<u8>> {
        let mut items = self.definitions();
        items.count(self.dictionaries.len());
        for (name, dictionary) in &self.dictionaries {
            items
                .string(name)
                .strings(&dictionary.words().iter().cloned().collect::<Vec<_>>());
        }
        args_of(items)
    }

    /// Like [`Self::take_copy`] for each definition. Also adds the dictionaries that are missing.
    pub(crate) fn merge_copy(&mut self, ctx: &mut Ctx<'_>, copy: CatalogCopy) -> bool {
        let mut has_changed = false;
        for definition in copy.definitions {
            has_changed |= self.take_copy(ctx, definition);
        }
        for (name, argv) in copy.dictionaries {
            if !argv.is_empty() && !self.dictionaries.contains_key(&name) {
                dictionary_commands(&name, argv.iter(), &mut |argv| ctx.propagate_as(argv));
                self.dictionaries.entry(name).or_default().extend(argv);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Adds those parts of `copy` that are missing and not refused, and propagates them. Returns whether there were
    /// any.
    pub(crate) fn take_copy(&mut self, ctx: &mut Ctx<'_>, copy: Definition) -> bool {
        let name = copy.schema.name.clone();
        let now = ctx.now.monotonic;
        let mut has_changed = !self.has_index(&name);
        if has_changed {
            if self.copies.refuses(&name, now) {
                return false;
            }
            copy.schema.commands(&mut |argv| ctx.propagate_as(argv));
            self.define(ctx.keyspace, copy.schema, ExistingKeys::Scan);
            self.mark_rebuild(&name);
        }

        for alias in copy.aliases {
            if !self.aliases.contains_key(&alias) && !self.copies.refuses(&alias, now) {
                ctx.propagate_as(&[b"FT._ALIASADDIFNX", &alias, &name]);
                self.aliases.insert(alias, name.clone());
                has_changed = true;
            }
        }
        has_changed
    }
}
