//! Tests that a script leaves nothing behind that another one can see.

use super::*;
use crate::{ApiSettings, Functions, Loader, Permission};
use dovetail_test_depth::by_depth;

/// The source of a function that visits and spoils all that a script can get at. In a quick run it
/// calls the functions that it finds with at most one argument.
fn walk_source() -> String {
    let tries_pairs = by_depth(false, true);
    let walk = include_str!("sharing.lua");
    format!("local tries_pairs = {tries_pairs} {walk}")
}

/// Runs what the VM was told to run. Answers LRANGE with 200 strings, and other commands with OK.
fn run(vm: &mut LuaVm, with: Resume) -> String {
    let mut step = vm.resume(with).unwrap();
    loop {
        let with = match step {
            Yield::Call => {
                let mut reply = vm.buffers().reply.borrow_mut();
                reply.clear(0);
                let is_list = vm.buffers().argv.borrow().args().get(0) == b"LRANGE";
                let text = if is_list {
                    format!("*200\r\n{}", "$1\r\nx\r\n".repeat(200))
                } else {
                    "+OK\r\n".to_owned()
                };
                reply.tail().extend_from_slice(text.as_bytes());
                Resume::Reply
            }
            Yield::AclCheck => Resume::Permission(Permission::Allowed),
            Yield::Clock => Resume::Clock(1),
            Yield::Tick | Yield::Log { .. } => Resume::Continue,
            end => {
                let text = vm.buffers().text.take().escape_ascii().to_string();
                assert_eq!(end, Yield::Finished(ScriptOutcome::Replied), "{text}");
                return String::from_utf8_lossy(&vm.buffers().result.take().to_vec()).into_owned();
            }
        };
        step = vm.resume(with).unwrap();
    }
}

pub(super) fn run_script(scripts: &mut Scripts, source: &str) -> String {
    let id = scripts.find_or_compile(source.as_bytes()).unwrap();
    run_callee(scripts.vm.as_mut().unwrap(), id)
}

pub(super) fn run_callee(vm: &mut LuaVm, id: usize) -> String {
    vm.buffers().argv.borrow_mut().clear();
    let with = Resume::Run {
        id,
        keys: 0,
        protocol: Protocol::Resp2,
        restarts_random: false,
    };
    run(vm, with)
}

/// Asserts that two walks have seen the same, and that they have seen much.
fn assert_same(first: &str, second: &str) {
    for landmark in [
        ".call = function: \r\n",
        ".call(x)2 = table: \r\n",
        "_G.cjson.encode_max_depth()2 = 1000\r\n",
        "getmetatable.__index = table: \r\n",
        "setpause = 200\r\n",
    ] {
        assert!(first.contains(landmark), "{landmark} is not visited");
    }
    assert!(
        !first.contains("left by"),
        "a walk sees what it left itself"
    );
    for (one, other) in first.split("\r\n$").zip(second.split("\r\n$")) {
        assert_eq!(
            one, other,
            "the first script has changed what the second one sees"
        );
    }
    assert_eq!(first.len(), second.len());
}

#[test]
fn a_script_leaves_nothing_behind_for_the_next_one() {
    let mut scripts = Scripts::new(1);
    let walk = walk_source();
    let source = format!("{walk} return walk({{ _G = _G }})");
    let first = run_script(&mut scripts, &source);
    let second = run_script(&mut scripts, &source);
    assert_same(&first, &second);
    let source =
        "return {('abc'):upper(), tonumber('5'), redis.call('PING').ok, cjson.encode(1.23456789)}";
    assert_eq!(
        run_script(&mut scripts, source),
        "*4\r\n$3\r\nABC\r\n:5\r\n$2\r\nOK\r\n$10\r\n1.23456789\r\n"
    );
}

#[test]
fn a_function_leaves_nothing_behind_for_other_libraries() {
    let mut functions = Functions::new(1);
    let mut loader = Loader {
        is_replay: false,
        budget_bytes: None,
        spare_bytes: None,
        settings: ApiSettings::default(),
        log: &mut |_, _| {},
    };
    let walk = walk_source();
    let mut seen = Vec::new();
    for name in ["a", "b"] {
        let source = format!(
            "#!lua name={name}\nlocal while_loading = redis {walk} \
             redis.register_function('{name}', function(keys, args) \
             return walk({{ _G = _G, loading = while_loading, keys = keys, args = args }}) end)"
        );
        functions
            .load(source.as_bytes(), false, &mut loader)
            .unwrap();
    }
    for name in [b"a", b"b"] {
        let id = functions.find(name).unwrap().id;
        seen.push(run_callee(functions.vm.as_mut().unwrap(), id));
    }
    assert_same(&seen[0], &seen[1]);
}

#[test]
fn a_script_cannot_choose_the_random_numbers_of_others() {
    let draw = "return tostring(math.random())";
    let mut alone = Scripts::new(1);
    let mut beside = Scripts::new(1);
    let numbers = [(); 3].map(|()| run_script(&mut alone, draw));
    for number in numbers {
        run_script(
            &mut beside,
            "math.randomseed(7) math.random() math.randomseed(8) return 1",
        );
        assert_eq!(run_script(&mut beside, draw), number);
    }
}

#[test]
fn shared_tables_can_be_read_like_others() {
    let mut scripts = Scripts::new(1);
    for source in [
        "for name, value in pairs(redis) do if name == 'call' then return value == redis.call end end",
        "local name = next(cjson) return cjson[name] ~= nil and rawget(cjson, name) == cjson[name]",
        "return getmetatable('').__index == string and #redis == 0 and ipairs(redis) ~= nil",
    ] {
        assert_eq!(run_script(&mut scripts, source), ":1\r\n", "{source}");
    }
}

#[test]
fn errors_of_commands_in_a_reader_of_load_are_tables() {
    let mut scripts = Scripts::new(1);
    let source = "local _, why = load(function() return redis.call({}) end) return type(why)";
    assert_eq!(run_script(&mut scripts, source), "$5\r\ntable\r\n");
}

/// An error of Lua inside Rust code would skip its destructors, and leave the shared buffers borrowed.
#[test]
fn a_script_that_nests_calls_to_the_limit_cannot_break_the_vm() {
    let mut scripts = Scripts::new(1);
    let work = "local function work() for i = 1, 1000 do pcall(redis.call, {}) redis.call('LRANGE') end end ";
    for nest in [
        "local function nest(n) if n == 0 then work() else pcall(nest, n - 1) end end nest(DEPTH)",
        "local function nest(n) if n == 0 then work() else \
         pcall(coroutine.wrap(function() nest(n - 1) end)) end end nest(DEPTH)",
        "load(function() work() end) local function nest(n) if n == 0 then work() else \
         local text = ('('):rep(n) load(function() if text then local t = text text = nil return t end work() end) end end \
         nest(DEPTH)",
    ] {
        for depth in (185..=200).step_by(by_depth(5, 1)) {
            let source = format!("{work}{nest} return 1").replace("DEPTH", &depth.to_string());
            assert_eq!(
                run_script(&mut scripts, &source),
                ":1\r\n",
                "{depth}: {nest}"
            );
        }
    }
}
