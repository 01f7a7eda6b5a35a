//! Documents in RDB files, in rewritten AOFs and in digests.
//!
//! | version | items | written by |
//! | --- | --- | --- |
//! | 0 | a tree of items | RedisJSON 1 |
//! | 2 | the text, then a number that says whether two more strings follow | early RedisJSON 2 |
//! | 3 | the text | Redis up to 8.6, Valkey, and Dovetail, because all of them read it |
//! | 4 | CBOR | Redis 8.8 and newer |

mod cbor;
mod item_tree;
mod long_text;
mod rebuild;
mod save;
mod walk;

#[cfg(test)]
mod tests;

pub(crate) use rebuild::fits_path;

use crate::document::{Document, LOADED_DEPTH_MAX, Storage, ValueRef, packed};
use crate::path::{Node, View};
use crate::text;
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, Rebuilt, TypeName,
};

const NAME: TypeName = TypeName::new("ReJSON-RL");
const INVALID_TEXT: Damaged = Damaged("the text of a JSON document is not valid");
const TOO_DEEP: Damaged = Damaged("a JSON document has too many levels");

pub(crate) static JSON: ModuleType =
    ModuleType::new(NAME, 0..=4, load).unpack(|bytes| Box::new(Document::new(bytes)));

fn load(version: u16, items: &mut ItemReader) -> Result<Box<dyn ModuleValue>, Damaged> {
    let document = match version {
        0 => Document::new(&item_tree::read(items)?),
        2 | 3 => {
            let document = long_text::load(items.text()?)?;
            if version == 2 && items.unsigned()? > 0 {
                items.text()?;
                items.text()?;
            }
            document
        }
        4 => {
            // The CBOR is freed before the tree is built.
            let packed = cbor::read(&items.text()?)?;
            Document::new(&packed)
        }
        _ => return Err(Damaged("no JSON module writes this version")),
    };
    Ok(Box::new(document))
}

/// Returns the packed value of a text that is inside `depth` containers.
fn parse(text: &[u8], depth: usize) -> Result<Vec<u8>, Damaged> {
    let parsed = text::parse(utf8(text)?, LOADED_DEPTH_MAX - depth);
    Ok(parsed.map_err(|_| INVALID_TEXT)?.bytes)
}

fn utf8(bytes: &[u8]) -> Result<&str, Damaged> {
    str::from_utf8(bytes).map_err(|_| Damaged("a JSON document is not UTF-8"))
}

/// Appends a string from a snapshot to the packed bytes `out`, if it is valid UTF-8.
fn push_checked_string(out: &mut Vec<u8>, text: &[u8]) -> Result<(), Damaged> {
    packed::push_string(out, utf8(text)?.as_bytes());
    Ok(())
}

impl ModuleValue for Document {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, 3) }
    }

    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        save::save(self, from, out)
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(Self::new(&self.root().to_packed()))
    }

    fn commands(&self, key: &[u8], from: Position, out: &mut dyn FnMut(&[&[u8]])) -> Rebuilt {
        rebuild::commands(self.root(), key, from, out)
    }

    fn digest(&self, feed: &mut dyn FnMut(&[u8])) {
        let mut text = Vec::new();
        print_sorted(self.root(), &mut text);
        feed(&text);
    }

    fn to_text(&self) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        text::print(self.root(), &mut text);
        Some(text)
    }

    fn packed(&self) -> Option<&[u8]> {
        match self.root().0 {
            Storage::Packed(bytes) => Some(bytes),
            Storage::Large(_) => None,
        }
    }
}

/// Appends a text of `value` that does not depend on the order of members, which differs between servers.
fn print_sorted(value: ValueRef<'_>, out: &mut Vec<u8>) {
    let is_object = match value.view() {
        View::Object => true,
        View::Array => false,
        _ => return text::print(value, out),
    };
    let mut children: Vec<_> = value.children().collect();
    if is_object {
        children.sort_by_key(|(name, _)| *name);
    }
    let [opening, closing] = text::brackets(is_object);
    out.push(opening);
    for (name, child) in children {
        packed::push_string(out, name);
        print_sorted(child, out);
        out.push(b',');
    }
    out.push(closing);
}
