//! BITFIELD and BITFIELD_RO: integers of any width at any position of a string.

use super::{bit_offset, check_growth, row, scaled_bit_offset};
use dovetail_command::collections::read;
use dovetail_command::options::{choice, is, parse_as};
use dovetail_command::rows::{CHANGE, FAST_READ, GROW, READ};
use dovetail_command::spec::Traits;
use dovetail_command::string_edits::{
    LengthLimit, create_padded, note_partial_access, prepare_padding, text_len, text_of,
};
use dovetail_command::{CmdError, Ctx, KeyFlags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::EventClasses;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::string::{PagedString, as_paged, as_paged_mut, edit};
use dovetail_memory::EntryMut;
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;

const COST: &str = "O(1) for each operation";

pub(crate) const SPECS: &[Spec] = &[
    row("bitfield", -2, "3.2.0", GROW, bitfield)
        .pages(pages_of_fields)
        .traits(Traits::MAY_ONLY_READ)
        .cost(COST)
        .keys(&[Keys::first(CHANGE.union(KeyFlags::VARIABLE_FLAGS))
            .note("RO and ACCESS if all operations are GET")])
        .doc(
            "key [<GET encoding offset | [OVERFLOW <WRAP | SAT | FAIL>] \
             <SET encoding offset value | INCRBY encoding offset increment>> \
             [<GET encoding offset | [OVERFLOW <WRAP | SAT | FAIL>] \
             <SET encoding offset value | INCRBY encoding offset increment>> ...]]",
            "Reads and changes integers of any width inside the string at a key.",
        ),
    row("bitfield_ro", -2, "6.0.0", FAST_READ, bitfield_ro)
        .pages(pages_of_fields)
        .cost(COST)
        .keys(&[Keys::first(READ)])
        .doc(
            "key [GET encoding offset [GET encoding offset ...]]",
            "Reads integers of any width inside the string at a key.",
        ),
];

/// Replies: for each operation the value, for SET the old one; null if the new value does not fit and OVERFLOW is
/// FAIL. Effects: the string first grows up to the last field that is written, even if a value then does not fit.
/// Notifies `setbit` if a field was changed.
fn bitfield(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let operations = Operations::of(ctx, args);
    let extent = operations.extent()?;
    note_partial_access(ctx, args);
    match extent.written_bytes {
        0 => read_fields(ctx, args, operations, extent.count),
        _ => write_fields(ctx, args, operations, extent),
    }
}

fn bitfield_ro(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let operations = Operations::of(ctx, args);
    let extent = operations.extent()?;
    if extent.written_bytes > 0 {
        return refuse("ERR BITFIELD_RO only supports the GET subcommand");
    }
    note_partial_access(ctx, args);
    read_fields(ctx, args, operations, extent.count)
}

/// Runs `count` operations that only read.
fn read_fields(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    operations: Operations<'_>,
    count: usize,
) -> Outcome {
    let show = |reply: &mut Reply<'_>, bytes: &[u8]| {
        reply.array(count);
        operations.visit(|operation| reply.integer(operation.field.load(bytes)))
    };
    // Ignoring the result is safe: `extent` has already parsed the same operations without an error.
    let missing = |reply: &mut Reply<'_>| drop(show(reply, b""));
    read(ctx, args, missing, |entry, reply| {
        let Some(text) = as_paged(entry) else {
            return show(reply, text_of(entry)?.as_bytes());
        };
        reply.array(count);
        operations.visit(|operation| reply.integer(text.load(operation.field)))
    })
}

