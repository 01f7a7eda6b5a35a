//! Tests of the heap, and of the checks that keep the interface safe.

use super::heap::Heap;
use super::{Context, Failed, HookEvent, Lua, Refusal, Value, dovetail_lua_string_hash, run};
use dovetail_base::rng::Rng;
use std::ops::ControlFlow;
use std::ptr;

struct NoContext;

impl Context for NoContext {
    type Error = Refusal;

    fn push_error(lua: &Lua<Self>, _: Refusal) {
        lua.push(Value::Nil);
    }

    fn on_hook(_: &Lua<Self>, _: HookEvent) -> Result<(), Refusal> {
        Ok(())
    }

    fn on_collection(_: &Lua<Self>) -> Result<(), Refusal> {
        Ok(())
    }

    fn on_source_piece(&self) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }
}

fn with_lua(test: impl FnOnce(&Lua<NoContext>)) {
    run(&NoContext, test);
}

#[test]
fn blocks_keep_their_bytes_while_others_are_recycled() {
    let heap = Heap::new(4096);
    let mut rng = Rng::new(1);
    let mut below = |bound| usize::try_from(rng.below(bound)).unwrap();
    let mut blocks = [(ptr::null_mut::<u8>(), 0); 32];

    for round in 0..5000 {
        let index = below(32);
        let (block, old_len) = blocks[index];
        // The last rounds free every block.
        let lens = [0, below(100), below(3000)];
        let new_len = if round < 4000 { lens[below(3)] } else { 0 };
        // SAFETY: the block came from this heap with this length.
        let block = unsafe { heap.reallocate(block, old_len, new_len) };
        blocks[index] = (block, new_len);

        let mark = index.to_le_bytes()[0];
        for offset in 0..new_len {
            let byte = block.wrapping_add(offset);
            if offset < old_len {
                // SAFETY: the offset is inside the block, and an earlier round has written it.
                assert_eq!(unsafe { byte.read() }, mark);
            }
            // SAFETY: the offset is inside the block.
            unsafe { byte.write(mark) };
        }
        assert_eq!(heap.used(), blocks.iter().map(|(_, len)| len).sum());
        assert!(heap.reserved() <= heap.used() + 4096);
    }

    assert!(heap.used() == 0 && heap.reserved() > 0);
    heap.release_spare();
    assert_eq!(heap.reserved(), 0);
}

#[test]
fn the_limit_stops_lua_code_but_not_rust_code() {
    with_lua(|lua| {
        let code = b"local text = 'x' while true do text = text .. text end";
        lua.compile(code, c"=test").unwrap();
        lua.heap().set_limit(1 << 20);
        assert_eq!(lua.call(0, 1, None), Err(Failed));
        assert!(lua.pop_with(|error| matches!(error, Value::String(b"not enough memory"))));
        assert!(!lua.heap().is_over_limit());

        lua.push(Value::String(&vec![0; 2 << 20]));
        assert!(lua.heap().is_over_limit());
    });
}

#[test]
fn the_limit_applies_to_the_buffer_of_the_lexer() {
    // A number takes no memory once it has been read.
    let source = format!("return 0.{}", "0".repeat(100_000));
    with_lua(|lua| {
        lua.heap().set_limit(lua.heap().used() + 50_000);
        assert_eq!(lua.compile(source.as_bytes(), c"=test"), Err(Failed));
        assert!(lua.pop_with(|error| matches!(error, Value::String(b"not enough memory"))));

        lua.heap().set_limit(1 << 20);
        assert_eq!(lua.compile(source.as_bytes(), c"=test"), Ok(()));
    });
}

#[test]
fn the_mark_of_byte_code_goes_to_the_parser_for_text() {
    with_lua(|lua| {
        assert_eq!(lua.compile(b"\x1b", c"=test"), Err(Failed));
        let expected = b"test:1: unexpected symbol";
        assert!(
            lua.pop_with(
                |error| matches!(error, Value::String(text) if text.starts_with(expected))
            )
        );
    });
}

#[test]
fn operations_that_would_raise_an_error_are_refused() {
    with_lua(|lua| {
        assert_eq!(lua.reserve(8001), Err(Refusal::StackFull));
        for (key, refusal) in [
            (Value::Nil, Refusal::NilKey),
            (Value::Number(f64::NAN), Refusal::NanKey),
        ] {
            let filled = lua.push_table(0, 0, |table| {
                lua.push(key);
                lua.push(Value::Boolean(true));
                table.set()
            });
            assert_eq!(filled, Err(refusal));
        }
        assert_eq!(lua.compile(b"\x1bLua", c"=test"), Err(Failed));
    });
}

#[test]
fn a_pinned_string_survives_a_collection() {
    with_lua(|lua| {
        lua.push(Value::String(b"only the stack refers to this"));
        lua.pop_with(|value| {
            lua.collect_garbage();
            assert!(matches!(
                value,
                Value::String(b"only the stack refers to this")
            ));
        });
    });
}

#[test]
#[should_panic(expected = "a pinned value would be popped")]
fn a_borrowed_value_cannot_be_popped() {
    with_lua(|lua| {
        lua.push(Value::String(b"borrowed"));
        lua.pop_with(|_| lua.store(1));
    });
}

#[test]
#[should_panic(expected = "no slot was reserved")]
fn the_stack_cannot_overflow() {
    with_lua(|lua| (0..100).for_each(|_| lua.push(Value::Nil)));
}

#[test]
#[should_panic(expected = "a traversed table could change")]
fn a_table_cannot_change_during_a_traversal() {
    with_lua(|lua| {
        let filled = lua.push_table(0, 0, |table| {
            lua.push(Value::Null);
            table.set_index(1)?;
            table.try_for_each(|_, value| {
                lua.push(value);
                table.set_index(2)
            })
        });
        filled.unwrap();
    });
}

/// Adding a key makes Lua resize both parts of this table. The limit is raised until there is room for all of that.
#[test]
fn a_table_keeps_its_keys_wherever_the_memory_runs_out() {
    let source = b"local list = { a = 1, b = 1, c = 1, [1] = 1 } \
                   return function() return list[1] end, function() list.d = 1 end";
    let mut failures = 0;
    for room in (0..400).step_by(8) {
        with_lua(|lua| {
            lua.compile(source, c"=test").unwrap();
            lua.call(0, 2, None).unwrap();

            lua.heap().set_limit(lua.heap().used() + room);
            let added = lua.call(0, 1, None);
            lua.pop_with(|_result| ());
            failures += usize::from(added.is_err());

            lua.heap().set_limit(usize::MAX);
            lua.call(0, 1, None).unwrap();
            assert_eq!(lua.pop_number(), Some(1.0), "{room} bytes");
        });
    }
    assert!(failures > 0);
}

#[test]
fn every_byte_of_a_string_changes_its_place_in_the_string_table() {
    // SAFETY: the pointer and the length are those of a slice.
    let hash = |text: &[u8]| unsafe { dovetail_lua_string_hash(text.as_ptr(), text.len()) };
    for len in [1, 31, 32, 100, 1000] {
        let original = vec![b'a'; len];
        for index in 0..len {
            let mut changed = original.clone();
            changed[index] = b'b';
            assert_ne!(hash(&changed), hash(&original), "byte {index} of {len}");
        }
    }
}
