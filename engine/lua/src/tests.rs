//! Tests of the Lua VM without an engine: suspend, resume and kill.

mod hostile;
mod limits;
mod parser;
mod sharing;

use super::{
    Callee, Declared, Environment, KillReason, LuaVm, Resume, ScriptOutcome, ScriptRun, Scripts,
    Yield, shebang,
};
use dovetail_resp::Protocol;

fn begin(scripts: &mut Scripts, source: &str) -> Yield {
    let script = scripts.find_or_compile(source.as_bytes()).unwrap();
    let run = ScriptRun {
        callee: Callee::Script(script),
        keys: 0,
        read_only: false,
    };
    let with = run.begin(Protocol::Resp2, false);
    let vm = scripts.vm.as_mut().unwrap();
    vm.buffers().argv.borrow_mut().clear();
    vm.resume(with).unwrap()
}

fn answer(scripts: &Scripts) -> String {
    let buffers = scripts.vm.as_ref().unwrap().buffers();
    String::from_utf8(buffers.result.take().to_vec()).unwrap()
}

/// The reply of a script that calls no command, or its error.
pub(super) fn result_of(source: &str) -> String {
    let mut scripts = Scripts::new(1);
    let mut step = begin(&mut scripts, source);
    let vm = scripts.vm.as_mut().unwrap();
    while step == Yield::Tick {
        step = vm.resume(Resume::Continue).unwrap();
    }
    String::from_utf8_lossy(&vm.buffers().text.take()).into_owned() + &answer(&scripts)
}

#[test]
fn a_script_can_be_killed_inside_a_function_that_works_long() {
    let mut scripts = Scripts::new(1);
    let values = "local text, list = ('a'):rep(100000), { 1 } for _ = 1, 12 do list = { list, list, list } end";
    for call in [
        "text:find('%d+x')",
        "text:match('%d+x')",
        "text:gmatch('%d+x')()",
        "text:gsub('a?a', 'b')",
        "text:gsub('%d+x', {})",
        "text:rep(2)",
        "string.gsub(('b'):rep(200), '[' .. text .. ']-', '')",
        "struct.size((' '):rep(100000))",
        "for _ = 1, 100 do coroutine.wrap(function() end) end",
        "cjson.encode(list)",
        "cjson.decode('[' .. ('1,'):rep(50000) .. '1]')",
        "cmsgpack.pack(list)",
        "cmsgpack.unpack('\\220\\255\\255' .. text)",
        "struct.pack('ss', text, text)",
    ] {
        let source = format!("{values} pcall(function() {call} end) return 1");
        assert_eq!(begin(&mut scripts, &source), Yield::Tick, "{call}");
        let vm = scripts.vm.as_mut().unwrap();
        let failed = Yield::Finished(ScriptOutcome::Failed { counted: false });
        let end = vm.resume(Resume::Kill(KillReason::ByUser));
        assert_eq!(end, Some(failed), "{call}");
    }
}

#[test]
fn ticks_come_sooner_while_instructions_are_slow() {
    let ticks = |before: &str, answer: Resume| {
        let mut scripts = Scripts::new(1);
        let mut step = begin(&mut scripts, &format!("{before} for _ = 1, 30000 do end"));
        let mut ticks = 0;
        while step == Yield::Tick {
            step = scripts.vm.as_mut().unwrap().resume(answer.clone()).unwrap();
            ticks += 1;
        }
        ticks
    };
    assert_eq!(ticks("", Resume::Continue), 3);
    assert!(ticks("", Resume::Hurry) > 900);
    assert_eq!(ticks("string.rep('a', 200000)", Resume::Continue), 11);
}

#[test]
fn scripts_are_compiled_again_after_the_vm_has_ended() {
    let mut scripts = Scripts::new(1);
    let first = "return 1";
    scripts.load(first.as_bytes()).unwrap();
    let vm = scripts.vm.as_mut().unwrap();
    while vm.resume(Resume::Quit).is_some() {}
    let error = scripts.load(b"return 2").unwrap_err();
    assert_eq!(error, b"ERR not enough memory for a Lua VM");
    begin(&mut scripts, first);
    assert_eq!(answer(&scripts), ":1\r\n");
}

#[test]
fn a_suspended_script_continues_where_it_stopped() {
    let mut scripts = Scripts::new(1);
    let mut step = begin(
        &mut scripts,
        "local n = 0 while n < 100000 do n = n + 1 end return n",
    );
    let mut ticks = 0;
    while step == Yield::Tick {
        ticks += 1;
        step = scripts
            .vm
            .as_mut()
            .unwrap()
            .resume(Resume::Continue)
            .unwrap();
    }
    assert!(ticks > 10, "{ticks}");
    assert_eq!(step, Yield::Finished(ScriptOutcome::Replied));
    assert_eq!(answer(&scripts), ":100000\r\n");
}

