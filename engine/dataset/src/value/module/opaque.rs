//! The value of a module that this server does not have. It is kept as its items, and saved as it was loaded.

use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{
    ItemWriter, ModuleId, ModuleItem, ModuleValue, Position, ValueType,
};

/// A value of an unknown module type, or of a version of a known type that this server cannot read.
#[derive(Clone, Debug)]
pub struct Opaque {
    id: ModuleId,
    items: Vec<ModuleItem>,
    /// Bytes of memory that the strings among the items have allocated.
    text_memory: usize,
}

impl Opaque {
    /// Keeps `items` as a value of the type `id`.
    #[must_use]
    pub fn new(id: ModuleId, mut items: Vec<ModuleItem>) -> Self {
        items.shrink_to_fit();
        let memory_of = |item: &ModuleItem| match item {
            ModuleItem::Text(text) => heap_bytes(text.capacity()),
            _ => 0,
        };
        let text_memory = items.iter().map(memory_of).sum();
        Self {
            id,
            items,
            text_memory,
        }
    }

    /// The items, in their order.
    #[must_use]
    pub fn items(&self) -> &[ModuleItem] {
        &self.items
    }
}

impl ValueType for Opaque {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + heap_bytes(size_of_val(&*self.items)) + self.text_memory
    }

    fn free_effort(&self) -> usize {
        self.items.len()
    }

    fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && self.items.pop().is_some() {
            *budget -= 1;
        }
    }

    fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.items);
        mover.items(&mut self.items, |mover, item| {
            if let ModuleItem::Text(text) = item {
                mover.vec(text);
            }
        });
    }
}

impl ModuleValue for Opaque {
    fn id(&self) -> ModuleId {
        self.id
    }

    /// A position is the index of an item, and a byte inside it if the item is a long string.
    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        let Position(first, mut byte) = from;
        for (index, item) in self.items.iter().enumerate().skip(first) {
            if index > first && out.is_full() {
                return Some(Position(index, 0));
            }
            match item {
                ModuleItem::Text(text) => {
                    if let Some(next) = out.text_from(text, std::mem::take(&mut byte)) {
                        return Some(Position(index, next));
                    }
                }
                number => out.any_item(number),
            }
        }
        None
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }
}
