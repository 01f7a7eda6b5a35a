//! A short sequence of texts in one allocation.
//!
//! Shape: the *bodies* stand at the front of the buffer, and one *head* byte for each at its end, in reverse order. So appending
//! moves nothing. A head has the length of its body, and says whether that is packed. A text of more than 127 bytes has an
//! allocation of its own, and the head of a packed body without bytes.

use super::Usage;
use dovetail_memory::{Mover, heap_bytes, prefetch};

/// The bit of a head that marks a packed body.
const PACKED: u8 = 0x80;
/// The head of a text that has an allocation of its own.
const LONG: u8 = PACKED;
/// The longest text that is packed.
const PACKED_TEXT_MAX: usize = 32;
/// A text of only these bytes, such as a number or a date, is packed into four bits for each.
const ALPHABET: &[u8; 16] = b"0123456789.-e: \0";
/// The code that fills the last byte of a packed text of odd length. It also marks the bytes that have no code.
const NO_CODE: u8 = 15;
const CODES: [u8; 256] = {
    let mut codes = [NO_CODE; 256];
    let mut code = 0;
    while code < NO_CODE {
        codes[ALPHABET[code as usize] as usize] = code;
        code += 1;
    }
    codes
};

/// The text of an element of an array.
#[derive(Clone, Copy, Debug)]
pub enum Text<'a> {
    /// As it is stored.
    Stored(&'a [u8]),
    /// The first bytes of the buffer, as many as the number says.
    Unpacked([u8; PACKED_TEXT_MAX], u8),
}

impl Text<'_> {
    /// The bytes.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Stored(text) => text,
            Self::Unpacked(buffer, len) => &buffer[..usize::from(*len)],
        }
    }

    #[inline]
    fn unpack(body: &[u8]) -> Self {
        let mut buffer = [0; PACKED_TEXT_MAX];
        let mut len = 0;
        for (pair, byte) in buffer.as_chunks_mut().0.iter_mut().zip(body) {
            *pair = [byte >> 4, byte & 15].map(|code| ALPHABET[usize::from(code)]);
            len += 2;
        }
        let is_odd = body.last().is_some_and(|byte| byte & 15 == NO_CODE);
        Self::Unpacked(buffer, len - u8::from(is_odd))
    }
}

/// A text that is about to be stored. If it is long and owns its allocation, that is kept.
pub(super) trait NewText: AsRef<[u8]> + Into<Box<[u8]>> {}

impl NewText for &[u8] {}
impl NewText for Box<[u8]> {}

/// The head and the body for `text`. A packed body is written to `buffer`.
#[inline]
fn encode<'a>(text: &'a [u8], buffer: &'a mut [u8; PACKED_TEXT_MAX / 2]) -> (u8, &'a [u8]) {
    let Ok(len @ ..PACKED) = u8::try_from(text.len()) else {
        return (LONG, &[]);
    };
    let code = |byte: &u8| CODES[usize::from(*byte)];
    if !(2..=PACKED_TEXT_MAX).contains(&text.len()) || text.iter().any(|byte| code(byte) == NO_CODE)
    {
        return (len, text);
    }

    for (byte, pair) in buffer.iter_mut().zip(text.chunks(2)) {
        *byte = code(&pair[0]) << 4 | pair.get(1).map_or(NO_CODE, code);
    }
    let len = len.div_ceil(2);
    (PACKED | len, &buffer[..usize::from(len)])
}

/// The texts that have an allocation of their own, in the order of their heads.
#[derive(Clone, Debug, Default)]
struct LongTexts(Vec<Box<[u8]>>);

/// At most a few hundred texts, found by their rank. Each body begins with `PREFIX` bytes that belong to the owner.
#[derive(Clone, Debug, Default)]
pub(super) struct Cells<const PREFIX: usize> {
    bytes: Box<[u8]>,
    long: Option<Box<LongTexts>>,
    /// The bytes of all bodies.
    used: u16,
    count: u16,
}

impl<const PREFIX: usize> Cells<PREFIX> {
    #[inline]
    pub(super) fn len(&self) -> usize {
        usize::from(self.count)
    }

    #[inline]
    fn heads_before(&self, rank: usize) -> &[u8] {
        &self.bytes[self.bytes.len() - rank..]
    }