#[test]
fn two_vms_can_run_in_turns() {
    let mut one = Scripts::new(1);
    let mut two = Scripts::new(2);
    let source = "local n = 0 while n < 20000 do n = n + 1 end return n";
    let mut first = begin(&mut one, source);
    let mut second = begin(&mut two, source);
    while first == Yield::Tick || second == Yield::Tick {
        for (scripts, step) in [(&mut one, &mut first), (&mut two, &mut second)] {
            if *step == Yield::Tick {
                *step = scripts
                    .vm
                    .as_mut()
                    .unwrap()
                    .resume(Resume::Continue)
                    .unwrap();
            }
        }
    }
    assert_eq!(
        (answer(&one), answer(&two)),
        (":20000\r\n".into(), ":20000\r\n".into())
    );
}

#[test]
fn a_script_that_catches_all_errors_can_be_killed() {
    let mut scripts = Scripts::new(1);
    for source in [
        "while true do pcall(function() while true do end end) end",
        "while true do xpcall(function() while true do end end, function() while true do end end) end",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
    ] {
        assert_eq!(begin(&mut scripts, source), Yield::Tick);
        let vm = scripts.vm.as_mut().unwrap();
        let mut step = vm.resume(Resume::Kill(KillReason::ByUser)).unwrap();
        while step == Yield::Tick {
            step = vm.resume(Resume::Kill(KillReason::ByUser)).unwrap();
        }
        assert_eq!(
            step,
            Yield::Finished(ScriptOutcome::Failed { counted: false }),
            "{source}"
        );
        let text = vm.buffers().text.take();
        assert_eq!(text, b"ERR Script killed by user with SCRIPT KILL...");
        assert_eq!(
            begin(&mut scripts, "return 7"),
            Yield::Finished(ScriptOutcome::Replied)
        );
        assert_eq!(answer(&scripts), ":7\r\n");
    }
}

#[test]
fn a_vm_can_be_dropped_in_the_middle_of_a_script() {
    let mut scripts = Scripts::new(1);
    let source = "while true do pcall(redis.call, 'PING') end";
    assert_eq!(begin(&mut scripts, source), Yield::Call);
    drop(scripts);
    drop(LuaVm::new(Environment::Scripts).unwrap());
}

#[test]
fn words_and_reply_of_a_call_are_exchanged_by_shared_buffers() {
    let mut scripts = Scripts::new(1);
    let step = begin(&mut scripts, "return redis.call('SET', 'k', 12, 0.5)[2]");
    assert_eq!(step, Yield::Call);
    let vm = scripts.vm.as_mut().unwrap();
    let argv: Vec<Vec<u8>> = {
        let argv = vm.buffers().argv.borrow();
        argv.args().iter_from(0).map(<[u8]>::to_vec).collect()
    };
    assert_eq!(
        argv,
        [
            b"SET".to_vec(),
            b"k".to_vec(),
            b"12".to_vec(),
            b"0.5".to_vec()
        ]
    );
    let reply = b"*2\r\n:1\r\n$1\r\nx\r\n";
    vm.buffers()
        .reply
        .borrow_mut()
        .tail()
        .extend_from_slice(reply);
    let step = vm.resume(Resume::Reply).unwrap();
    assert_eq!(step, Yield::Finished(ScriptOutcome::Replied));
    assert_eq!(answer(&scripts), "$1\r\nx\r\n");
}

#[test]
fn scripts_of_eval_are_evicted_and_loaded_scripts_stay() {
    let mut scripts = Scripts::new(1);
    let kept = scripts.load(b"return 'kept'").unwrap();
    for n in 0..600 {
        scripts
            .find_or_compile(format!("return {n}").as_bytes())
            .unwrap();
    }
    assert_eq!(scripts.len(), 501);
    assert_eq!(scripts.evicted, 100);
    let name = scripts.sha(kept);
    assert_eq!(scripts.find(&name), Some(kept));
}

#[test]
fn script_flags_are_parsed() {
    assert_eq!(shebang::read(b"return 1"), Ok((Declared::default(), 0)));
    let (declared, end) = shebang::read(b"#!lua flags=no-writes,allow-oom\nreturn 1").unwrap();
    assert_eq!(end, 31);
    assert!(declared.any && declared.no_writes && declared.allow_oom && !declared.allow_stale);
    for (source, complaint) in [
        ("#!lua", "ERR Invalid script shebang"),
        (
            "#!lua flags=x\n",
            "ERR Unexpected flag in script shebang: x",
        ),
        ("#!lua name=x\n", "ERR Unknown lua shebang option: name=x"),
        ("#!js\n", "ERR Unexpected engine in script shebang: #!js"),
    ] {
        assert_eq!(
            shebang::read(source.as_bytes()),
            Err(complaint.as_bytes().to_vec())
        );
    }
}

