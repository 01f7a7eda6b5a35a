//! Paged values in a checkpoint: saves each as its directory, and loads it without reading a page.
//!
//! Shape: this file has the key and the list of pages, which are the same for all types. Each type has its own bytes
//! (`Pageable::save_directory`). Elements that have no page are in the list with their bytes, and go to the store when they are
//! loaded. So a type only has to build a value whose pages are all cold. `docs/internals/formats/cold-values.md` has the format.
//! Invariant: the bytes are not trusted, because the checksum of the file is verified only at its end.

#[cfg(test)]
mod tests;

use super::bytes::NO_CHECKSUM;
use super::claims::Claims;
use super::loading::HAS_TTL;
use super::{ColdKeyError, PageFetch, PageSpill, ReadMode, Tier, TieredKeyspace, paged_value};
use crate::keyspace::{Entry, LoadCounts};
use crate::rdb::Usage;
use crate::rdb::dump::{dump_exactly, restore_within};
use crate::value::directory::Rehashing;
use crate::value::expiring::{is_expiring_tag, tag_for};
use crate::value::list::List;
use crate::value::string::{PagedString, TAG_STRING_EDITED};
use crate::value::table::Table;
use crate::value::zset::{UnsavedIndex, Zset};
use crate::value::{
    Kind, TAG_HASH, TAG_LIST, TAG_MODULE, TAG_SET, TAG_STREAM, TAG_ZSET, Value, module,
};
use dovetail_base::DbIndex;
use dovetail_base::varint::{push, push_text, try_take, try_take_text};
use dovetail_memory::Lookup;
use dovetail_seam::cold::{Handle, VALUE_BYTES_MAX};
use dovetail_seam::value_type::{
    Damaged, DirectoryReader, DirectoryWriter, ModuleId, Page, PageInfo, PageWriter as _,
};

/// The version of the directories and of the pages of the built-in types.
const VERSION: u8 = 1;
/// The kinds of items in the list of pages: a page of one value, a page that other values may have too, and elements without a page.
const STORED: u8 = 0;
const SHARED: u8 = 1;
const INLINE: u8 = 2;
/// A page that is stored as a base and a delta, each of which is `STORED` or `SHARED`.
const DELTA: u8 = 3;
/// The index of a sorted set with more members than this is saved in parts.
const MEMBERS_PER_STEP: usize = 8192;

/// Writes the list of pages straight to the output, and collects the type's own bytes.
struct Packer<'o> {
    out: &'o mut Vec<u8>,
    own: Vec<u8>,
    /// Whether the store will take all elements that have no page.
    can_be_loaded: bool,
}

impl DirectoryWriter for Packer<'_> {
    fn page(&mut self, page: &Page) {
        let stored = StoredItem {
            info: page.info(),
            is_shared: page.is_shared(),
        };
        if let Some(base) = page.base() {
            self.out.push(DELTA);
            push(self.out, page.bytes() as u64);
            let base = StoredItem {
                info: base.info(),
                // A key that shares the delta names its base too.
                is_shared: stored.is_shared || base.is_shared(),
            };
            base.pack(self.out);
        }
        stored.pack(self.out);
    }

    fn elements(&mut self, bytes: &[u8], kept_bytes: usize) {
        self.can_be_loaded &= (1..=VALUE_BYTES_MAX).contains(&bytes.len());
        if self.can_be_loaded {
            self.out.push(INLINE);
            push(
                self.out,
                u32::try_from(kept_bytes).unwrap_or(u32::MAX).into(),
            );
            push_text(self.out, bytes);
        }
    }

    fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.own
    }
}

/// What [`pack_paged_key`] has appended.
#[derive(Debug)]
pub(super) enum Packed {
    /// Nothing: the value has no cold pages, its type has no directories, or an element is too long for a page.
    Nothing,
    /// The key and the whole directory.
    Whole,
    /// Everything but this end of the directory of a large sorted set.
    AllBut(UnsavedIndex),
}

/// The sorted set in `entry`, if it has cold pages and too many members to save its index in one step.
pub(super) fn large_zset(entry: Entry<'_>) -> Option<&Zset> {
    match paged_value(entry)? {
        Value::Zset(zset) if zset.len() > MEMBERS_PER_STEP => Some(zset),
        _ => None,
    }
}