    #[inline]
    fn head(&self, rank: usize) -> u8 {
        self.bytes[self.bytes.len() - 1 - rank]
    }

    /// Where the body at `rank` begins.
    #[inline]
    fn start(&self, rank: usize) -> usize {
        if rank == self.len() {
            return usize::from(self.used);
        }
        let heads = self.heads_before(rank).iter();
        let bytes: u16 = heads.map(|head| u16::from(head & !PACKED)).sum();
        usize::from(bytes) + rank * PREFIX
    }

    /// The bytes of the body that has `head`.
    #[inline]
    fn size(head: u8) -> usize {
        PREFIX + usize::from(head & !PACKED)
    }

    /// The number of long texts before `rank`.
    fn long_rank(&self, rank: usize) -> usize {
        memchr::memchr_iter(LONG, self.heads_before(rank)).count()
    }

    #[inline]
    pub(super) fn prefix(&self, rank: usize) -> [u8; PREFIX] {
        let prefix = self.bytes[self.start(rank)..].first_chunk();
        *prefix.expect("each body has a prefix")
    }

    #[inline]
    pub(super) fn get(&self, rank: usize) -> Text<'_> {
        let (head, start) = (self.head(rank), self.start(rank));
        let body = &self.bytes[start + PREFIX..start + Self::size(head)];
        match (head, &self.long) {
            (LONG, Some(long)) => Text::Stored(&long.0[self.long_rank(rank)]),
            (PACKED.., _) => Text::unpack(body),
            _ => Text::Stored(body),
        }
    }

    /// Prefetches the heads up to `rank`.
    #[inline]
    pub(super) fn prefetch_heads(&self, rank: usize) {
        let heads = self.heads_before(self.len().min(rank + 1));
        if let (Some(first), Some(last)) = (heads.first(), heads.last()) {
            prefetch(first);
            prefetch(last);
        }
    }

    /// Prefetches the body at `rank`.
    #[inline]
    pub(super) fn prefetch_body(&self, rank: usize) {
        if let Some(byte) = self.bytes.get(self.start(rank)) {
            prefetch(byte);
        }
    }

    /// Adds a text before the one at `rank`.
    #[inline]
    pub(super) fn insert(
        &mut self,
        rank: usize,
        prefix: [u8; PREFIX],
        text: impl NewText,
        usage: &mut Usage,
    ) {
        let mut buffer = [0; _];
        let (head, body) = encode(text.as_ref(), &mut buffer);
        let start = self.start(rank);
        self.resize_body(start, 0, Self::size(head), 1, usage);

        let (end, count) = (self.bytes.len(), self.len());
        if rank < count {
            self.bytes
                .copy_within(end - count..end - rank, end - count - 1);
        }

        self.count += 1;
        self.bytes[start..start + PREFIX].copy_from_slice(&prefix);
        self.write(rank, start, head, body);
        if head == LONG {
            self.insert_long(rank, text.into(), usage);
        }
    }

    /// Replaces the text at `rank`.
    #[inline]
    pub(super) fn replace(&mut self, rank: usize, text: impl NewText, usage: &mut Usage) {
        let mut buffer = [0; _];
        let (head, body) = encode(text.as_ref(), &mut buffer);
        let (old, start) = (self.head(rank), self.start(rank));
        if old == LONG {
            self.remove_long(rank, usage);
        }
        let (old_size, new_size) = (Self::size(old), Self::size(head));
        if old_size != new_size {
            self.resize_body(start, old_size, new_size, 0, usage);
            self.shrink(usage);
        }
        self.write(rank, start, head, body);
        if head == LONG {
            self.insert_long(rank, text.into(), usage);
        }
    }

    pub(super) fn remove(&mut self, rank: usize, usage: &mut Usage) {
        let head = self.head(rank);
        if head == LONG {
            self.remove_long(rank, usage);
        }
        self.resize_body(self.start(rank), Self::size(head), 0, 0, usage);
        let (end, count) = (self.bytes.len(), self.len());
        self.bytes
            .copy_within(end - count..end - rank - 1, end - count + 1);
        self.count -= 1;
        self.shrink(usage);
    }

    /// Stores an encoded text in the room that was made for it.
    #[inline]
    fn write(&mut self, rank: usize, start: usize, head: u8, body: &[u8]) {
        self.bytes[self.bytes.len() - 1 - rank] = head;
        self.bytes[start + PREFIX..][..body.len()].copy_from_slice(body);
    }

    fn insert_long(&mut self, rank: usize, text: Box<[u8]>, usage: &mut Usage) {
        *usage += Usage::of(text.len());
        let rank = self.long_rank(rank);
        self.edit_long(usage, |texts| texts.insert(rank, text));
    }

    /// All texts, in order. The long ones keep their allocations.
    pub(super) fn into_texts(mut self) -> impl Iterator<Item = Box<[u8]>> {
        let mut long = self.long.take().unwrap_or_default().0.into_iter();
        (0..self.len()).map(move |rank| match self.head(rank) {
            LONG => long.next().expect("each long head has a text"),
            _ => self.get(rank).as_bytes().into(),
        })
    }

    fn remove_long(&mut self, rank: usize, usage: &mut Usage) {
        let rank = self.long_rank(rank);
        let text = self.edit_long(usage, |texts| texts.remove(rank));
        *usage -= Usage::of(text.len());
    }

    /// Calls `edit` with the list of long texts, which exists only while it has some.
    fn edit_long<R>(
        &mut self,
        usage: &mut Usage,
        edit: impl FnOnce(&mut Vec<Box<[u8]>>) -> R,
    ) -> R {
        *usage -= self.usage_of_list();
        let long = self.long.get_or_insert_default();
        let result = edit(&mut long.0);
        if long.0.is_empty() {
            self.long = None;
        }
        *usage += self.usage_of_list();
        result
    }

    fn usage_of_list(&self) -> Usage {
        let list = |long: &LongTexts| Usage::of(size_of::<LongTexts>()) + Usage::of_vec(&long.0);
        self.long.as_deref().map(list).unwrap_or_default()
    }

    /// Changes the size of the body at `start`, and makes room for `more_heads`.
    #[inline]
    fn resize_body(
        &mut self,
        start: usize,
        old: usize,
        new: usize,
        more_heads: usize,
        usage: &mut Usage,
    ) {
        let used = usize::from(self.used);
        let needed = used - old + new + self.len() + more_heads;
        if needed > self.bytes.len() {
            self.reallocate(needed, usage);
        }
        if start + old < used {
            self.bytes.copy_within(start + old..used, start + new);
        }
        self.used = u16::try_from(used - old + new).expect("the owner limits the number of texts");
    }

    /// Gives memory back once a third is unused.
    fn shrink(&mut self, usage: &mut Usage) {
        let needed = usize::from(self.used) + self.len();
        if heap_bytes(needed + needed / 2) < self.bytes.len() {
            self.reallocate(needed, usage);
        }
    }

    /// Takes a buffer of the allocator's size class for `needed` bytes.
    fn reallocate(&mut self, needed: usize, usage: &mut Usage) {
        let capacity = heap_bytes(needed);
        let mut bytes = Vec::with_capacity(capacity);
        bytes.extend_from_slice(&self.bytes[..usize::from(self.used)]);
        bytes.resize(capacity - self.len(), 0);
        bytes.extend_from_slice(self.heads_before(self.len()));
        *usage -= Usage::of(self.bytes.len());
        *usage += Usage::of(capacity);
        self.bytes = bytes.into();
    }

    /// All allocations. Cost: a pass over the long texts.
    pub(super) fn usage(&self) -> Usage {
        let long = self.long.iter().flat_map(|long| &long.0);
        let own = Usage::of(self.bytes.len()) + self.usage_of_list();
        long.fold(own, |sum, text| sum + Usage::of(text.len()))
    }

    pub(super) fn check(&self) {
        let heads = self.heads_before(self.len()).iter();
        let used: usize = heads.map(|head| Self::size(*head)).sum();
        assert_eq!(used, usize::from(self.used), "the bytes of the bodies");
        assert!(
            used + self.len() <= self.bytes.len(),
            "bodies and heads overlap"
        );
        let long = self.long.as_ref().map_or(0, |long| long.0.len());
        assert_eq!(long, self.long_rank(self.len()), "the long texts");
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.bytes);
        if let Some(long) = &mut self.long {
            mover.boxed(long);
            mover.vec(&mut long.0);
            mover.items(&mut long.0, Mover::slice);
        }
    }
}
