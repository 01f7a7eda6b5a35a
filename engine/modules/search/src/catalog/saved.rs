//! Persistence of index definitions: the module aux data in RDB files, and the commands for an AOF without an RDB
//! preamble.
//!
//! Format: the block `ft_index0` has a count, then each schema with its aliases. The block `scdtype00` has a count,
//! then for each dictionary its name, a count, and its terms, each with the score 1. The cache of the index of a field
//! has the label `search:`, the position of the field, `:`, and the name of the index.

use super::{Catalog, Definition, ExistingKeys, SharedIndex};
use crate::schema::saved::{Items, VERSION, VERSIONS, list, string};
use dovetail_base::number::parse_u64;
use dovetail_command::module::CachePart;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::rdb::{BlockPosition, ModuleBlock};
use dovetail_dataset::value::module::Opaque;
use dovetail_seam::value_type::{
    Damaged, ItemReader, ModuleId, ModuleItem, ModuleValue as _, TypeName,
};
use std::collections::BTreeSet;

/// The blocks, in the versions that are written.
const INDEXES: ModuleId = ModuleId::new(TypeName::new("ft_index0"), VERSION);
const DICTIONARIES: ModuleId = ModuleId::new(TypeName::new("scdtype00"), 1);
/// The block in which the search module of Valkey saves its indexes. Its format is not read.
const VALKEY_INDEXES: TypeName = TypeName::new("Vk-Search");
/// The most terms in one FT.DICTADD of a rewritten AOF.
const TERMS_IN_COMMAND: usize = 64;

/// Whether a block belongs to this module, in any version.
fn is_ours(block: &ModuleBlock) -> bool {
    [INDEXES.name(), DICTIONARIES.name()].contains(&block.data.id().name())
}

/// Whether the format of such blocks is known.
fn is_known(id: ModuleId) -> bool {
    id == DICTIONARIES || (id.name() == INDEXES.name() && VERSIONS.contains(&id.version()))
}

impl Catalog {
    /// Whether the catalog understands the blocks with `id`. It does not if it has failed to read one, and has written
    /// none itself.
    pub(super) fn owns(&self, id: ModuleId) -> bool {
        self.ids_in_use().any(|used| used == id)
            || (is_known(id) && self.carried.iter().all(|block| block.data.id() != id))
    }

    /// The blocks that have content. Empty ones are left out, so that a server without the module can load the snapshot.
    fn ids_in_use(&self) -> impl Iterator<Item = ModuleId> {
        let indexes = (!self.indexes.is_empty()).then_some(INDEXES);
        let dictionaries = (!self.dictionaries.is_empty()).then_some(DICTIONARIES);
        indexes.into_iter().chain(dictionaries)
    }

    /// Notes a change of what is saved. The first one removes the blocks that were loaded: from then on, the catalog makes
    /// its own for each snapshot.
    pub(crate) fn note_change(&mut self, keyspace: &mut Keyspace) {
        if !std::mem::replace(&mut self.has_changed, true) {
            let loaded = keyspace.module_blocks();
            let kept = loaded.iter().filter(|block| !is_ours(block));
            keyspace.set_module_blocks(kept.chain(&self.carried).cloned().collect());
        }
    }

    /// The blocks that the catalog makes for a snapshot.
    pub(super) fn own_ids(&self) -> impl Iterator<Item = ModuleId> {
        self.ids_in_use().filter(|_| self.has_changed)
    }

    /// Makes the block of one of [`Self::own_ids`].
    pub(super) fn block(&self, id: ModuleId) -> ModuleBlock {
        let (position, items) = match id {
            DICTIONARIES => (BlockPosition::AfterKeys, self.dictionary_items()),
            _ => (BlockPosition::BeforeKeys, self.definitions()),
        };
        ModuleBlock {
            position,
            data: Opaque::new(id, items.0),
            file_bytes: 0,
        }
    }

    fn dictionary_items(&self) -> Items {
        let mut items = Items::default();
        items.count(self.dictionaries.len());
        for (name, dictionary) in &self.dictionaries {
            items.string(name).count(dictionary.words().len());
            for term in dictionary.words() {
                items.string(term).double(1.0);
            }
        }
        items
    }

    /// Fills the empty catalog from the blocks. A block that cannot be read as a whole goes to `carried`.
    pub(super) fn load(&mut self, keyspace: &Keyspace) {
        self.carried.clear();
        self.has_changed = false;
        for block in keyspace
            .module_blocks()
            .iter()
            .filter(|block| is_ours(block))
        {
            let id = block.data.id();
            let items = &mut ItemReader::new(block.data.items().to_vec());
            let is_read = is_known(id)
                && match id {
                    DICTIONARIES => self.load_dictionaries(items).is_ok(),
                    _ => self.load_indexes(keyspace, items, id.version()).is_ok(),
                };
            if !is_read {
                self.carried.push(block.clone());
            }
        }
    }