/// Runs the operations of a BITFIELD of which at least one writes. A missing key is created.
fn write_fields(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    operations: Operations<'_>,
    extent: Extent,
) -> Outcome {
    let key = ctx.key(args.get(1));
    // Refuse before any change if padding the string would take too much memory.
    prepare_padding(ctx, &key, extent.written_bytes)?;

    let db = ctx.keyspace.db(ctx.db);
    let is_written = if let Some(mut entry) = db.edit(&key) {
        let grows = extent.written_bytes > text_len(entry.as_ref())?;
        if grows {
            check_growth(operations.limit, extent.written_bytes)?;
        }
        let writes = run(&mut entry, operations, extent, &mut ctx.reply)?;
        // If the string has grown, a field is new, even if it was set to 0.
        let is_written = writes.has_changed || (grows && writes.has_stored);
        if is_written || grows {
            db.changed(key.bytes);
        }
        is_written
    } else {
        check_growth(operations.limit, extent.written_bytes)?;
        // Create a string of `written_bytes` zeros.
        create_padded(ctx, &key, extent.written_bytes - 1, &[0]);
        ctx.notify(EventClasses::NEW, "new", key.bytes);
        let mut entry = ctx.keyspace.db(ctx.db).edit(&key);
        let entry = entry.as_mut().expect("the key was just created");
        run(entry, operations, extent, &mut ctx.reply)?.has_stored
    };

    if is_written {
        ctx.notify(EventClasses::STRING, "setbit", key.bytes);
    }
    Ok(())
}

/// The effect of the operations of one BITFIELD.
#[derive(Clone, Copy, Debug, Default)]
struct Writes {
    /// A SET or INCRBY has stored a value. With OVERFLOW FAIL, all of them may have failed.
    has_stored: bool,
    /// A stored value differs from the old one.
    has_changed: bool,
}

/// Grows the string in `entry`, runs the operations on it, and writes their results to the reply.
fn run(
    entry: &mut EntryMut<'_, Value>,
    operations: Operations<'_>,
    extent: Extent,
    reply: &mut Reply<'_>,
) -> Result<Writes, CmdError> {
    reply.array(extent.count);
    if let Some(text) = as_paged_mut(entry) {
        text.grow(extent.written_bytes);
        return run_on(text, operations, reply);
    }
    edit(entry, extent.written_bytes, |bytes| {
        run_on(bytes, operations, reply)
    })
}

/// Runs the operations on a string that is long enough for them.
fn run_on(
    text: &mut (impl Fields + ?Sized),
    operations: Operations<'_>,
    reply: &mut Reply<'_>,
) -> Result<Writes, CmdError> {
    let mut writes = Writes::default();
    operations.visit(|operation| {
        let old = text.load(operation.field);
        let Some(new) = operation.result(old) else {
            reply.null();
            return;
        };

        if operation.action != Action::Get {
            text.store(operation.field, new);
            writes.has_stored = true;
            writes.has_changed |= new != old;
        }
        // SET replies with the old value, and INCRBY with the new one.
        let is_set = matches!(operation.action, Action::Set(_));
        reply.integer(if is_set { old } else { new });
    })?;
    Ok(writes)
}

/// A string in which fields are read and written.
trait Fields {
    fn load(&self, field: Field) -> i64;
    fn store(&mut self, field: Field, value: i64);
}

impl Fields for [u8] {
    fn load(&self, field: Field) -> i64 {
        field.load(self)
    }

    fn store(&mut self, field: Field, value: i64) {
        field.store(self, value);
    }
}

/// A field can span two pages, so these functions work on a copy of its bytes.
impl Fields for PagedString {
    fn load(&self, field: Field) -> i64 {
        let (start, inner) = field.split_offset();
        let bytes = &mut [0; FIELD_BYTES_MAX][..inner.end()];
        self.read_into(start, bytes);
        inner.load(bytes)
    }

    fn store(&mut self, field: Field, value: i64) {
        let (start, inner) = field.split_offset();
        let bytes = &mut [0; FIELD_BYTES_MAX][..inner.end()];
        self.read_into(start, bytes);
        inner.store(bytes, value);
        self.write(start, bytes);
    }
}

