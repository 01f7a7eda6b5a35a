//! A server with a type of values of your own: the running statistics of a series of numbers.
//!
//!     cargo run -p dovetail-server --example value_type -- --port 7777
//!     redis-cli -p 7777 STATS.ADD latency 12.5
//!     redis-cli -p 7777 STATS.GET latency
//!
//! The engine adds the rest: snapshots, the log, replicas, DUMP, COPY, expiry, eviction, ACL rules and cluster moves.
//! Your own crate needs the dependencies `dovetail-engine` and `dovetail-server`.

#[cfg(test)]
mod tests;

use dovetail_engine::command::collections::{notify_write, read};
use dovetail_engine::command::options::double;
use dovetail_engine::command::rows::{FAST_GROW, FAST_READ, READ, UPDATE};
use dovetail_engine::command::{CmdError, Ctx, Group, Keys, Module, Outcome, Spec, module};
use dovetail_engine::dataset::keyspace::{Entry, EventClasses, ExpireTime};
use dovetail_engine::dataset::value::module::{boxed, boxed_mut};
use dovetail_engine::memory::heap_bytes;
use dovetail_engine::resp::{Args, Reply};
use dovetail_engine::seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, TypeName,
    ValueType,
};
use dovetail_server::{Backends, CountingAllocator};
use std::process::ExitCode;

/// The value of a key: how many numbers were added, their sum, and the largest one.
#[derive(Clone, Debug)]
struct Stats {
    count: u64,
    sum: f64,
    max: f64,
}

/// The name in snapshots and in the reply of TYPE. It must have exactly nine letters, digits, `-` or `_`.
const NAME: TypeName = TypeName::new("stats-run");
/// The version of the saved items. Raise it when they change, and let `load` read the older versions too.
const VERSION: u16 = 1;

static STATS: ModuleType = ModuleType::new(NAME, 1..=VERSION, load);

impl ValueType for Stats {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>())
    }
}

impl ModuleValue for Stats {
    /// With `const`, an invalid name or version is an error of the compiler, and no panic of the server.
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, VERSION) }
    }

    /// The value is small, so it is saved in one part.
    fn save(&self, _from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        out.unsigned(self.count);
        out.double(self.sum);
        out.double(self.max);
        None
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }
}

/// Reads the items that `save` has written. Any client can send items with RESTORE, so they must be checked.
fn load(_version: u16, items: &mut ItemReader) -> Result<Box<dyn ModuleValue>, Damaged> {
    let count = items.unsigned()?;
    let sum = items.double()?;
    let max = items.double()?;
    if count == 0 || !sum.is_finite() || !max.is_finite() {
        return Err(Damaged("a number is out of range"));
    }
    Ok(Box::new(Stats { count, sum, max }))
}

const COMMANDS: &[Spec] = &[
    Spec::new("stats.add", 3, add)
        .of(Group::Module, "1.0.0", "O(1)")
        .flags(FAST_GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc("key number", "Adds a number to the statistics."),
    Spec::new("stats.get", 2, get)
        .of(Group::Module, "1.0.0", "O(1)")
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc("key", "Returns the count, the sum and the maximum."),
];

/// Checks everything first, and then changes the value. The log and the replicas get the command as it was sent.
fn add(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let number = double(args.get(2))?;
    let finite = |sum: f64| {
        sum.is_finite()
            .then_some(sum)
            .ok_or(CmdError::NanOrInfinity)
    };
    let db = ctx.keyspace.db(ctx.db);
    if let Some(mut entry) = db.edit(&key) {
        let stats: &mut Stats = boxed_mut(&mut entry).ok_or(CmdError::WrongType)?;
        stats.sum = finite(stats.sum + number)?;
        stats.max = stats.max.max(number);
        stats.count = stats.count.saturating_add(1);
        module::changed(ctx, &key, "stats.add");
    } else {
        let count = 1;
        let sum = finite(number)?;
        let max = number;
        let stored = db.put_module(&key, Box::new(Stats { count, sum, max }), ExpireTime::Clear);
        notify_write(ctx, &key, stored, EventClasses::MODULE, "stats.add");
    }
    ctx.reply.ok();
    Ok(())
}

fn get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, Reply::null, |entry: Entry<'_>, reply| {
        let stats: &Stats = boxed(entry).ok_or(CmdError::WrongType)?;
        reply.map(3);
        reply.field("count").unsigned(stats.count);
        reply.field("sum").double(stats.sum);
        reply.field("max").double(stats.max);
        Ok(())
    })
}

static MODULE: Module = Module {
    name: "stats",
    version: 10_000,
    types: &[&STATS],
    families: &[COMMANDS],
    state: None,
};

/// The parts of the usual server, with this module beside those that come with Dovetail.
fn backends() -> Backends {
    let backends = Backends::default().with_module(&MODULE);
    backends.expect("no other module has this name")
}

/// `maxmemory` and INFO need this allocator, which counts the memory in use.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() -> ExitCode {
    dovetail_server::main_with(std::env::args_os(), backends())
}