#[test]
fn changes_to_keys_and_argv_do_not_affect_the_next_script() {
    let mut scripts = Scripts::new(1);
    for spoil in [
        "return 1",
        "KEYS[1] = nil ARGV[1] = nil return 1",
        "KEYS[3] = 'x' return 1",
        "KEYS.x = 1 return 1",
        "ARGV[100] = 1 return 1",
        "rawset(KEYS, 'x', 1) return 1",
        "table.insert(ARGV, 1, 'x') return 1",
        "table.insert(KEYS, 'x') return 1",
        "table.remove(KEYS) return 1",
        "setmetatable(ARGV, { __index = function() return 'y' end }) return 1",
        "error(KEYS)",
    ] {
        for (source, argv) in [
            (spoil, ["a", "b"]),
            (
                "local n = 0 for _ in pairs(KEYS) do n = n + 1 end \
                 for _ in pairs(ARGV) do n = n + 1 end \
                 return KEYS[1] .. ARGV[1] .. n .. tostring(ARGV[2])",
                ["c", "d"],
            ),
        ] {
            let script = scripts.find_or_compile(source.as_bytes()).unwrap();
            let vm = scripts.vm.as_mut().unwrap();
            let mut buffers = vm.buffers().argv.borrow_mut();
            buffers.clear();
            assert!(argv.iter().all(|arg| buffers.push(arg.as_bytes())));
            drop(buffers);
            vm.buffers().result.take();
            vm.resume(Resume::Run {
                id: script,
                keys: 1,
                protocol: Protocol::Resp2,
                restarts_random: false,
            });
        }
        assert_eq!(answer(&scripts), "$6\r\ncd2nil\r\n", "{spoil}");
    }
}

/// Runs a script that ends at once, and returns its reply.
fn reply_of(scripts: &mut Scripts, source: &str) -> String {
    let mut step = begin(scripts, source);
    while step == Yield::Tick {
        let vm = scripts.vm.as_mut().unwrap();
        step = vm.resume(Resume::Continue).unwrap();
    }
    assert_eq!(step, Yield::Finished(ScriptOutcome::Replied));
    answer(scripts)
}

#[test]
fn a_table_that_contains_itself_twice_ends_soon_with_an_error() {
    let mut scripts = Scripts::new(1);
    let mut step = begin(&mut scripts, "local t={} t[1]=t t[2]=t return t");
    while step == Yield::Tick {
        let vm = scripts.vm.as_mut().unwrap();
        step = vm.resume(Resume::Continue).unwrap();
    }
    assert_eq!(
        answer(&scripts),
        "-ERR the reply of the script is too large\r\n"
    );
}

#[test]
fn a_table_in_itself_ends_with_an_error_at_the_innermost_level() {
    let mut scripts = Scripts::new(1);
    let error = "-ERR reached lua stack limit\r\n";
    for (source, end) in [
        ("local t={} t[1]=t return t", format!("*1\r\n{error}")),
        (
            "local t={} t.map=t return t",
            format!("*2\r\n{error}{error}"),
        ),
        (
            "local t={} t.set={} t.set[t]=1 return t",
            format!("*1\r\n{error}"),
        ),
        (
            "local t={} t[1]=t return {t,2}",
            format!("*1\r\n{error}:2\r\n"),
        ),
    ] {
        let reply = reply_of(&mut scripts, source);
        assert!(
            reply.ends_with(&end),
            "{source}: {}",
            &reply[reply.len() - 99..]
        );
    }
}

#[test]
fn maps_and_sets_of_any_size_are_returned_whole() {
    let mut scripts = Scripts::new(1);
    for (kind, head) in [("map", "*40000\r\n"), ("set", "*20000\r\n")] {
        let source = format!(
            "local t = {{}} for i = 1, 20000 do t['k' .. i] = 'v' .. i end return {{{kind} = t}}"
        );
        let reply = reply_of(&mut scripts, &source);
        assert!(reply.starts_with(head), "{}", &reply[..20]);
        assert_eq!(reply.matches("\r\nk").count(), 20_000);
    }
}

#[test]
fn any_number_of_scripts_can_be_loaded() {
    let mut scripts = Scripts::new(1);
    for number in 0..9000 {
        let source = format!("return {number}");
        assert!(scripts.load(source.as_bytes()).is_ok(), "{source}");
    }
    assert_eq!(reply_of(&mut scripts, "return 8999"), ":8999\r\n");
}

#[test]
fn struct_refuses_an_offset_that_is_no_integer_of_64_bits() {
    let result = result_of("return struct.unpack('b', 'a', 1e300)");
    assert!(result.contains("data string too short"), "{result}");
}