/// The plan of BITFIELD and BITFIELD_RO.
fn pages_of_fields(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    let Value::PagedString(text) = value else {
        return;
    };
    let operations = Operations {
        options: Options::from(args, 2),
        limit: LengthLimit::Memory,
    };
    // The handler reports an invalid operation before it reads any field.
    let _invalid = operations.visit(|Operation { field, .. }| {
        text.page_in_range(field.offset / 8..field.end(), from);
    });
}

/// The GET, SET and INCRBY operations of a BITFIELD request. They are parsed twice: to validate them, then to run
/// them.
#[derive(Clone, Copy, Debug)]
struct Operations<'a> {
    options: Options<'a>,
    limit: LengthLimit,
}

/// The sizes that the [`Operations`] of a BITFIELD need: of the reply, and of the string.
#[derive(Clone, Copy, Debug, Default)]
struct Extent {
    /// The number of operations, and of elements in the reply.
    count: usize,
    /// How long the string must be for all fields that are written; 0 if there are none.
    written_bytes: usize,
}

impl<'a> Operations<'a> {
    fn of(ctx: &Ctx<'_>, args: &Args<'a>) -> Self {
        Self {
            options: Options::from(args, 2),
            limit: LengthLimit::of(ctx),
        }
    }

    /// Validates all operations, and returns their number and the string length that they need.
    fn extent(self) -> Result<Extent, CmdError> {
        let mut extent = Extent::default();
        self.visit(|operation| {
            extent.count += 1;
            if operation.action != Action::Get {
                extent.written_bytes = extent.written_bytes.max(operation.field.end());
            }
        })?;
        Ok(extent)
    }

    /// Calls `visit` with each operation, up to the first that is not valid.
    fn visit(mut self, mut visit: impl FnMut(Operation)) -> Result<(), CmdError> {
        let options = &mut self.options;
        let mut overflow = Overflow::Wrap;
        while let Some(arg) = options.next() {
            if is(arg, "overflow") {
                let mode = choice(options.value()?, OVERFLOWS);
                overflow = mode.ok_or("ERR Invalid OVERFLOW type specified")?;
                continue;
            }

            let arg_count = choice(arg, &[("get", 2), ("set", 3), ("incrby", 3)]);
            if arg_count.is_none_or(|arg_count| options.left() < arg_count) {
                return Err(CmdError::Syntax);
            }
            let field = Field::read(options, self.limit)?;
            let action = match arg {
                _ if is(arg, "get") => Action::Get,
                _ if is(arg, "set") => Action::Set(options.integer()?),
                _ => Action::Increase(options.integer()?),
            };

            visit(Operation {
                field,
                action,
                overflow,
            });
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Get,
    Set(i64),
    Increase(i64),
}

/// The OVERFLOW mode of BITFIELD: what happens to a value that does not fit into its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overflow {
    /// The lowest bits of the value are stored.
    Wrap,
    /// The nearest value that fits is stored.
    Saturate,
    /// The field stays as it is.
    Fail,
}

const OVERFLOWS: &[(&str, Overflow)] = &[
    ("wrap", Overflow::Wrap),
    ("sat", Overflow::Saturate),
    ("fail", Overflow::Fail),
];

#[derive(Clone, Copy, Debug)]
struct Operation {
    field: Field,
    action: Action,
    overflow: Overflow,
}

impl Operation {
    /// Whether this is a SET of a signed field with a value so negative that `greatest - value` overflows an `i64`.
    const fn is_beyond(&self, greatest: i64) -> bool {
        match self.action {
            Action::Set(value) => self.field.is_signed && greatest.checked_sub(value).is_none(),
            Action::Get | Action::Increase(_) => false,
        }
    }

