//! The serializer of JSON text: compact, or with the white space that `JSON.GET` asks for.

use crate::document::packed::{self, Run, Shape};
use crate::document::tree::{Body, Content, Large};
use crate::document::{Storage, ValueRef};
use crate::path::{Node, Number, View};
use dovetail_base::number::{Digits, write_i64};

/// Appends the text of `value`, without white space.
pub fn print(value: ValueRef<'_>, out: &mut Vec<u8>) {
    match value.0 {
        Storage::Packed(bytes) => print_packed(bytes, out),
        Storage::Large(large) => print_large(large, out),
    }
}

pub(crate) fn text_of(value: ValueRef<'_>) -> Vec<u8> {
    let mut text = Vec::new();
    print(value, &mut text);
    text
}

/// Appends the compact text of the packed `value`.
#[inline]
fn print_packed(value: &[u8], out: &mut Vec<u8>) {
    match packed::shape(value) {
        Some(Shape::Plain) => {
            out.push(b'"');
            out.extend_from_slice(packed::body(value));
            out.push(b'"');
        }
        Some(Shape::Special) => print_string(packed::body(value), out),
        Some(shape) => {
            let [opening, closing] = brackets(shape == Shape::Object);
            out.push(opening);
            print_run(Run::of(value), out);
            out.push(closing);
        }
        None => match packed::view(value) {
            View::Number(number) => print_number(number, out),
            View::Bool(true) => out.extend_from_slice(b"true"),
            View::Bool(false) => out.extend_from_slice(b"false"),
            _ => out.extend_from_slice(b"null"),
        },
    }
}

/// Appends the entries of `run`, with commas between them.
#[inline(never)]
pub(crate) fn print_run(mut run: Run<'_>, out: &mut Vec<u8>) {
    while let Some(entry) = run.next() {
        print_name(entry.name, out);
        print_packed(entry.value, out);
        if !run.bytes.is_empty() {
            out.push(b',');
        }
    }
}

/// Appends the packed name of a member and a colon. Appends nothing for an element, whose `name` has no bytes.
#[inline]
pub(crate) fn print_name(name: &[u8], out: &mut Vec<u8>) {
    if !name.is_empty() {
        print_packed(name, out);
        out.push(b':');
    }
}

fn print_large(large: &Large, out: &mut Vec<u8>) {
    let container = match &large.content {
        Content::String(text) => return print_string(text, out),
        Content::Container(container) => container,
    };
    let has_names = container.has_names;
    let [opening, closing] = brackets(has_names);
    for piece in &container.pieces {
        out.push(if piece.first == 0 { opening } else { b',' });
        match &piece.body {
            Body::Packed(bytes) => print_run(Run { bytes, has_names }, out),
            Body::Large(child) => {
                print_name(&child.name, out);
                print_large(child, out);
            }
        }
    }
    out.push(closing);
}

/// Returns the first and the last byte of the text of an object or an array.
pub(crate) fn brackets(is_object: bool) -> [u8; 2] {
    if is_object { *b"{}" } else { *b"[]" }
}

pub(crate) fn print_string(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    print_string_part(text, out);
    out.push(b'"');
}

/// Appends some bytes of a string with their escapes, without quotes around them.
pub(crate) fn print_string_part(mut text: &[u8], out: &mut Vec<u8>) {
    while let Some(index) = packed::find_special(text) {
        out.extend_from_slice(&text[..index]);
        out.push(b'\\');
        match text[index] {
            0x08 => out.push(b'b'),
            0x0c => out.push(b'f'),
            b'\n' => out.push(b'n'),
            b'\r' => out.push(b'r'),
            b'\t' => out.push(b't'),
            byte @ ..b' ' => {
                let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
                out.extend_from_slice(&[b'u', b'0', b'0', digit(byte >> 4), digit(byte & 15)]);
            }
            byte => out.push(byte),
        }
        text = &text[index + 1..];
    }
    out.extend_from_slice(text);
}

/// Appends a number. A float gets the fewest digits that read back as the same float, and a point or an exponent.
pub(crate) fn print_number(number: Number, out: &mut Vec<u8>) {
    match number {
        Number::Signed(value @ 0..100_000_000) => print_short_integer(value.cast_unsigned(), out),
        Number::Signed(value) => write_i64(out, value),
        Number::Unsigned(value) => out.extend_from_slice(Digits::of_u64(value).as_bytes()),
        Number::Float(value) => {
            let mut buffer = zmij::Buffer::new();
            let text = buffer.format_finite(value).as_bytes();
            if value.abs() < 1e16 {
                out.extend_from_slice(text)
            } else {
                // Redis writes `1e16`, not `1e+16`.
                out.extend(text.iter().filter(|byte| **byte != b'+'))
            }
        }
    }
}