/// Appends the key of `entry` and the directory of its value to `out`, for [`TieredKeyspace::load_paged_key`]. It reads no page.
pub(super) fn pack_paged_key(entry: Entry<'_>, out: &mut Vec<u8>) -> Packed {
    let Some(value) = paged_value(entry) else {
        return Packed::Nothing;
    };

    // `own` collects the type's own directory data, which follows the list of pages.
    let mut own = Vec::new();
    match value {
        Value::Module(value) if !module::can_load_directory(entry, value.id()) => {
            return Packed::Nothing;
        }
        Value::Module(value) => own.extend(value.id().0.to_le_bytes()),
        Value::Stream(_) => push_text(&mut own, &dump_exactly(entry)),
        _ => {}
    }

    let start = out.len();
    let expire_time = entry.expire_time();
    // The directory itself tells whether elements have TTLs.
    let tag = match value {
        Value::Hash(_) => TAG_HASH,
        Value::Set(_) => TAG_SET,
        Value::PagedString(_) => TAG_STRING_EDITED,
        _ => entry.tag(),
    };
    let ttl_flag = if expire_time.is_some() { HAS_TTL } else { 0 };
    out.extend([VERSION, tag | ttl_flag]);
    out.extend(expire_time.into_iter().flat_map(u64::to_le_bytes));
    push_text(out, entry.key());

    // The length of the list of pages precedes it, and is filled in below.
    out.extend(0_u64.to_le_bytes());
    let list_start = out.len();
    let mut packer = Packer {
        out,
        own,
        can_be_loaded: true,
    };
    let index = large_zset(entry).and_then(|zset| zset.begin_directory(&mut packer));
    let is_saved = index.is_some()
        || (value.pageable()).is_some_and(|pageable| pageable.save_directory(&mut packer));
    let Packer {
        own, can_be_loaded, ..
    } = packer;
    if !(is_saved && can_be_loaded) {
        out.truncate(start);
        return Packed::Nothing;
    }

    let list_bytes = (out.len() - list_start) as u64;
    out[list_start - size_of::<u64>()..list_start].copy_from_slice(&list_bytes.to_le_bytes());
    out.extend_from_slice(&own);
    index.map_or(Packed::Whole, Packed::AllBut)
}

/// A paged key and its directory, as [`pack_paged_key`] has written them.
struct PagedKey<'b> {
    name: &'b [u8],
    tag: u8,
    expire_time: Option<u64>,
    pages: Vec<Listed<'b>>,
    own: &'b [u8],
}

/// An item in the list of pages.
enum Listed<'b> {
    Stored(StoredItem),
    Delta {
        base: StoredItem,
        delta: StoredItem,
        len: u32,
    },
    Inline {
        bytes: &'b [u8],
        kept_bytes: u32,
    },
}

/// A page or a delta in the store.
#[derive(Clone, Copy)]
struct StoredItem {
    info: PageInfo,
    is_shared: bool,
}

impl StoredItem {
    fn pack(self, out: &mut Vec<u8>) {
        out.push(if self.is_shared { SHARED } else { STORED });
        push(out, self.info.kept_bytes.into());
        push(out, self.info.bytes.into());
        out.extend_from_slice(&self.info.handle.0.to_le_bytes());
    }

    fn unpack(list: &mut &[u8]) -> Option<Self> {
        let [kind @ (STORED | SHARED)] = take(list)? else {
            return None;
        };
        let kept_bytes = try_take(list)?;
        let bytes = take_page_len(list)?;
        let handle = Handle(u32::from_le_bytes(take(list)?));
        Some(Self {
            info: PageInfo {
                handle,
                bytes,
                kept_bytes,
            },
            is_shared: kind == SHARED,
        })
    }
}

fn take_page_len(list: &mut &[u8]) -> Option<u32> {
    try_take::<u32>(list).filter(|len| (1..=VALUE_BYTES_MAX).contains(&(*len as usize)))
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

impl<'b> PagedKey<'b> {
    /// Parses the output of [`pack_paged_key`].
    fn unpack(bytes: &'b [u8]) -> Result<Self, ColdKeyError> {
        match bytes.first() {
            Some(&version) if version > VERSION => Err(ColdKeyError::LaterVersion(version)),
            _ => Self::parse(bytes).ok_or(ColdKeyError::Damaged),
        }
    }

    /// `None` if the bytes are damaged.
    fn parse(mut bytes: &'b [u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let [VERSION, first] = take(bytes)? else {
            return None;
        };
        let expire_time = match first & HAS_TTL {
            0 => None,
            _ => Some(u64::try_from(i64::from_le_bytes(take(bytes)?)).ok()?),
        };

        let name = try_take_text(bytes)?;
        let list_bytes = usize::try_from(u64::from_le_bytes(take(bytes)?)).ok()?;
        let mut list = bytes.split_off(..list_bytes)?;
        let mut pages = Vec::new();
        while !list.is_empty() {
            pages.push(Listed::unpack(&mut list)?);
        }
        Some(Self {
            name,
            tag: first & !HAS_TTL,
            expire_time,
            pages,
            own: bytes,
        })
    }
}