    /// The value of the field after the operation; `None` if it would not fit and must not be changed.
    fn result(&self, old: i64) -> Option<i64> {
        let wanted = match self.action {
            Action::Get => return Some(old),
            // SET on an unsigned field reads its value as a `u64`, so -1 is the largest number.
            Action::Set(value) if !self.field.is_signed => i128::from(value.cast_unsigned()),
            Action::Set(value) => i128::from(value),
            Action::Increase(by) => i128::from(old) + i128::from(by),
        };

        let (least, greatest) = self.field.bounds();
        let nearest = wanted.clamp(least.into(), greatest.into());
        match self.overflow {
            _ if nearest == wanted => i64::try_from(wanted).ok(),
            Overflow::Wrap => Some(self.field.wrapped(wanted)),
            // Redis saturates to the maximum, not the minimum, if `greatest - value` overflows. A replica of Redis
            // must do the same.
            Overflow::Saturate if self.is_beyond(greatest) => Some(greatest),
            Overflow::Saturate => i64::try_from(nearest).ok(),
            Overflow::Fail => None,
        }
    }
}

/// A field of BITFIELD: an integer inside a string, with its most significant bit first.
#[derive(Clone, Copy, Debug)]
struct Field {
    /// The position of the first bit of the field.
    offset: usize,
    /// The width of the field: 1 to 64 bits, and at most 63 if it is unsigned.
    bits: u32,
    is_signed: bool,
}

/// Enough bytes for a field of 64 bits that begins inside a byte.
const FIELD_BYTES_MAX: usize = 9;

impl Field {
    /// Parses an encoding such as `u8`, and an offset. An offset such as `#3` is multiplied by the field's width.
    fn read(options: &mut Options<'_>, limit: LengthLimit) -> Result<Self, CmdError> {
        let (is_signed, bits) = match options.value()? {
            [b'i', width @ ..] => (true, parse_as::<u32>(width)),
            [b'u', width @ ..] => (false, parse_as(width)),
            _ => (false, None),
        };
        let widest = if is_signed { 64 } else { 63 };
        let bits = bits.filter(|bits| (1..=widest).contains(bits));
        let bits = bits.ok_or(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        )?;

        let offset = match options.value()? {
            [b'#', index @ ..] => scaled_bit_offset(limit, index, bits)?,
            arg => bit_offset(limit, arg)?,
        };

        Ok(Self {
            offset,
            bits,
            is_signed,
        })
    }

    /// How long a string must be to contain the field.
    fn end(&self) -> usize {
        (self.offset + self.bits as usize).div_ceil(8)
    }

    /// The index of the first byte of the field, and the same field in a string that begins at that byte.
    const fn split_offset(self) -> (usize, Self) {
        let offset = self.offset % 8;
        (self.offset / 8, Self { offset, ..self })
    }

    const fn bounds(&self) -> (i64, i64) {
        if self.is_signed {
            (i64::MIN >> (64 - self.bits), i64::MAX >> (64 - self.bits))
        } else {
            (0, i64::MAX >> (63 - self.bits))
        }
    }

    /// Wraps `wanted` around to the range of this field, by keeping only its lowest bits.
    fn wrapped(&self, wanted: i128) -> i64 {
        // Shift left and back right to drop the bits above the field; for a signed field this extends the sign.
        let above = 128 - self.bits;
        let value = if self.is_signed {
            wanted << above >> above
        } else {
            (wanted.cast_unsigned() << above >> above).cast_signed()
        };
        i64::try_from(value).expect("the field has at most 64 bits")
    }

    /// Reads the value of the field from `bytes`. Bits beyond their end count as zeros.
    fn load(&self, bytes: &[u8]) -> i64 {
        let part = bytes.get(self.offset / 8..).unwrap_or_default();
        let part = &part[..part.len().min(FIELD_BYTES_MAX)];
        let mut window = [0; 16];
        window[..part.len()].copy_from_slice(part);
        let window = i128::from_be_bytes(window) << (self.offset % 8);
        self.wrapped(window >> (128 - self.bits))
    }

