//! Tests that all work of a script causes ticks, that a kill ends it, and that it cannot raise its memory limit.
//!
//! The scripts are small, and end by themselves in any Lua. The tests count ticks instead of waiting for a stall.

use super::hostile::with_small_budget;
use super::sharing::{run_callee, run_script};
use super::*;
use crate::{ApiSettings, Functions, Loader};

const KILLED: Yield = Yield::Finished(ScriptOutcome::Failed { counted: false });
const REPLIED: Yield = Yield::Finished(ScriptOutcome::Replied);

/// Runs `setup` and then `work` in one script. Returns the VM and its first message after `setup`.
fn begin_work(setup: &str, work: &str) -> (Box<LuaVm>, Yield) {
    // The empty loop brings the interval of the hook back to its maximum.
    let source = format!("{setup} for _ = 1, 30000 do end os.clock() {work}");
    let mut scripts = Scripts::new(1);
    let mut step = begin(&mut scripts, &source);
    let mut vm = scripts.vm.take().unwrap();
    while step == Yield::Tick {
        step = vm.resume(Resume::Continue).unwrap();
    }
    assert_eq!(step, Yield::Clock, "{setup}");
    let step = vm.resume(Resume::Clock(0)).unwrap();
    (vm, step)
}

/// Asserts that `work` yields several times, and that a kill ends it at once.
fn assert_interruptible(setup: &str, work: &str) {
    let (mut vm, mut step) = begin_work(setup, work);
    for _ in 0..2 {
        assert_eq!(step, Yield::Tick, "{work}");
        step = vm.resume(Resume::Continue).unwrap();
    }
    assert_eq!(step, Yield::Tick, "{work}");

    let end = vm.resume(Resume::Kill(KillReason::ByUser));
    assert_eq!(end, Some(KILLED), "{work}");
    let text = vm.buffers().text.take();
    assert_eq!(text, b"ERR Script killed by user with SCRIPT KILL...");
    assert!(vm.buffers().result.borrow().is_empty(), "{work}");
}

/// Lua code that creates `list` with `len` times the same `element`.
fn list_of(len: usize, element: &str) -> String {
    format!("local element, list = {element}, {{}} for i = 1, {len} do list[i] = element end")
}

#[test]
fn c_functions_are_counted_as_callbacks_and_as_metamethods() {
    let numbers = list_of(8000, "1");
    let objects = list_of(1000, "setmetatable({}, { __lt = rawget })");
    let text = "local text = ('a'):rep(8000)";
    for (setup, work) in [
        (&numbers[..], "table.foreach(list, math.randomseed)"),
        (&numbers, "table.foreachi(list, math.randomseed)"),
        (&objects, "table.sort(list, rawget)"),
        (&objects, "table.sort(list)"),
        (text, "text:gsub('.', string.upper)"),
        (text, "text:gsub('.', setmetatable({}, { __index = type }))"),
    ] {
        assert_interruptible(setup, work);
    }
}

#[test]
fn only_the_script_that_needs_it_has_its_calls_counted() {
    // Counting these calls would cause a tick, but their instructions are too few for one.
    let calls = "local type = type for _ = 1, 2200 do type(1) end";
    let mut scripts = Scripts::new(1);
    run_script(&mut scripts, "coroutine.create(function() end)");
    assert_eq!(begin(&mut scripts, calls), REPLIED);

    let with_lua_callback =
        format!("table.sort({{ 2, 1 }}, function(a, b) return a < b end) {calls}");
    assert_eq!(begin(&mut Scripts::new(1), &with_lua_callback), REPLIED);
}