impl<'b> Listed<'b> {
    /// Takes the first item from `list`. `None` if it is incomplete or impossible.
    fn unpack(list: &mut &'b [u8]) -> Option<Self> {
        match *list.first()? {
            DELTA => {
                list.split_off_first();
                let len = take_page_len(list)?;
                let base = StoredItem::unpack(list)?;
                let delta = StoredItem::unpack(list)?;
                Some(Self::Delta { base, delta, len })
            }
            INLINE => {
                list.split_off_first();
                let kept_bytes = try_take(list)?;
                let len = take_page_len(list)?;
                let bytes = list.split_off(..len as usize)?;
                Some(Self::Inline { bytes, kept_bytes })
            }
            _ => StoredItem::unpack(list).map(Self::Stored),
        }
    }

    /// Claims the page, or stores it if it is inline. `None` if it is lost, which it also is without its base or its delta.
    fn load(self, tier: &Tier, claims: &mut Claims) -> Result<Option<Page>, ColdKeyError> {
        match self {
            Self::Stored(page) => claims.page(tier, page.info, page.is_shared),
            Self::Delta { base, delta, len } => {
                match claims.page(tier, base.info, base.is_shared)? {
                    Some(base) => claims.delta(tier, delta.info, delta.is_shared, &base, len),
                    None => Ok(None),
                }
            }
            Self::Inline { bytes, kept_bytes } => tier.put_inline(bytes, kept_bytes).map(Some),
        }
    }
}

/// The key and the handles of the pages and deltas in a field `cold-paged-key`. `packed` is what follows the number of the database.
///
/// # Errors
/// If the bytes are damaged, or have a later version.
pub fn pages_of_paged_key(packed: &[u8]) -> Result<(&[u8], Vec<Handle>), ColdKeyError> {
    let key = PagedKey::unpack(packed)?;
    let mut handles = Vec::new();
    for page in &key.pages {
        match page {
            Listed::Stored(page) => handles.push(page.info.handle),
            Listed::Delta { base, delta, .. } => {
                handles.extend([base.info.handle, delta.info.handle]);
            }
            Listed::Inline { .. } => {}
        }
    }
    Ok((key.name, handles))
}

impl From<Damaged> for ColdKeyError {
    fn from(_: Damaged) -> Self {
        Self::Damaged
    }
}

impl Tier {
    /// Stores elements that had no page. They may exceed `tiered-max-disk`: a server whose store is full must be able to start.
    fn put_inline(&self, bytes: &[u8], kept_bytes: u32) -> Result<Page, ColdKeyError> {
        let write = || PageSpill::waiting(self).write(bytes, kept_bytes as usize);
        let page = write().or_else(|| {
            let max_disk = self.max_disk.replace(0);
            self.apply_limit();
            let page = write();
            self.max_disk.set(max_disk);
            self.apply_limit();
            page
        });
        page.ok_or(ColdKeyError::NoRoom)
    }

