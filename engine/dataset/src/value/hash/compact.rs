//! Hashes that stay in their record although a value is long, or that share their field names with other hashes.
//!
//! Format: `[head, 2 B] [listpack]`, under [`TAG_HASH_COMPACT`]. If the [`TemplateHead`] refers to a template, that has the field
//! names, and the listpack has only the values. Otherwise the listpack has both. The flag of the head is set for
//! [`Encoding::Table`].
//!
//! A hash looks for a template when it is stored, and a hash with a template looks for another when it gains or loses a field. If
//! there is none, the hash keeps its names and stops looking. So writes to a hash whose fields are ids pay for no search.
//!
//! Invariant: a reference to a template never leaves its store. Call [`standalone`] for a value that leaves, and [`share`] for
//! one that enters.

use super::{ArgSizes, Encoding, HashRef, Limits, each_pair, remove_from_pack, set_in_pack};
use crate::value::{Item, TAG_HASH, TAG_HASH_COMPACT, Value, item_of, pairs_in};
use dovetail_memory::listpack::{self, EMPTY, Encoded, Finder, HEAD_BYTES, Listpack};
use dovetail_memory::{
    Body, EntryMut, EntryRef, NewBody, Splice, TemplateHead, TemplateId, Templates, VacantEntry,
};

/// A listpack needs at most this many bytes for an item besides its text, unless that has megabytes.
const ITEM_EXTRA_BYTES: usize = 8;

/// A hash whose field names are in a template.
#[derive(Clone, Copy, Debug)]
pub struct SharedView<'a> {
    pub(super) names: Listpack<'a>,
    pub(super) values: Listpack<'a>,
}

impl<'a> SharedView<'a> {
    /// The value of `field`.
    #[inline]
    pub(super) fn get(self, finder: &mut FieldFinder, field: &[u8]) -> Option<Item<'a>> {
        let at = finder.find_value(self, &Encoded::new(item_of(field)))?;
        Some(self.values.item(at))
    }

    /// The size of a listpack with the fields and their values, in bytes.
    pub(crate) fn pairs_bytes(self) -> usize {
        self.names.end() + self.values.end() - HEAD_BYTES
    }

    /// Appends a listpack with the fields and their values to `out`.
    pub(crate) fn write_pairs(self, out: &mut Vec<u8>) {
        let start = out.len();
        out.reserve(self.pairs_bytes());
        out.extend_from_slice(&EMPTY);
        for (name, value) in encoded_items(self.names).zip(encoded_items(self.values)) {
            out.extend_from_slice(name);
            out.extend_from_slice(value);
        }
        listpack::set_count(&mut Tail::of(out, start), 2 * self.names.len());
    }
}

/// Finds several fields of one hash, each from where the last search has ended; see [`Finder`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FieldFinder {
    pub(super) names: Finder,
    /// The index of the last found value in a [`SharedView`], and its distance from the first value in bytes.
    index: usize,
    offset: usize,
}

impl FieldFinder {
    /// The position of the value of `field`.
    #[inline]
    fn find_value(&mut self, view: SharedView<'_>, field: &Encoded<'_>) -> Option<usize> {
        let (index, _) = self.names.find(view.names, field, 1)?;
        if index < self.index {
            (self.index, self.offset) = (0, 0);
        }

        let values = view.values;
        let at = (self.index..index).fold(values.begin() + self.offset, |at, _| values.next(at));
        (self.index, self.offset) = (index, at - values.begin());
        Some(at)
    }
}

/// The bytes of a buffer from `start` on, so that the functions of [`listpack`] can edit a listpack that follows a head.
struct Tail<'b, B> {
    buffer: &'b mut B,
    start: usize,
}

impl<'b, B: Splice> Tail<'b, B> {
    fn of(buffer: &'b mut B, start: usize) -> Self {
        Self { buffer, start }
    }

    fn after_head(buffer: &'b mut B) -> Self {
        Self::of(buffer, TemplateHead::BYTES)
    }
}

impl<B: Splice> Splice for Tail<'_, B> {
    #[inline]
    fn bytes(&self) -> &[u8] {
        &self.buffer.bytes()[self.start..]
    }

    #[inline]
    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.buffer.bytes_mut()[self.start..]
    }

    #[inline]
    fn splice(&mut self, at: usize, remove: usize, insert: usize) -> &mut [u8] {
        self.buffer.splice(self.start + at, remove, insert)
    }
}

