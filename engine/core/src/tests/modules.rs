//! Modules with a state: what the state is told, its background work, and requests that run in slices.

use super::expiry::ticking;
use super::{Rig, parts_with};
use dovetail_base::Micros;
use dovetail_command::module::{self, Module, ModuleState};
use dovetail_command::{Ctx, Group, Outcome, Spec};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_resp::Args;
use dovetail_seam::value_type::ModuleId;
use std::cell::RefCell;
use std::rc::Rc;

/// A state that writes down what it is told.
#[derive(Debug, Default)]
struct Diary {
    follows: bool,
    told: Vec<String>,
    steps_left: u32,
}

impl ModuleState for Diary {
    fn follows_keys(&self) -> bool {
        self.follows
    }

    fn key_changed(&mut self, _keyspace: &Keyspace, key: &[u8]) {
        self.told.push(key.escape_ascii().to_string());
    }

    fn dataset_replaced(&mut self, _keyspace: &Keyspace) {
        self.told.push("all".to_owned());
    }

    fn reads_block(&self, _id: ModuleId) -> bool {
        false
    }

    fn commands(&self, _out: &mut dyn FnMut(&[&[u8]])) {}

    fn due(&self) -> Micros {
        match self.steps_left {
            0 => Micros::NEVER,
            _ => Micros(0),
        }
    }

    fn work(&mut self, _ctx: &mut Ctx<'_>) {
        self.steps_left -= 1;
    }

    fn check(&self, _keyspace: &Keyspace) {}
}

/// Follows the keys from now on, and has three steps of work.
fn follow(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    *module::state::<Diary>(ctx).borrow_mut() = Diary {
        follows: true,
        told: Vec::new(),
        steps_left: 3,
    };
    module::state_changed(ctx);
    ctx.reply.ok();
    Ok(())
}

/// Replies with what the state was told since the last call.
fn told(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let mut told = std::mem::take(&mut module::state::<Diary>(ctx).borrow_mut().told);
    told.dedup();
    ctx.reply.simple(&told.join(" "));
    Ok(())
}

/// Runs in three slices if it may, and replies with their number.
fn slow(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let slices = module::resume::<i64>(ctx).unwrap_or(0) + 1;
    if slices < 3 && module::may_suspend(ctx) {
        return Err(module::suspend(ctx, slices).into());
    }
    ctx.reply.integer(slices);
    Ok(())
}

const SPECS: &[Spec] = &[
    Spec::new("follow", 1, follow).of(Group::Module, "1.0.0", "O(1)"),
    Spec::new("told", 1, told).of(Group::Module, "1.0.0", "O(1)"),
    Spec::new("slow", 1, slow).of(Group::Module, "1.0.0", "O(1)"),
];

static MODULES: &[&Module] = &[&Module {
    name: "diary",
    version: 1,
    types: &[],
    families: &[SPECS],
    state: Some(|_| Rc::new(RefCell::new(Diary::default()))),
}];

/// An engine with the module, whose jobs do one step in each iteration, and three clients.
fn rig() -> (Rig, [usize; 3]) {
    let mut parts = parts_with(&[]);
    parts.modules = MODULES;
    parts.clock_ns = ticking;
    let mut rig = Rig::with(parts);
    let clients = [rig.connect(), rig.connect(), rig.connect()];
    (rig, clients)
}

/// Runs iterations until the engine is idle, and returns their number.
fn settle(rig: &mut Rig) -> usize {
    let mut iterations = 0;
    while rig.engine.is_busy() {
        rig.end_iteration();
        iterations += 1;
    }
    iterations
}

#[test]
fn a_state_is_told_of_each_change_in_database_0_once_it_follows_the_keys() {
    let (mut rig, [client, blocked, reader]) = rig();
    assert_eq!(rig.run(client, &["SET a 1", "TOLD"]), "+OK\r\n+\r\n");
    rig.run(client, &["FOLLOW"]);
    rig.run(blocked, &["BLMOVE from to LEFT LEFT 0"]);
    for (commands, told) in [
        (&["RENAME a b", "GET b"][..], "a b"),
        (&["SELECT 1", "SET c 1", "FLUSHDB", "SELECT 0"], ""),
        (&["RPUSH from x"], "from to from"),
        (&["SWAPDB 0 1"], "all"),
        (&["SWAPDB 1 2"], ""),
        (&["FLUSHDB", "FLUSHALL"], "all"),
        (&["SET d 1 PX 5"], "d"),
        (&["HSET e f 1 g 2", "HPEXPIRE e 15 FIELDS 1 f"], "e"),
    ] {
        rig.run(client, commands);
        assert_eq!(
            rig.run(reader, &["TOLD"]),
            format!("+{told}\r\n"),
            "{commands:?}"
        );
    }
    for told in ["+d\r\n", "+e\r\n"] {
        rig.advance_ms(10);
        assert_eq!(rig.run(reader, &["TOLD"]), told);
    }
}

#[test]
fn a_state_works_in_slices_until_it_is_done() {
    let (mut rig, [client, ..]) = rig();
    rig.run(client, &["FOLLOW"]);
    assert_eq!(settle(&mut rig), 2);
}

#[test]
fn unfinished_requests_take_turns_and_count_once() {
    let (mut rig, [first, second, other]) = rig();
    rig.send(first, b"SLOW\r\nPING\r\n");
    rig.send(second, b"SLOW\r\n");
    assert_eq!(rig.run(other, &["PING"]), "+PONG\r\n");
    for replies in [["", ""], [":3\r\n+PONG\r\n", ""], ["", ":3\r\n"]] {
        rig.end_iteration();
        assert_eq!([rig.received(first), rig.received(second)], replies);
    }
    let counts = rig.run(other, &["INFO commandstats"]);
    assert!(counts.contains("cmdstat_slow:calls=2,"), "{counts}");
    let at_once = rig.run(other, &["MULTI", "SLOW", "EXEC"]);
    assert_eq!(at_once, "+OK\r\n+QUEUED\r\n*1\r\n:1\r\n");
}

#[test]
fn a_monitor_sees_an_unfinished_request_once() {
    let (mut rig, [client, monitor, _]) = rig();
    rig.run(monitor, &["MONITOR"]);
    rig.run(client, &["SLOW"]);
    settle(&mut rig);
    assert_eq!(rig.received(monitor).matches("SLOW").count(), 1);
}

#[test]
fn the_progress_of_a_request_outlasts_a_pause() {
    let (mut rig, [client, admin, _]) = rig();
    rig.run(client, &["SLOW"]);
    rig.run(admin, &["CLIENT PAUSE 10 ALL"]);
    assert_eq!(rig.received(client), "");
    rig.advance_ms(20);
    assert_eq!(rig.received(client), ":3\r\n");
}

#[test]
fn the_progress_of_a_request_that_cannot_go_on_is_dropped() {
    for command in ["CLIENT KILL ID 1", "ACL SETUSER default -slow"] {
        let (mut rig, [client, admin, _]) = rig();
        rig.run(client, &["SLOW"]);
        rig.run(admin, &[command]);
        settle(&mut rig);
        assert!(rig.is_closed(client) || rig.received(client).starts_with("-NOPERM"));
        assert_eq!(
            rig.engine.server.clients.continuations().clients().count(),
            0
        );
    }
}
