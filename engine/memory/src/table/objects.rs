//! Active defrag of the boxed objects of a table: a walk that shows each of them to a [`Mover`].

use std::mem::ManuallyDrop;

use super::Table;
use crate::hash::PREFIX_END;
use crate::mover::{Heap, Mover};
use crate::radix_queue::Locator;
use crate::record::{Kind, NewBody};
use crate::slab::EntryId;

/// The cost of looking at a record, in steps of the work budget.
const RECORD_STEPS: u32 = 8;

/// The position of a walk over the indexes and the objects of a store. The store may change in any way between two slices.
#[derive(Debug)]
pub struct ObjectWalk {
    pub(crate) mover: Mover,
    /// Set once the indexes of the store are finished, which come first.
    pub(crate) has_passed_indexes: bool,
    /// The objects of the last segment that are not finished. The mover is in the last of them.
    waiting: Vec<Locator>,
    /// The hash prefix of the next segment.
    next: u32,
}

impl ObjectWalk {
    /// The beginning of a walk that follows the advice of `heap`.
    #[must_use]
    pub const fn new(heap: &'static dyn Heap) -> Self {
        Self {
            mover: Mover::new(heap),
            has_passed_indexes: false,
            waiting: Vec::new(),
            next: 0,
        }
    }

    /// Whether the walk has passed all objects.
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        self.waiting.is_empty() && self.next == PREFIX_END
    }
}

impl<T> Table<T> {
    /// See [`Store::move_objects`](crate::Store::move_objects).
    pub(crate) fn move_objects(
        &mut self,
        walk: &mut ObjectWalk,
        steps: &mut u32,
        show: fn(&mut T, &mut Mover),
    ) -> usize {
        while *steps > 0 && !walk.is_finished() {
            let Some(&locator) = walk.waiting.last() else {
                self.list_objects(walk, steps);
                continue;
            };

            let is_finished = walk.mover.run(steps, |mover| {
                self.each_located_mut(locator, |table, segment, pos| {
                    if let Some(object) = table.move_box(segment.slot(pos).id(), mover) {
                        show(object, mover);
                    }
                });
            });
            if is_finished {
                walk.waiting.pop();
            }
        }
        walk.mover.take_moved()
    }

    /// Adds the objects of the next segment to those that wait.
    fn list_objects(&self, walk: &mut ObjectWalk, steps: &mut u32) {
        let Some((segment, end)) = self.directory.at(walk.next).filter(|_| self.objects > 0) else {
            walk.next = PREFIX_END;
            return;
        };

        segment.each(|pos| self.prefetch_at(segment, pos));
        segment.each(|pos| {
            *steps = steps.saturating_sub(RECORD_STEPS);
            if self.record(segment.slot(pos).id()).plan().kind() == Kind::Object {
                walk.waiting.push(segment.locator(pos));
            }
        });
        *steps = steps.saturating_sub(RECORD_STEPS);
        walk.next = end;
    }

    /// Shows the box of the record `id` to `mover`, and returns its object; `None` if the record has none.
    fn move_box(&mut self, id: EntryId, mover: &mut Mover) -> Option<&mut T> {
        let plan = self.record(id).plan();
        if plan.kind() != Kind::Object {
            return None;
        }

        // SAFETY: the kind says that there is an object, and all objects are `T`s.
        let old = unsafe { self.record(id).object::<T>(&plan) };
        // SAFETY: the record owns this box and gets it back below. If the heap panics, the box is not dropped here.
        let mut object = ManuallyDrop::new(unsafe { Box::from_raw(old.as_ptr()) });
        mover.boxed(&mut object);
        let body = NewBody::Object(ManuallyDrop::into_inner(object));
        self.record_mut(id).write_body(&plan, body);

        // SAFETY: the record has an object again.
        let mut new = unsafe { self.record(id).object::<T>(&plan) };
        // SAFETY: the record owns the box, and the table is borrowed exclusively.
        Some(unsafe { new.as_mut() })
    }
}