/// The bytes of each item of `pack`, to copy them without decoding.
fn encoded_items(pack: Listpack<'_>) -> impl Iterator<Item = &[u8]> {
    let mut at = pack.begin();
    std::iter::from_fn(move || {
        if at == pack.end() {
            return None;
        }
        let start = at;
        at = pack.next(start);
        Some(&pack.as_bytes()[start..at])
    })
}

/// Appends a listpack of the fields in `pairs` to `names`, and one of their values to `values`.
fn split_pairs(pairs: Listpack<'_>, names: &mut Vec<u8>, values: &mut Vec<u8>) {
    let starts = (names.len(), values.len());
    names.extend_from_slice(&EMPTY);
    values.extend_from_slice(&EMPTY);

    let mut at = pairs.begin();
    while at < pairs.end() {
        let value = pairs.next(at);
        names.extend_from_slice(&pairs.as_bytes()[at..value]);
        at = pairs.next(value);
        values.extend_from_slice(&pairs.as_bytes()[value..at]);
    }

    listpack::set_count(&mut Tail::of(names, starts.0), pairs_in(pairs));
    listpack::set_count(&mut Tail::of(values, starts.1), pairs_in(pairs));
}

/// Appends a listpack of `texts` to `out`.
fn write_texts<'t>(texts: impl Iterator<Item = &'t [u8]>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&EMPTY);
    let mut count = 0;
    for text in texts {
        let item = Encoded::new(item_of(text));
        let end = out.len();
        out.resize(end + item.len(), 0);
        item.write(&mut out[end..]);
        count += 1;
    }
    listpack::set_count(&mut Tail::of(out, start), count);
}

fn head_of(template: Option<TemplateId>, encoding: Encoding) -> TemplateHead {
    TemplateHead {
        template,
        flag: encoding == Encoding::Table,
    }
}

/// Begins the body of a hash that has its own field names, and returns its tag. The listpack must follow in `out`.
pub(in crate::value) fn begin_body(encoding: Encoding, out: &mut Vec<u8>) -> u8 {
    match encoding {
        Encoding::Listpack => TAG_HASH,
        Encoding::Table => {
            out.extend_from_slice(&head_of(None, encoding).to_bytes());
            TAG_HASH_COMPACT
        }
    }
}

/// The body of a record with a hash whose fields have no TTLs, split into its parts.
#[derive(Clone, Copy, Debug)]
pub(in crate::value) struct Layout<'a> {
    pub(in crate::value) encoding: Encoding,
    pub(in crate::value) template: Option<TemplateId>,
    /// The values if there is a template, and otherwise the fields with their values.
    pub(in crate::value) pack: Listpack<'a>,
}

impl<'a> Layout<'a> {
    /// Splits the `bytes` of a record with `tag`; `None` for the tags of other values.
    #[inline]
    pub(in crate::value) fn new(tag: u8, bytes: &'a [u8]) -> Option<Self> {
        let (head, pack) = match tag {
            TAG_HASH => (head_of(None, Encoding::Listpack), bytes),
            TAG_HASH_COMPACT => TemplateHead::split(bytes)?,
            _ => return None,
        };
        let encoding = if head.flag {
            Encoding::Table
        } else {
            Encoding::Listpack
        };
        Some(Self {
            encoding,
            template: head.template,
            pack: Listpack::new(pack),
        })
    }

    /// The body of the hot `entry`; `None` unless it is a hash without field TTLs that is stored in its record.
    #[inline]
    pub(in crate::value) fn of(entry: EntryRef<'a, Value>) -> Option<Self> {
        match entry.body() {
            Body::Bytes(bytes) => Self::new(entry.tag(), bytes),
            _ => None,
        }
    }

    /// The number of fields.
    pub(in crate::value) fn len(self) -> usize {
        match self.template {
            Some(_) => self.pack.len(),
            None => pairs_in(self.pack),
        }
    }

