//! Scripts that try to crash the bindings, or to escape their limits. The suite `asan` runs them with a sanitizer.

use super::sharing::run_script;
use super::*;
use dovetail_test_depth::{by_depth, is_long};

/// Creates a VM whose scripts have a budget of 1 MB.
pub(super) fn with_small_budget() -> Scripts {
    let mut scripts = Scripts::new(1);
    scripts.load(b"return 1").unwrap();
    let buffers = scripts.vm.as_ref().unwrap().buffers();
    buffers.budget_bytes.set(Some(1 << 20));
    scripts
}

#[test]
fn random_calls_and_damaged_input_only_raise_errors() {
    let mut scripts = with_small_budget();
    let seeds = if is_long() { 200 } else { by_depth(2, 10) };
    for seed in 0..seeds {
        let walk = include_str!("hostile.lua");
        let source = format!("local seed, rounds = {seed}, 500 {walk}");
        let reply = run_script(&mut scripts, &source);
        assert_eq!(reply, "$8\r\nsurvived\r\n", "seed {seed}");
    }
}

/// These loops allocate only inside Rust functions: they link each result to the last one through a field that it
/// already has.
#[test]
fn native_functions_cannot_grow_the_heap_beyond_its_limit() {
    for step in [
        "local new = redis.call('LRANGE') new[1] = last",
        "local new = redis.status_reply('x') new.ok = last",
        "local new = redis.pcall() new.err = last",
        "local new = cjson.decode('[1]') new[1] = last",
        "local new = cmsgpack.unpack('\\145\\1') new[1] = last",
        "local new = cjson.new() new.null = last",
    ] {
        let source = format!(
            "local last = 1 \
             local _, error = pcall(function() while gcinfo() < 10000 do {step} last = new end end) \
             return error"
        );
        let reply = run_script(&mut with_small_budget(), &source);
        assert_eq!(reply, "$17\r\nnot enough memory\r\n", "{step}");
    }
}

#[test]
fn a_script_that_catches_its_kill_runs_no_more_commands() {
    let mut scripts = Scripts::new(1);
    let source = "coroutine.resume(coroutine.create(function() while true do end end)) \
                  return redis.call('SET', 'k', 'v')";
    assert_eq!(begin(&mut scripts, source), Yield::Tick);
    let vm = scripts.vm.as_mut().unwrap();
    let failed = Yield::Finished(ScriptOutcome::Failed { counted: false });
    assert_eq!(vm.resume(Resume::Kill(KillReason::ByUser)), Some(failed));
}

#[test]
fn guards_read_their_arguments_as_lua_does() {
    for (source, result) in [
        (
            "return collectgarbage('setpause\\0', 1000) + collectgarbage('setpause\\0', 1)",
            ":400\r\n",
        ),
        (
            "return { pcall(table.insert, {}, '-0x1p20', 1) }",
            "position out of bounds",
        ),
        (
            "return { pcall(unpack, {}, 1, '0x1p20') }",
            "too many results",
        ),
        (
            "return select('#', pcall(select, 1, unpack({}, 1, 7000)))",
            ":7001\r\n",
        ),
        (
            "local read return load(function() read = not read return read and 'return 5' or nil end)()",
            ":5\r\n",
        ),
    ] {
        let found = result_of(source);
        assert!(found.contains(result), "{source}: {found}");
    }
}

#[test]
fn an_instance_of_cjson_keeps_its_own_settings() {
    let source = "local own = cjson.new() own.encode_number_precision(2) own.encode_invalid_numbers('null') \
                  return own.encode({ 1.234, 0 / 0 }) .. cjson.encode(1.234) .. cjson.new().encode(1.234)";
    assert_eq!(result_of(source), "$20\r\n[1.2,null]1.2341.234\r\n");
}

/// Lua code that fills the heap up to its limit, and keeps it full while `kept` is in scope.
const FILL: &str =
    "local kept local function fill() pcall(function() while true do kept = { kept } end end) end";