#[test]
fn loops_inside_library_functions_can_be_killed() {
    let text = "local text = ('1'):rep(60000)";
    let long_strings = list_of(300, "('a'):rep(20000)");
    let digits = list_of(50, "('0'):rep(60000)");
    let numbers = list_of(10_000, "1");
    let strings = list_of(10_000, "''");
    for (setup, work) in [
        (text, "text:gmatch('abcd')()"),
        (text, "text:gsub('', ('%%'):rep(100), 1000)"),
        (text, "loadstring(('do end '):rep(400))"),
        (&long_strings, "table.sort(list)"),
        (&numbers, "for _ = 1, 20 do table.sort(list) end"),
        (&numbers, "for _ = 1, 400 do table.maxn(list) end"),
        (&strings, "for _ = 1, 400 do table.concat(list) end"),
        (&digits, "for _ = 1, 12 do math.max(unpack(list)) end"),
        (&digits, "for _ = 1, 12 do bit.bor(unpack(list)) end"),
        (
            &numbers,
            "for _ = 1, 40 do (''):format(unpack(list, 1, 1000)) end",
        ),
    ] {
        assert_interruptible(setup, work);
    }
}

/// Any table could have as many empty slots as the heap has room for, so these tables can be small.
#[test]
fn traversals_are_charged_for_empty_slots() {
    let ballast = "local ballast = ('x'):rep(2 ^ 23)";
    let setup = format!("{ballast} {}", list_of(250, "{ map = {} }"));
    for work in [
        "return list",
        "list[1].map, list[1].set = nil, {} return list",
        "cjson.encode(list)",
        "cmsgpack.pack(list)",
        "for _ = 1, 250 do table.maxn({}) end",
        "for _ = 1, 250 do table.foreach({}, function() end) end",
    ] {
        assert_interruptible(&setup, work);
    }
}

#[test]
fn guarded_functions_give_the_results_of_lua() {
    let sorted = "local list = {} for i = 1, 9000 do list[i] = i * 7 % 9001 end table.sort(list) \
                  for i = 1, 9000 do assert(list[i] == i) end return 'sorted'";
    for (source, result) in [
        (sorted, "sorted"),
        (
            "return select(2, pcall(table.sort, { {}, {} }))",
            "attempt to compare two table values",
        ),
        (
            "return table.maxn({ 1, [7.5] = 1, [-9] = 1, x = 1 }) .. ' ' .. table.maxn({})",
            "7.5 0",
        ),
        ("return table.concat({ 1, 2, 3 }, '-', 2)", "2-3"),
        (
            "return tostring(loadstring('return 0' .. (' + 1'):rep(1000))())",
            "1000",
        ),
        (
            "return select(2, loadstring('x ='))",
            "[string \"x =\"]:1: unexpected symbol near '<eof>'",
        ),
        (
            "return select(2, loadstring(('\\n'):rep(2000) .. '?', '=name'))",
            "name:2001: unexpected symbol near '?'",
        ),
        ("return type(loadstring(''))", "function"),
        (
            "return select(2, pcall(function() coroutine.wrap(function() error('e', 0) end)() end))",
            "user_script:1: e",
        ),
    ] {
        let expected = format!("${}\r\n{result}\r\n", result.len());
        assert_eq!(result_of(source), expected, "{source}");
    }
}

/// Loads a library with a budget of 1 MB.
fn load(functions: &mut Functions, name: &str, code: &str) {
    let mut loader = Loader {
        is_replay: false,
        budget_bytes: Some(1 << 20),
        spare_bytes: None,
        settings: ApiSettings::default(),
        log: &mut |_, _| {},
    };
    let source = format!("#!lua name={name}\n{code}");
    let replaces = true;
    let loaded = functions.load(source.as_bytes(), replaces, &mut loader);
    loaded.unwrap();
}

fn call(functions: &mut Functions, name: &str) -> String {
    let id = functions.find(name.as_bytes()).unwrap().id;
    run_callee(functions.vm.as_mut().unwrap(), id)
}