/// Appends an integer of at most eight digits. It computes all digits in one word, and copies a fixed size.
fn print_short_integer(value: u64, out: &mut Vec<u8>) {
    // Each step splits every group of digits in two. A multiplication and a shift divide all groups at once.
    let fours = (value / 10_000) | ((value % 10_000) << 32);
    let hundreds = ((fours * 10_486) >> 20) & 0x7f_0000_007f;
    let twos = hundreds | ((fours - hundreds * 100) << 16);
    let tens = ((twos * 103) >> 10) & 0x000f_000f_000f_000f;
    let digits = tens | ((twos - tens * 10) << 8);
    let leading_zeros = (digits.trailing_zeros() as usize / 8).min(7);
    let text = (digits | u64::from_le_bytes([b'0'; 8])) >> (8 * leading_zeros);
    out.extend_from_slice(&text.to_le_bytes());
    out.truncate(out.len() - leading_zeros);
}

/// The white space that the options of `JSON.GET` ask for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Style<'s> {
    /// Printed before each entry, once for each level.
    pub(crate) indent: &'s [u8],
    /// Printed at the end of each line.
    pub(crate) newline: &'s [u8],
    /// Printed after each colon.
    pub(crate) space: &'s [u8],
}

impl Style<'_> {
    /// Whether there is no white space.
    pub(crate) fn is_compact(&self) -> bool {
        self.indent.is_empty() && self.newline.is_empty() && self.space.is_empty()
    }
}

/// Prints a reply that is put together from values, in a [`Style`].
///
/// White space and repeated matches can make such a text far larger than the document, so it has a limit.
#[derive(Debug)]
pub(crate) struct Printer<'s> {
    out: Vec<u8>,
    /// `None` for compact text.
    style: Option<Style<'s>>,
    /// The number of containers that are open.
    level: usize,
    /// True if the innermost open container has no entry yet.
    is_empty: bool,
    limit: usize,
    /// True if something was left out because the text was longer than `limit`.
    is_cut: bool,
}

impl<'s> Printer<'s> {
    /// Makes a printer that begins no further entry after `limit` bytes.
    pub(crate) fn new(style: Style<'s>, limit: usize) -> Self {
        Self {
            out: Vec::with_capacity(256),
            style: (!style.is_compact()).then_some(style),
            level: 0,
            is_empty: true,
            limit,
            is_cut: false,
        }
    }

    /// Returns the text, or `None` if it has exceeded the limit.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        (!self.is_cut).then_some(self.out)
    }

    /// Returns true if the text has exceeded the limit, so that printing more is of no use.
    pub(crate) fn is_cut(&mut self) -> bool {
        self.is_cut |= self.out.len() > self.limit;
        self.is_cut
    }

    pub(crate) fn open(&mut self, is_object: bool) {
        self.out.push(brackets(is_object)[0]);
        self.level += 1;
        self.is_empty = true;
    }

    /// Begins the next entry of the open container. An entry of an object has a `name`.
    pub(crate) fn entry(&mut self, name: Option<&[u8]>) {
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
        self.new_line();
        if let Some(name) = name {
            print_string(name, &mut self.out);
            self.out.push(b':');
            self.out
                .extend(self.style.map_or(&[][..], |style| style.space));
        }
    }

    pub(crate) fn close(&mut self, is_object: bool) {
        self.level -= 1;
        if !std::mem::take(&mut self.is_empty) {
            self.new_line();
        }
        self.out.push(brackets(is_object)[1]);
    }

    fn new_line(&mut self) {
        let Some(style) = self.style else { return };
        let indents = std::iter::repeat_n(style.indent, self.level);
        for part in [style.newline].into_iter().chain(indents) {
            if !self.is_cut() {
                self.out.extend_from_slice(part);
            }
        }
    }

    pub(crate) fn value(&mut self, value: ValueRef<'_>) {
        let is_object = match self.style.map(|_| value.view()) {
            Some(View::Object) => true,
            Some(View::Array) => false,
            _ => {
                self.out.reserve(value.memory() + value.memory() / 2);
                return print(value, &mut self.out);
            }
        };
        self.container(is_object, value.children());
    }

    pub(crate) fn array(&mut self, values: &[ValueRef<'_>]) {
        self.container(false, values.iter().map(|value| (&[][..], *value)));
    }

    /// Prints an object or an array. Each of the `entries` has a name, which an array ignores.
    fn container<'a>(
        &mut self,
        is_object: bool,
        entries: impl Iterator<Item = (&'a [u8], ValueRef<'a>)>,
    ) {
        self.open(is_object);
        for (name, child) in entries {
            if self.is_cut() {
                break;
            }
            self.entry(is_object.then_some(name));
            self.value(child);
        }
        self.close(is_object);
    }
}