#[test]
fn errors_can_be_raised_while_the_heap_is_full() {
    for body in [
        // The results of `pcall` take all slots of its call.
        "local short, long, text = ('a'):rep(2e4), ('b'):rep(6e4) \
         local function grow() text = nil collectgarbage() text = cjson.encode(long) return unpack({}, 1, 30) end \
         collectgarbage() unpack({}, 1, 200) fill() text = cjson.encode(short) pcall(grow)",
        // Lua creates the message of this error outside a protected call.
        "local chain = {} \
         for i = 1, 250 do chain[i] = coroutine.wrap(function() coroutine.yield() chain[i + 1]() end) chain[i]() end \
         fill() pcall(chain[1])",
    ] {
        let source = format!("pcall(function() {FILL} {body} end) collectgarbage() return 1");
        assert_eq!(
            run_script(&mut with_small_budget(), &source),
            ":1\r\n",
            "{body}"
        );
    }
}

#[test]
fn the_stack_cannot_grow_beyond_the_memory_limit() {
    let source = "local calls, peak = 0, 0 \
        local function deeper(...) \
          unpack({}, 1, 7990) calls, peak = calls + 1, math.max(peak, gcinfo()) \
          if calls < 300 then deeper(...) end \
        end \
        local function start() if calls < 300 then deeper(unpack({}, 1, 7000)) end end \
        xpcall(start, start) return peak < 5000";
    assert_eq!(run_script(&mut with_small_budget(), source), ":1\r\n");
}

#[test]
fn work_inside_the_functions_of_lua_causes_ticks() {
    for work in [
        "local text, list = ('a'):rep(1000) .. '%d', {} for i = 1, 100 do list[i] = text end table.sort(list, string.find)",
        "local text = ('a'):rep(6e4) for _ = 1, 100 do text:find('aaaaa%d') end",
        "local tree = {} \
         for _ = 1, 15 do \
           local left, right = {}, {} \
           for key, value in pairs(tree) do left[key], right[key] = value, value end \
           tree = { [left] = table.foreach, [right] = table.foreach } \
         end \
         table.foreach(tree, table.foreach)",
        "for _ = 1, 1000 do collectgarbage() end",
        "local next_match = ('a'):rep(3e4):gmatch('aaaaaaaaa%d') for _ = 1, 20 do next_match() end",
    ] {
        assert_eq!(begin(&mut Scripts::new(1), work), Yield::Tick, "{work}");
    }
}

#[test]
fn errors_of_callbacks_have_no_position_in_the_prelude() {
    for call in [
        "pcall(string.gsub, ('ab'):rep(3000), 'a.-b.', fail)",
        "load(fail)",
    ] {
        let source = format!("local function fail() error('e', 2) end return (select(2, {call}))");
        assert_eq!(result_of(&source), "$1\r\ne\r\n", "{call}");
    }
}

#[test]
fn a_loop_over_long_replies_causes_ticks() {
    let mut scripts = Scripts::new(1);
    let mut step = begin(&mut scripts, "for _ = 1, 100 do redis.call('GET') end");
    let vm = scripts.vm.as_mut().unwrap();
    let reply = format!("$200000\r\n{}\r\n", "x".repeat(200_000));
    let buffer = &vm.buffers().reply;
    buffer
        .borrow_mut()
        .tail()
        .extend_from_slice(reply.as_bytes());
    while step == Yield::Call {
        step = vm.resume(Resume::Reply).unwrap();
    }
    assert_eq!(step, Yield::Tick);
}

#[test]
fn values_left_in_argv_do_not_raise_the_limit_of_the_next_script() {
    let source = "local args, text = ARGV, ('x'):rep(5e4) \
                  pcall(function() for index = 1, 1000 do args[index] = text .. index end end) \
                  return gcinfo() < 6000";
    let mut scripts = with_small_budget();
    for _ in 0..3 {
        assert_eq!(run_script(&mut scripts, source), ":1\r\n");
    }
}

#[test]
fn a_table_cannot_claim_more_elements_than_the_heap_has_bytes() {
    let keys = Vec::from_iter((0..20).map(|power| format!("[{}] = 1", 5 << power)));
    let list = format!("{{ 1, 1, 1, 1, {} }}", keys.join(", "));
    for call in ["remove(list, 1)", "insert(list, 1, 1)", "sort(list)"] {
        let found = result_of(&format!("local list = {list} table.{call}"));
        assert!(found.contains("table is too sparse"), "{call}: {found}");
    }
}
