//! The heap blocks of objects are moved in slices.

use std::rc::Rc;

use super::{hash, key};
use crate::{Body, EntryMut, Heap, HeapBlock, HeapPages, Mover, NewBody, ObjectWalk, Store};

/// A heap that wants every block to move.
#[derive(Debug)]
struct Sparse;

impl Heap for Sparse {
    fn idle_memory(&self) -> u64 {
        0
    }

    fn should_move(&self, _: HeapBlock<'_>) -> bool {
        true
    }
}

type Rows = Vec<Vec<usize>>;

fn show(rows: &mut Rows, mover: &mut Mover) {
    mover.vec(rows);
    mover.items(rows, Mover::vec);
}

#[test]
fn nested_and_consecutive_loops_show_each_block_once_with_any_budget() {
    for budget in [1, 100, 1000] {
        let rows = vec![vec![7]; 10];
        let mut pairs = vec![(rows.clone(), rows); 10];
        let mut mover = Mover::new(&Sparse);

        let mut moved = 0;
        let mut is_finished = false;
        while !is_finished {
            is_finished = mover.run(&mut budget.clone(), |mover| {
                mover.items(&mut pairs, |mover, (left, right)| {
                    show(left, mover);
                    show(right, mover);
                });
            });
            let in_slice = mover.take_moved();
            assert!(in_slice <= 20, "{in_slice} blocks for {budget} steps");
            moved += in_slice;
        }

        assert_eq!(moved, 10 * 2 * 11);
    }
}

#[test]
fn moved_vector_keeps_its_items_and_its_capacity() {
    let mut items = Vec::with_capacity(100);
    items.push(7);
    let old = items.as_ptr();

    Mover::new(&Sparse).vec(&mut items);

    assert_ne!(items.as_ptr(), old);
    assert_eq!((items.capacity(), items), (100, vec![7]));
}

#[test]
fn walk_reaches_all_objects_that_stay_while_others_are_removed() {
    const KEYS: usize = 2000;
    let mut store = Store::new(Rc::new(HeapPages));
    for number in 0..KEYS {
        let key = key(number);
        let body = NewBody::Object(Box::new(vec![vec![number]; 20]));
        store.insert_new(hash(&key), &key, 0, body, Some(1000 * number as u64 + 1));
    }

    let mut walk = ObjectWalk::new(&Sparse);
    let mut removed = (0..KEYS).filter(|number| number % 5 != 0).map(key);
    while !walk.is_finished() {
        store.move_objects(&mut walk, &mut 1000, |rows, mover| {
            rows[0].clear();
            show(rows, mover);
        });
        if let Some(key) = removed.next() {
            store.find_mut(hash(&key), &key).map(EntryMut::remove);
        }
    }

    store.check();
    for number in (0..KEYS).step_by(5) {
        let key = key(number);
        let Body::Object(rows) = store.find(hash(&key), &key).unwrap().body() else {
            panic!("the key had an object");
        };
        assert!(rows[0].is_empty(), "the walk has missed key {number}");
        assert_eq!(rows[1..], vec![vec![number]; 19]);
    }
}