    #[inline]
    fn shared(self, templates: &'a Templates) -> Option<SharedView<'a>> {
        Some(SharedView {
            names: templates.names(self.template?),
            values: self.pack,
        })
    }

    #[inline]
    pub(super) fn view(self, templates: &'a Templates) -> HashRef<'a> {
        match self.shared(templates) {
            Some(view) => HashRef::Shared(view),
            None => HashRef::Small(self.pack),
        }
    }

    /// A listpack with the fields and their values.
    pub(in crate::value) fn to_pairs(self, templates: &Templates) -> Vec<u8> {
        let Some(view) = self.shared(templates) else {
            return self.pack.as_bytes().to_vec();
        };
        let mut pairs = Vec::new();
        view.write_pairs(&mut pairs);
        pairs
    }

    /// The size of the result of [`Self::to_pairs`], in bytes.
    #[inline]
    fn pairs_bytes(self, templates: &Templates) -> usize {
        let view = self.shared(templates);
        view.map_or(self.pack.end(), SharedView::pairs_bytes)
    }
}

/// The layout of a hash that is being changed.
#[inline]
fn layout_of<'e>(entry: &'e EntryMut<'_, Value>) -> Layout<'e> {
    Layout::of(entry.as_ref()).expect("the hash is in its record")
}

/// The tag and the body for `view` with its own field names.
fn unshared(view: SharedView<'_>, encoding: Encoding) -> (u8, Vec<u8>) {
    let mut body = Vec::with_capacity(TemplateHead::BYTES + view.pairs_bytes());
    let tag = begin_body(encoding, &mut body);
    view.write_pairs(&mut body);
    (tag, body)
}

/// A tag and a body for the value of the hot `entry` that are valid outside its store. `None` if those of the record are.
pub(crate) fn standalone(entry: EntryRef<'_, Value>) -> Option<(u8, Vec<u8>)> {
    let layout = Layout::of(entry)?;
    Some(unshared(layout.shared(entry.templates())?, layout.encoding))
}

/// Prepares a standalone value of any type for the store that has `templates`. If it is a hash whose field names have a template,
/// the result refers to that, and borrows `buffer`. Store it before anything else changes in that store.
#[inline]
pub(crate) fn share<'b>(
    templates: &mut Templates,
    tag: u8,
    body: NewBody<'b, Value>,
    buffer: &'b mut Vec<u8>,
) -> (u8, NewBody<'b, Value>) {
    if let NewBody::Bytes(bytes) = body
        && write_shared(templates, tag, bytes, buffer)
    {
        return (TAG_HASH_COMPACT, NewBody::Bytes(buffer));
    }
    (tag, body)
}

/// Replaces the contents of `out` with a body for [`TAG_HASH_COMPACT`] that has the same value as `tag` and `bytes`, and uses a
/// template. Returns false if the value has another type, or there is no template for it.
pub(crate) fn write_shared(
    templates: &mut Templates,
    tag: u8,
    bytes: &[u8],
    out: &mut Vec<u8>,
) -> bool {
    let Some(layout) = Layout::new(tag, bytes) else {
        return false;
    };
    debug_assert!(layout.template.is_none(), "the value is standalone");
    if layout.len() > Templates::NAMES_MAX {
        return false;
    }

    out.clear();
    out.reserve(TemplateHead::BYTES + layout.pack.end());
    out.resize(TemplateHead::BYTES, 0);
    let mut names = Vec::with_capacity(layout.pack.end());
    split_pairs(layout.pack, &mut names, out);
    let Some(template) = templates.intern(Listpack::new(&names)) else {
        return false;
    };

    let head = head_of(Some(template), layout.encoding);
    out[..TemplateHead::BYTES].copy_from_slice(&head.to_bytes());
    true
}

/// Replaces the value of `entry` with a standalone one, which then gets a template if possible.
pub(in crate::value) fn store(entry: &mut EntryMut<'_, Value>, tag: u8, body: &[u8]) {
    let mut buffer = Vec::new();
    let body = NewBody::Bytes(body);
    let (tag, body) = share(entry.templates_mut(), tag, body, &mut buffer);
    entry.set(tag, body);
}

/// Creates a hash in its record from `argv`, whose `sizes` must suit the `encoding`. Returns the number of fields.
pub(super) fn create<'w>(
    mut vacant: VacantEntry<'_, Value>,
    argv: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    sizes: ArgSizes,
    encoding: Encoding,
) -> usize {
    let heads = TemplateHead::BYTES + HEAD_BYTES;
    let mut body = Vec::with_capacity(heads + sizes.bytes + argv.len() * ITEM_EXTRA_BYTES);

    let mut template = None;
    if sizes.pairs <= Templates::NAMES_MAX {
        write_texts(argv.clone().step_by(2), &mut body);
        template = vacant.templates_mut().intern(Listpack::new(&body));
        body.clear();
    }

    // The names of a template are distinct, so no field needs to be searched for.
    if template.is_some() {
        body.extend_from_slice(&head_of(template, encoding).to_bytes());
        write_texts(argv.skip(1).step_by(2), &mut body);
        vacant.insert(TAG_HASH_COMPACT, NewBody::Bytes(&body), None);
        return sizes.pairs;
    }

    let tag = begin_body(encoding, &mut body);
    let start = body.len();
    body.extend_from_slice(&EMPTY);
    let added = set_in_pack(&mut Tail::of(&mut body, start), argv);
    vacant.insert(tag, NewBody::Bytes(&body), None);
    added
}