    /// Writes `value` into the field in `bytes`. The value must fit the field.
    ///
    /// # Panics
    /// When `bytes` ends inside the field.
    fn store(&self, bytes: &mut [u8], value: i64) {
        let part = &mut bytes[self.offset / 8..self.end()];
        let mut window = [0; 16];
        window[..part.len()].copy_from_slice(part);
        let shift = self.offset % 8;
        let below = 128 - self.bits;
        let mask = u128::MAX << below >> shift;
        let moved = i128::from(value).cast_unsigned() << below >> shift;
        let window = (u128::from_be_bytes(window) & !mask) | moved;
        part.copy_from_slice(&window.to_be_bytes()[..part.len()]);
        debug_assert_eq!(self.load(bytes), value, "the value that is stored");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    fn field(offset: usize, bits: u32, is_signed: bool) -> Field {
        Field {
            offset,
            bits,
            is_signed,
        }
    }

    #[test]
    fn a_field_of_any_width_is_stored_without_a_change_of_its_neighbours() {
        let mut rng = Rng::new(7);
        for bits in 1..=64 {
            for offset in 0..=16 {
                let mut bytes = [0; 10];
                rng.fill(&mut bytes);
                let field = field(offset, bits, bits == 64 || rng.below(2) == 0);
                let value = field.wrapped(rng.bits().into());
                let mut expected = bytes;
                for bit in 0..bits as usize {
                    let at = (offset + bit) / 8;
                    let mask = 0x80 >> ((offset + bit) % 8);
                    let is_set = value >> (bits as usize - 1 - bit) & 1 == 1;
                    expected[at] = (expected[at] & !mask) | if is_set { mask } else { 0 };
                }
                field.store(&mut bytes, value);
                assert_eq!(bytes, expected, "{field:?} {value}");
                assert_eq!(field.load(&bytes), value, "{field:?}");
            }
        }
    }

    #[test]
    fn behind_the_end_of_the_string_there_are_zeros() {
        assert_eq!(field(4, 8, false).load(b"\xff"), 0xf0);
        assert_eq!(field(4, 8, true).load(b"\xff"), -16);
        assert_eq!(field(8, 8, false).load(b"\xff"), 0);
        assert_eq!(field(usize::MAX / 8, 8, false).load(b""), 0);
    }

    #[test]
    fn values_that_do_not_fit_wrap_saturate_or_fail() {
        use Action::{Increase, Set};
        let byte = field(0, 8, false);
        let signed = field(0, 8, true);
        let wide = field(0, 63, false);
        let widest = field(0, 64, true);
        for (field, old, action, wrapped, nearest) in [
            (byte, 0, Set(300), 44, 255),
            (byte, 0, Set(-1), 255, 255),
            (byte, 10, Increase(-11), 255, 0),
            (byte, 10, Increase(i64::MAX), 9, 255),
            (signed, 0, Set(200), -56, 127),
            (signed, 0, Set(-129), 127, -128),
            (signed, 0, Set(i64::MIN + 128), -128, -128),
            (signed, 0, Set(i64::MIN + 127), 127, 127),
            (signed, -10, Increase(i64::MIN), -10, -128),
            (wide, i64::MAX, Increase(1), 0, i64::MAX),
            (wide, 0, Set(-1), i64::MAX, i64::MAX),
            (widest, i64::MAX, Increase(1), i64::MIN, i64::MAX),
            (widest, i64::MIN, Increase(-1), i64::MAX, i64::MIN),
        ] {
            let result = |overflow| {
                let operation = Operation {
                    field,
                    action,
                    overflow,
                };
                operation.result(old)
            };
            assert_eq!(
                result(Overflow::Wrap),
                Some(wrapped),
                "{field:?} {action:?}"
            );
            assert_eq!(
                result(Overflow::Saturate),
                Some(nearest),
                "{field:?} {action:?}"
            );
            assert_eq!(result(Overflow::Fail), None, "{field:?} {action:?}");
        }
    }
}