    /// Builds a value of the type `tag` from its saved directory: the list of its pages, and the
    /// data that stays in memory while they are cold.
    fn load_directory(
        &self,
        tag: u8,
        from: &mut DirectoryReader<'_>,
    ) -> Result<Value, ColdKeyError> {
        let limits = self.limits.borrow().clone();
        let mut fetch = PageFetch::new(self, ReadMode::Blocking);
        // Used only if this program computes other hashes than the one that saved the value. The
        // loader must then read all pages and write new ones.
        let rehashing = &mut Rehashing {
            hasher: &limits.hash.hasher,
            from: &mut fetch,
            out: &mut PageSpill::waiting(self),
            run_bytes: self.run_bytes().unwrap_or(usize::MAX),
        };

        let value = match tag {
            TAG_STRING_EDITED => {
                self.has_split_strings.set(true);
                PagedString::load_directory(from).map(|text| Value::PagedString(Box::new(text)))
            }
            TAG_LIST => List::load_directory(from).map(|list| Value::List(Box::new(list))),
            TAG_HASH => Table::load_directory(Kind::Hash, from, rehashing).map(Value::Hash),
            TAG_SET => Table::load_directory(Kind::Set, from, rehashing).map(Value::Set),
            TAG_ZSET => {
                Zset::load_directory(from, rehashing).map(|zset| Value::Zset(Box::new(zset)))
            }
            TAG_STREAM => {
                // A stream's counters and groups are a DUMP payload, which is not compressed.
                let expansion_max = Some(0);
                let restored =
                    restore_within(from.text()?, limits.clone(), NO_CHECKSUM, expansion_max);
                let mut restored = restored.map_err(|_| ColdKeyError::Damaged)?;
                let mut stream =
                    std::mem::take(restored.stream_mut().ok_or(ColdKeyError::Damaged)?);
                stream.load_directory(from)?;
                Ok(Value::Stream(Box::new(stream)))
            }
            TAG_MODULE => {
                let id = ModuleId(u64::from_le_bytes(from.array()?));
                let load = limits.modules.directory_loader(id);
                let load = load.ok_or_else(|| ColdKeyError::NoType(id.name().to_string()))?;
                load(id.version(), from).map(Value::Module)
            }
            _ => return Err(ColdKeyError::Damaged),
        };

        if fetch.failure.is_some() {
            return Err(ColdKeyError::Unreadable);
        }
        match value {
            Ok(value) if from.is_finished() => Ok(value),
            _ => Err(ColdKeyError::Damaged),
        }
    }
}

impl TieredKeyspace<'_> {
    /// Stores the key that [`pack_paged_key`] has written in the database `db`, with `usage`, and claims its pages. The value lacks
    /// the elements of lost pages. A collection that has no others is skipped; a stream stays, with its groups.
    ///
    /// It reads no page, unless this program computes other hashes than the one that has saved a hash, a set or a sorted set.
    ///
    /// # Errors
    /// See [`ColdKeyError`]. Pages that were claimed until then are removed from the store.
    pub(super) fn load_paged_key(
        &mut self,
        db: DbIndex,
        packed: &[u8],
        claims: &mut Claims,
        usage: Option<Usage>,
    ) -> Result<LoadCounts, ColdKeyError> {
        let (keyspace, tier) = (&mut *self.keyspace, &*self.tier);
        let saved = PagedKey::unpack(packed)?;
        let mut counts = LoadCounts::default();

        let pages = saved.pages.into_iter().map(|page| page.load(tier, claims));
        let pages: Vec<_> = pages.collect::<Result<_, _>>()?;
        let lost_pages = pages.iter().filter(|page| page.is_none()).count();
        let value = tier.load_directory(saved.tag, &mut DirectoryReader::new(pages, saved.own))?;

        let is_empty = saved.tag != TAG_STREAM && value.elements() == Some(0);
        if is_empty {
            // Only lost pages can explain an empty collection.
            if lost_pages == 0 {
                return Err(ColdKeyError::Damaged);
            }
            claims.note_lost_key(db, saved.name);
            return Ok(counts);
        }
        if lost_pages > 0 {
            claims.note_lost_pages(db, saved.name, lost_pages);
        }

        let tag = match &value {
            Value::Hash(table) | Value::Set(table) => tag_for(value.kind(), table.has_ttls()),
            _ => saved.tag,
        };
        let (key, body) = (keyspace.loaded_key(saved.name), value.into_body());
        keyspace
            .common
            .modules
            .borrow_mut()
            .note_value(saved.tag, &body);
        let db = keyspace.load_target(db);
        let access_bits = db.access().initial_bits_for(usage);

        let Lookup::Vacant(vacant) = db.store_mut().entry(key.hash, key.bytes) else {
            return Err(ColdKeyError::Duplicate);
        };
        vacant
            .with_access(access_bits)
            .insert(tag, body, saved.expire_time);
        if tag == TAG_MODULE {
            db.index_labels(&key);
        } else if is_expiring_tag(tag) {
            db.note_elements(&key);
        }
        counts.loaded += 1;
        Ok(counts)
    }
}
