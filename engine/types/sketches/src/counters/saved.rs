//! For tests: saves a value in the smallest parts that it allows, and collects its items.

use dovetail_seam::value_type::{ItemWriter, ModuleItem, ModuleValue, Position};

struct Collected(Vec<ModuleItem>);

impl ItemWriter for Collected {
    fn key(&self) -> &[u8] {
        b"key"
    }

    fn item(&mut self, item: &ModuleItem) {
        self.0.push(item.clone());
    }

    fn text(&mut self, text: &[u8]) {
        self.0.push(ModuleItem::Text(text.to_vec()));
    }

    fn begin_text(&mut self, _len: usize) {
        self.text(b"");
    }

    fn text_part(&mut self, part: &[u8]) {
        let Some(ModuleItem::Text(text)) = self.0.last_mut() else {
            panic!("no string has been begun");
        };
        text.extend_from_slice(part);
    }

    fn is_sliced(&self) -> bool {
        true
    }

    fn is_full(&self) -> bool {
        true
    }
}

/// Returns the items of `value`, and the number of parts in which they were written.
pub(crate) fn items_of(value: &dyn ModuleValue) -> (Vec<ModuleItem>, usize) {
    let mut out = Collected(Vec::new());
    let (mut from, mut parts) = (Position::START, 1);
    while let Some(next) = value.save(from, &mut out) {
        (from, parts) = (next, parts + 1);
    }
    (out.0, parts)
}
