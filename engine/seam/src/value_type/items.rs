//! The items of which a module value consists in a snapshot: numbers and strings, without any structure.

use super::packed_items::PackedItems;
use super::{ModuleValue, Position};
use std::collections::VecDeque;

/// One item of a saved value.
#[derive(Clone, Debug, PartialEq)]
pub enum ModuleItem {
    /// A signed integer, as its 64 bits. The format has this kind, but Redis writes all integers as `Unsigned`.
    Signed(u64),
    /// An integer. A negative one is stored as its two's complement.
    Unsigned(u64),
    /// A floating-point number of four bytes.
    Float(f32),
    /// A floating-point number of eight bytes.
    Double(f64),
    /// A string of any bytes.
    Text(Vec<u8>),
}

/// The error for items that are not a valid value. It holds the reason, such as "a table has the wrong size".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damaged(pub &'static str);

/// Gives the items of one value to `ModuleType::load`, in their order. The items come from outside: check them all.
///
/// The items of a large value wait in compact parts, and each part is freed when it is reached. So loading takes little more
/// memory than the value, if `load` puts each element into its final place before it reads the next.
#[derive(Debug, Default)]
pub struct ItemReader {
    current: std::vec::IntoIter<ModuleItem>,
    later: VecDeque<PackedItems>,
    /// The number of items in `later`.
    later_len: usize,
}

impl ItemReader {
    /// A reader of `items`.
    #[must_use]
    pub fn new(items: Vec<ModuleItem>) -> Self {
        Self {
            current: items.into_iter(),
            ..Self::default()
        }
    }

    /// Adds the next part of a value.
    pub fn append(&mut self, items: Vec<ModuleItem>) {
        if self.left() == 0 {
            self.current = items.into_iter();
        } else if !items.is_empty() {
            self.later_len += items.len();
            self.later.push_back(PackedItems::new(items));
        }
    }

    /// The number of items that have not been read. No count in a valid value is larger.
    #[must_use]
    pub fn left(&self) -> usize {
        self.current.len() + self.later_len
    }

    /// Reads an item of any kind. `None` if no item is left.
    #[inline]
    pub fn any_item(&mut self) -> Option<ModuleItem> {
        if self.current.len() == 0 {
            self.current = self.later.pop_front()?.unpack().into_iter();
            self.later_len -= self.current.len();
        }
        self.current.next()
    }

    /// Reads an integer.
    ///
    /// # Errors
    /// When no item is left, or the next one is of another kind. The same holds for the other methods.
    pub fn unsigned(&mut self) -> Result<u64, Damaged> {
        match self.any_item() {
            Some(ModuleItem::Unsigned(number) | ModuleItem::Signed(number)) => Ok(number),
            _ => Err(Damaged("an integer is missing")),
        }
    }

    /// Reads an integer that must fit into the type `T`.
    ///
    /// # Errors
    /// See [`Self::unsigned`]; also when the integer is too large.
    pub fn number<T: TryFrom<u64>>(&mut self) -> Result<T, Damaged> {
        T::try_from(self.unsigned()?).map_err(|_| Damaged("an integer is too large"))
    }

    /// Reads a floating-point number of either size.
    ///
    /// # Errors
    /// See [`Self::unsigned`].
    pub fn double(&mut self) -> Result<f64, Damaged> {
        match self.any_item() {
            Some(ModuleItem::Double(number)) => Ok(number),
            Some(ModuleItem::Float(number)) => Ok(number.into()),
            _ => Err(Damaged("a floating-point number is missing")),
        }
    }

    /// Reads a string, without copying it.
    ///
    /// # Errors
    /// See [`Self::unsigned`].
    pub fn text(&mut self) -> Result<Vec<u8>, Damaged> {
        match self.any_item() {
            Some(ModuleItem::Text(text)) => Ok(text),
            _ => Err(Damaged("a string is missing")),
        }
    }
}

/// A longer string should never be copied as a whole to be saved. See [`ItemWriter::produced_text`].
pub const WHOLE_TEXT_BYTES_MAX: usize = 4 << 20;

/// Passes all bytes of a string to its argument, in parts. It makes the same parts in each call.
pub type ProduceText<'p> = &'p dyn Fn(&mut dyn FnMut(&[u8]));

/// Receives the items of a value from `ModuleValue::save`. The engine handles errors of the disk, so no method fails.
///
/// The `save` of a list of numbers, which stops when a part is full:
///
/// ```
/// use dovetail_seam::value_type::{ItemWriter, Position};
///
/// fn save(numbers: &[f64], from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
///     if from == Position::START {
///         out.unsigned(numbers.len() as u64);
///     }
///     for (index, number) in numbers.iter().enumerate().skip(from.0) {
///         // Each part has at least one number, or saving would never end.
///         if index > from.0 && out.is_full() {
///             return Some(Position(index, 0));
///         }
///         out.double(*number);
///     }
///     None
/// }
/// ```
pub trait ItemWriter {
    /// The key of the value. It is empty for a digest, which must not depend on the key.
    fn key(&self) -> &[u8];

