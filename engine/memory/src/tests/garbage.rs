//! A store that is turned into garbage, and freed by another thread.

use std::rc::Rc;
use std::sync::Arc;

use super::{CountedPages, hash, key};
use crate::{NewBody, NewKeys, Store};

#[test]
fn garbage_drops_each_remaining_object_once_on_any_thread() {
    let pages = Rc::new(CountedPages::default());
    let mut store = Store::<Arc<()>>::new(pages.clone());
    store.set_marks(true, NewKeys::Inserted);

    // Some records are too large for a page, because of their keys.
    let witness = Arc::new(());
    for number in 0..3000 {
        let mut key = key(number);
        if number % 500 < 2 {
            key.resize(20_000, b'x');
        }
        let body = match number % 2 {
            0 => NewBody::Object(Box::new(Arc::clone(&witness))),
            _ => NewBody::Bytes(b"value"),
        };
        store.insert_new(hash(&key), &key, 0, body, None);
    }

    // Leave free cells in the pages.
    store.drain(&mut 700, &mut drop);
    let objects = store.objects();

    let garbage = store.into_garbage();
    assert_eq!(
        pages.out(),
        0,
        "the source does not count the chunks any more"
    );
    assert_eq!(Arc::strong_count(&witness), 1 + objects);

    #[expect(
        clippy::allow_attributes,
        reason = "`tests/optimized` also compiles this file, without the engine's list of disallowed methods"
    )]
    #[allow(
        clippy::disallowed_methods,
        reason = "the test is about another thread"
    )]
    std::thread::spawn(move || drop(garbage)).join().unwrap();
    assert_eq!(Arc::strong_count(&witness), 1);
}