    /// Names the data in `block` that this module cannot read, and that a load therefore leaves out.
    pub(super) fn lost_with(&self, block: &ModuleBlock) -> Vec<String> {
        let id = block.data.id();
        let items = || ItemReader::new(block.data.items().to_vec());
        if id.name() == VALKEY_INDEXES {
            return vec!["all search indexes of Valkey".to_owned()];
        }
        if id.name() == DICTIONARIES.name() {
            let is_read = is_known(id) && read_dictionaries(&mut items()).is_ok();
            return Vec::from_iter((!is_read).then(|| "all spelling dictionaries".to_owned()));
        }
        if !is_ours(block)
            || (is_known(id) && self.read_indexes(&mut items(), id.version()).is_ok())
        {
            return Vec::new();
        }

        let names = index_names(block.data.items()).into_iter();
        let mut lost: Vec<_> = names
            .map(|name| format!("the index \"{}\"", name.escape_ascii()))
            .collect();
        if lost.is_empty() || items().number() != Ok(lost.len()) {
            lost.push("search indexes whose names cannot be read".to_owned());
        }
        lost
    }

    fn read_indexes(
        &self,
        items: &mut ItemReader,
        version: u16,
    ) -> Result<Vec<Definition>, Damaged> {
        let mut names = BTreeSet::new();
        let indexes = list(items, |items| {
            let definition = Definition::read_from(items, version, &self.members)?;
            let name = &definition.schema.name;
            if self.has_index(name) || !names.insert(name.clone()) {
                return Err(Damaged("two indexes have the same name"));
            }
            Ok(definition)
        })?;
        check_end(items)?;
        Ok(indexes)
    }

    /// Defines the indexes of a block. If any part of it is damaged, it defines none.
    fn load_indexes(
        &mut self,
        keyspace: &Keyspace,
        items: &mut ItemReader,
        version: u16,
    ) -> Result<(), Damaged> {
        for Definition { schema, aliases } in self.read_indexes(items, version)? {
            let name = schema.name.clone();
            for alias in aliases {
                self.aliases.insert(alias, name.clone());
            }
            // As in Redis, the keys are scanned also after SKIPINITIALSCAN: a snapshot does not say
            // which keys were documents.
            self.define(keyspace, schema, ExistingKeys::Scan);
            self.mark_rebuild(&name);
        }
        Ok(())
    }

    fn load_dictionaries(&mut self, items: &mut ItemReader) -> Result<(), Damaged> {
        for (name, terms) in read_dictionaries(items)?
            .into_iter()
            .filter(|(_, terms)| !terms.is_empty())
        {
            self.dictionaries.entry(name).or_default().extend(terms);
        }
        Ok(())
    }
}

/// The name of a dictionary, and its terms.
type SavedDictionary = (Vec<u8>, Vec<Vec<u8>>);

fn read_dictionaries(items: &mut ItemReader) -> Result<Vec<SavedDictionary>, Damaged> {
    let term = |items: &mut ItemReader| Ok((string(items)?, items.double()?).0);
    let dictionaries = list(items, |items| Ok((string(items)?, list(items, term)?)))?;
    check_end(items)?;
    Ok(dictionaries)
}

/// Finds the names of the indexes in a block of an unknown layout, for messages. It relies on what all versions have had
/// so far: a schema begins with its name, its flags, a count and a field, and later has its type of keys and its score.
fn index_names(items: &[ModuleItem]) -> Vec<&[u8]> {
    use ModuleItem::{Double, Text, Unsigned};

    let mut names = Vec::new();
    let mut windows = items.windows(5);
    while let Some(window) = windows.next() {
        if let [Text(name), Unsigned(_), Unsigned(1..), Text(_), Unsigned(_)] = window {
            names.push(name.strip_suffix(b"\0").unwrap_or(name));
            // Before the score, a field or a prefix can look like the beginning of a schema.
            windows.find(
                |next| matches!(&next[0], Text(text) if text == b"HASH\0" || text == b"JSON\0"),
            );
            windows.find(|next| matches!(next[0], Double(_)));
        }
    }
    names
}

/// The caches of the fields of an index. They end early if it is dropped.
pub(super) fn cache_parts(shared: SharedIndex) -> impl Iterator<Item = CachePart> {
    let mut field = 0;
    let mut from = None;
    std::iter::from_fn(move || {
        let index = shared.borrow();
        while !index.is_dropped() && field < index.schema().fields.len() {
            if let Some(bytes) = index
                .field_index(field)
                .and_then(|member| member.save_cache(&mut from))
            {
                let label = [format!("search:{field}:").as_bytes(), &index.schema().name].concat();
                return Some(CachePart { label, bytes });
            }
            field += 1;
            from = None;
        }
        None
    })
}

/// The position of the field and the name of the index, if the label is one of [`cache_parts`].
pub(super) fn read_label(label: &[u8]) -> Option<(usize, &[u8])> {
    let mut pieces = label
        .strip_prefix(b"search:")?
        .splitn(2, |&byte| byte == b':');
    let field = parse_u64(pieces.next()?)?.try_into().ok()?;
    Some((field, pieces.next()?))
}

/// Gives `out` the commands that add `terms` to the dictionary `name`.
pub(super) fn dictionary_commands<'w>(
    name: &[u8],
    terms: impl Iterator<Item = &'w Vec<u8>>,
    out: &mut dyn FnMut(&[&[u8]]),
) {
    let terms: Vec<_> = terms.map(Vec::as_slice).collect();
    for some in terms.chunks(TERMS_IN_COMMAND) {
        out(&[&[b"FT.DICTADD".as_slice(), name], some].concat());
    }
}

/// Items that are left over show that the format is another one.
fn check_end(items: &ItemReader) -> Result<(), Damaged> {
    match items.left() {
        0 => Ok(()),
        _ => Err(Damaged("items are left over")),
    }
}
