//! For the tests of all types: saves a value, and collects its items.

use dovetail_seam::value_type::{ItemWriter, ModuleItem, ModuleValue, Position};

/// Collects saved items. If it is sliced, it asks for parts that are as small as possible.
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
        let Some(ModuleItem::Text(text)) = self.items.last_mut() else {
            panic!("no string was begun");
        };
        text.extend_from_slice(part);
    }

    fn is_sliced(&self) -> bool {
        self.is_sliced
    }

    fn is_full(&self) -> bool {
        self.is_sliced
    }
}

/// Saves `value`. Returns its items and the number of parts.
pub(crate) fn save(value: &dyn ModuleValue, is_sliced: bool) -> (Vec<ModuleItem>, usize) {
    let items = Vec::new();
    let mut out = Collected { items, is_sliced };
    let mut from = Position::START;
    let mut parts = 1;
    while let Some(next) = value.save(from, &mut out) {
        from = next;
        parts = parts + 1;
    }
    (out.items, parts)
}