/// Sets fields of a hash in its record. Returns the number of new fields, and the encoding that the hash has now. It may then have
/// too many fields for that. Returns `None` and changes nothing if the hash must become a hash table first.
#[inline]
pub(super) fn set<'w>(
    entry: &mut EntryMut<'_, Value>,
    argv: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    limits: &Limits,
) -> Option<(usize, Encoding)> {
    let old = Layout::of(entry.as_ref())?;
    let sizes = ArgSizes::of(argv.clone());
    let encoding = limits.encoding_for(old.encoding, sizes.longest);
    let bytes = old.pairs_bytes(entry.as_ref().templates()) + sizes.bytes;
    if !limits.fits_record(encoding, sizes.pairs.max(old.len()), bytes) {
        return None;
    }

    let added = if old.template.is_some() {
        if encoding != old.encoding {
            entry.set_template_head(head_of(old.template, encoding));
        }
        set_shared(entry, argv)
    } else if entry.tag() == TAG_HASH_COMPACT {
        set_in_pack(&mut Tail::after_head(entry), argv)
    } else if encoding == Encoding::Listpack {
        set_in_pack(entry, argv)
    } else {
        // The first long field or value: the listpack needs a head for its new encoding.
        let mut body = Vec::with_capacity(bytes + argv.len() * ITEM_EXTRA_BYTES);
        let tag = begin_body(encoding, &mut body);
        body.extend_from_slice(old.pack.as_bytes());
        let added = set_in_pack(&mut Tail::after_head(&mut body), argv);
        store(entry, tag, &body);
        added
    };
    Some((added, encoding))
}

/// Like [`set`], for a hash with a template.
#[inline]
fn set_shared<'w>(
    entry: &mut EntryMut<'_, Value>,
    argv: impl ExactSizeIterator<Item = &'w [u8]>,
) -> usize {
    let mut finder = FieldFinder::default();
    // A copy of the template's names with the new ones. It stays empty until a field is added.
    let mut names = Vec::new();

    let added = each_pair(argv, |field, value| {
        let (field, value) = (Encoded::new(item_of(field)), Encoded::new(item_of(value)));
        let mut view = shared_view(entry);
        if !names.is_empty() {
            view.names = Listpack::new(&names);
        }
        if let Some(at) = finder.find_value(view, &field) {
            listpack::replace(&mut Tail::after_head(entry), at, &value);
            return false;
        }

        if names.is_empty() {
            let old = shared_view(entry).names.as_bytes();
            names.reserve(2 * (old.len() + field.len()));
            names.extend_from_slice(old);
        }
        listpack::push(&mut names, &field);
        listpack::push(&mut Tail::after_head(entry), &value);
        true
    });

    if added > 0 {
        change_names(entry, Listpack::new(&names));
    }
    added
}

#[inline]
fn shared_view<'e>(entry: &'e EntryMut<'_, Value>) -> SharedView<'e> {
    let view = layout_of(entry).shared(entry.as_ref().templates());
    view.expect("the hash has a template")
}

/// Gives a hash with a template other `names`, which its values match already.
fn change_names(entry: &mut EntryMut<'_, Value>, names: Listpack<'_>) {
    let template = entry.templates_mut().intern(names);
    let Layout { encoding, pack, .. } = layout_of(entry);
    debug_assert_eq!(names.len(), pack.len(), "each field has a value");

    if template.is_some() {
        entry.set_template_head(head_of(template, encoding));
    } else {
        let values = pack;
        let (tag, body) = unshared(SharedView { names, values }, encoding);
        entry.set(tag, NewBody::Bytes(&body));
    }
}

/// Removes a field from a record with [`TAG_HASH_COMPACT`]. Returns whether it existed.
pub(super) fn remove(entry: &mut EntryMut<'_, Value>, field: &[u8]) -> bool {
    if layout_of(entry).template.is_none() {
        return remove_from_pack(&mut Tail::after_head(entry), field);
    }

    let view = shared_view(entry);
    let found = Finder::default().find(view.names, &Encoded::new(item_of(field)), 1);
    let Some((index, name_at)) = found else {
        return false;
    };
    let value_at = view.values.seek(index);
    let value_end = view.values.next(value_at);

    let mut names = view.names.as_bytes().to_vec();
    listpack::remove(&mut names, name_at, view.names.next(name_at), 1);
    listpack::remove(&mut Tail::after_head(entry), value_at, value_end, 1);
    change_names(entry, Listpack::new(&names));
    true
}