    /// Writes one item.
    fn any_item(&mut self, item: &ModuleItem);

    /// Writes a string.
    fn text(&mut self, text: &[u8]);

    /// Begins a string of exactly `len` bytes, which [`Self::text_part`] then writes. It may not be compressed.
    fn begin_text(&mut self, len: usize);

    /// Writes the next bytes of the string that [`Self::begin_text`] has begun.
    fn text_part(&mut self, part: &[u8]);

    /// Whether clients wait while the value is saved. If not, write long strings whole, so that they are compressed.
    fn is_sliced(&self) -> bool;

    /// Whether this part of the value is large enough, so that `save` should return.
    fn is_full(&self) -> bool;

    /// The bytes of a cold page of the value. `None` if they cannot be read: the snapshot fails then, whatever else is written.
    fn read_page(&mut self, _page: &super::Page) -> Option<Vec<u8>> {
        unreachable!("only snapshots save a value that has cold pages")
    }

    /// Writes an integer.
    fn unsigned(&mut self, number: u64) {
        self.any_item(&ModuleItem::Unsigned(number));
    }

    /// Writes a floating-point number of eight bytes.
    fn double(&mut self, number: f64) {
        self.any_item(&ModuleItem::Double(number));
    }

    /// Writes a string that is too long to be made in one piece. Its length precedes it, so `produce` is called twice.
    fn produced_text(&mut self, produce: ProduceText<'_>) {
        let mut len = 0;
        produce(&mut |part| len += part.len());
        self.begin_text(len);
        produce(&mut |part| self.text_part(part));
    }

    /// Writes a string of any length, or its part that begins at byte `from`. Returns the byte at which the next
    /// part begins; `None` when the string is complete.
    fn text_from(&mut self, text: &[u8], from: usize) -> Option<usize> {
        const PART_BYTES: usize = 256 << 10;
        if from == 0 && (text.len() <= PART_BYTES || !self.is_sliced()) {
            self.text(text);
            return None;
        }
        if from == 0 {
            self.begin_text(text.len());
        }
        let end = text.len().min(from + PART_BYTES);
        self.text_part(&text[from..end]);
        (end < text.len()).then_some(end)
    }
}

/// Passes the bytes of all items to a function that computes a digest.
pub(super) struct Digested<'f>(pub(super) &'f mut dyn FnMut(&[u8]));

impl ItemWriter for Digested<'_> {
    fn key(&self) -> &[u8] {
        &[]
    }

    fn any_item(&mut self, item: &ModuleItem) {
        match item {
            ModuleItem::Signed(number) | ModuleItem::Unsigned(number) => {
                (self.0)(&number.to_le_bytes());
            }
            ModuleItem::Float(number) => (self.0)(&number.to_le_bytes()),
            ModuleItem::Double(number) => (self.0)(&number.to_le_bytes()),
            ModuleItem::Text(text) => self.text(text),
        }
    }

    fn text(&mut self, text: &[u8]) {
        self.begin_text(text.len());
        self.text_part(text);
    }

    fn begin_text(&mut self, len: usize) {
        self.unsigned(len as u64);
    }

    fn text_part(&mut self, part: &[u8]) {
        (self.0)(part);
    }

    fn is_sliced(&self) -> bool {
        false
    }

    fn is_full(&self) -> bool {
        false
    }
}

/// Saves `value` under the key `k`, for the tests of a type. Returns its items and the number of parts. If `is_sliced`,
/// it asks for parts that are as small as possible.
#[must_use]
pub fn collect_items(value: &dyn ModuleValue, is_sliced: bool) -> (Vec<ModuleItem>, usize) {
    let items = Vec::new();
    let mut out = Collected { items, is_sliced };
    let mut from = Position::START;
    let mut parts = 1;
    while let Some(next) = value.save(from, &mut out) {
        from = next;
        parts += 1;
    }
    (out.items, parts)
}

/// The writer of [`collect_items`].
struct Collected {
    items: Vec<ModuleItem>,
    is_sliced: bool,
}

impl ItemWriter for Collected {
    fn key(&self) -> &[u8] {
        b"k"
    }

    fn any_item(&mut self, item: &ModuleItem) {
        self.items.push(item.clone());
    }

    fn text(&mut self, text: &[u8]) {
        self.items.push(ModuleItem::Text(text.to_vec()));
    }

    fn begin_text(&mut self, _len: usize) {
        self.text(b"");
    }

    fn text_part(&mut self, part: &[u8]) {
        match self.items.last_mut() {
            Some(ModuleItem::Text(text)) => text.extend_from_slice(part),
            _ => panic!("no string was begun"),
        }
    }

    fn is_sliced(&self) -> bool {
        self.is_sliced
    }

    fn is_full(&self) -> bool {
        self.is_sliced
    }
}