#[test]
fn no_coroutine_starts_or_continues_after_a_kill() {
    for after_kill in ["old()", "coroutine.wrap(count)()", "pcall(count)"] {
        let code = format!(
            "local calls, slow, old = 0 \
             local function count() calls = calls + 1 end \
             redis.register_function('prepare', function() \
               slow = coroutine.create(function() for _ = 1, 50000 do end end) \
               old = coroutine.wrap(count) \
             end) \
             redis.register_function('work', function() coroutine.resume(slow) {after_kill} end) \
             redis.register_function('calls', function() return calls end)"
        );
        let mut functions = Functions::new(1);
        load(&mut functions, "library", &code);
        call(&mut functions, "prepare");

        let work = Resume::Run {
            id: functions.find(b"work").unwrap().id,
            keys: 0,
            protocol: Protocol::Resp2,
            restarts_random: false,
        };
        let vm = functions.vm.as_mut().unwrap();
        assert_eq!(vm.resume(work), Some(Yield::Tick));
        assert_eq!(vm.resume(Resume::Kill(KillReason::ByUser)), Some(KILLED));
        assert_eq!(call(&mut functions, "calls"), ":0\r\n", "{after_kill}");
    }
}

/// Lua code that tries to add 6 MB to the table `kept`, and returns whether it had room. A budget of 1 MB allows about 4.
const GROW: &str = "local text = ('x'):rep(2e4) \
                    return pcall(function() for _ = 1, 300 do kept[#kept + 1] = text .. #kept end end) and 1 or 0";

#[test]
fn the_buffer_for_concatenation_does_not_raise_the_limit() {
    let mut scripts = with_small_budget();
    // There is room for the buffer, but not for the result.
    let concatenate = "local text = ('x'):rep(5e5) \
                       return pcall(function() return text .. text .. text .. text .. text .. text end) and 1 or 0";
    assert_eq!(run_script(&mut scripts, concatenate), ":0\r\n");

    let reply = run_script(&mut scripts, &format!("local kept = {{}} {GROW}"));
    assert_eq!(reply, ":0\r\n");
}

#[test]
fn variables_of_a_library_do_not_raise_the_limit() {
    let mut functions = Functions::new(1);
    let hoard = "local kept = {} redis.register_function('hoard', function() \
                 for i = 1, 100 do kept[i] = ('y'):rep(2e4) .. i end end)";
    load(&mut functions, "hoard", hoard);
    call(&mut functions, "hoard");

    // Neither a call nor loading another library turns those 2 MB into room.
    let grow = format!("redis.register_function('grow', function() local kept = {{}} {GROW} end)");
    for _ in 0..2 {
        load(&mut functions, "grow", &grow);
        assert_eq!(call(&mut functions, "grow"), ":0\r\n");
    }
}

#[test]
fn garbage_from_loading_libraries_does_not_become_room_for_variables() {
    let mut functions = Functions::new(1);
    for number in 0..5 {
        let litter = format!(
            "for i = 1, 50 do local _ = ('z'):rep(2e4) .. i end \
             redis.register_function('litter{number}', function() end)"
        );
        load(&mut functions, &format!("litter{number}"), &litter);
    }
    let code = format!(
        "local hoard = {{}} \
         redis.register_function('hoard', function() for i = 1, 100 do hoard[i] = ('y'):rep(2e4) .. i end end) \
         redis.register_function('grow', function() local kept = {{}} {GROW} end)"
    );
    load(&mut functions, "library", &code);

    call(&mut functions, "hoard");
    assert_eq!(call(&mut functions, "grow"), ":0\r\n");
}

#[test]
fn loaded_code_does_not_take_memory_from_scripts() {
    let mut scripts = with_small_budget();
    for number in 0..60 {
        let source = format!("return '{number}{}'", "x".repeat(100_000));
        scripts.load(source.as_bytes()).unwrap();
    }
    let reply = run_script(&mut scripts, &format!("local kept = {{}} {GROW}"));
    assert_eq!(reply, ":1\r\n");
}

#[test]
fn only_what_scripts_have_left_behind_counts_as_garbage() {
    let mut scripts = with_small_budget();
    let hoard = "local kept = {} redis.register_function('hoard', function() \
                 for i = 1, 100 do kept[i] = ('y'):rep(2e4) .. i end end)";
    load(&mut scripts.functions, "hoard", hoard);
    call(&mut scripts.functions, "hoard");
    assert!(
        scripts.garbage_memory() < 200_000,
        "variables are not garbage"
    );

    run_script(&mut scripts, "return #('x'):rep(3e5)");
    assert!(scripts.garbage_memory() > 300_000);
}
