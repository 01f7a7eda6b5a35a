//! Templates for FUNCTION and FCALL, and random libraries.

use dovetail_dataset::rdb::Compression;
use dovetail_dataset::rdb::dump::dump_functions;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::rows::Family::Functions;
use super::rows::{Row, anywhere, valid};

/// Templates for libraries of functions.
pub(super) const ROWS: &[Row] = &[
    anywhere(Functions, 10, "FUNCTION LOAD [REPLACE] {library}"),
    anywhere(
        Functions,
        4,
        "FUNCTION RESTORE {libraries} [FLUSH|APPEND|REPLACE|{junk}]",
    ),
    anywhere(Functions, 3, "FUNCTION DELETE (one|two|three|ONE|none)"),
    anywhere(Functions, 1, "FUNCTION FLUSH [ASYNC|SYNC|{junk}]"),
    anywhere(
        Functions,
        24,
        "(FCALL|FCALL|FCALL_RO) (first|Second|third|FIRST|second|none) (0|1|2|1) {k} {v}",
    ),
    anywhere(Functions, 1, "FCALL (first|none) ({junk}|-1|9)"),
    anywhere(
        Functions,
        4,
        "FUNCTION LIST [WITHCODE] [LIBRARYNAME (one|ONE|t*|*|{junk})]",
    ),
    anywhere(Functions, 2, "FUNCTION STATS"),
    valid(Functions, 1, "FUNCTION (DUMP|KILL|HELP|NOSUCH)"),
];

const LIBRARIES: [&str; 3] = ["one", "two", "three"];
const NAMES: [&str; 3] = ["first", "Second", "third"];

/// What functions do. `calls` and `kept` are variables of the library.
const BODIES: [&str; 16] = [
    "return keys",
    "return args[1]",
    "calls = calls + 1 return calls",
    "local before = kept kept = args return before",
    "keys.field = 1 return #keys",
    "return redis.call('SET', keys[1], args[1])",
    "return redis.call('GET', keys[1])",
    "return redis.pcall('INCR', keys[1])",
    "return redis.call('FCALL', 'first', 0)",
    "return redis.call('FUNCTION', 'LIST')",
    "return KEYS[1]",
    "new = 1",
    "error('reason')",
    "error({ err = 'CODE reason' })",
    "return register('name', function() end)",
    "return string.rep()",
];

const FLAGS: [&str; 5] = [
    "",
    "'no-writes'",
    "'allow-oom'",
    "'allow-stale'",
    "'no-cluster','no-writes'",
];

/// Libraries that cannot be loaded.
const ODD: [&str; 18] = [
    "return 1",
    "#!lua name=one",
    "#!lua\nreturn 1",
    "#!lua name=one\nreturn 1",
    "#!js name=one\nreturn 1",
    "#!lua name=a-b\nreturn 1",
    "#!lua name=one name=two\nreturn 1",
    "#!lua name=one flags=no-writes\nreturn 1",
    "#!lua name=one\nreturn (",
    "#!lua name=one\nredis.call('PING')",
    "#!lua name=one\nnew = 1",
    "#!lua name=one\nerror('reason')",
    "#!lua name=one\nredis.register_function('a', 1)",
    "#!lua name=one\nredis.register_function('a-b', function() end)",
    "#!lua name=one\nredis.register_function('a', function() end) redis.register_function('a', function() end)",
    "#!lua name=one\nredis.register_function{function_name='a'}",
    "#!lua name=one\nredis.register_function{function_name='a', callback=function() end, flags={'x'}}",
    "#!lua name=one\nredis.register_function{function_name='a', callback=function() end, more=1}",
];

/// Generates a library.
pub(super) fn library(rng: &mut SmallRng) -> Vec<u8> {
    let pick = |from: &[&'static str], rng: &mut SmallRng| from.choose(rng).copied().unwrap_or("");
    if rng.random_bool(0.2) {
        return pick(&ODD, rng).as_bytes().to_vec();
    }
    let mut code = format!(
        "#!lua name={}\nlocal calls, kept, register = 0, nil, redis.register_function\n",
        pick(&LIBRARIES, rng)
    );
    let count = rng.random_range(1..=2);
    let first = rng.random_range(0..NAMES.len());
    for name in NAMES.iter().cycle().skip(first).take(count) {
        let body = pick(&BODIES, rng);
        let flags = pick(&FLAGS, rng);
        code.push_str(&format!(
            "register{{function_name='{name}', callback=function(keys, args) {body} end, flags={{{flags}}}}}\n"
        ));
    }
    code.into_bytes()
}

/// Generates the payload of FUNCTION DUMP for some libraries.
pub(super) fn libraries(rng: &mut SmallRng) -> Vec<u8> {
    let count = rng.random_range(0..3);
    let sources: Vec<Vec<u8>> = (0..count).map(|_| library(rng)).collect();
    dump_functions(sources.iter().map(Vec::as_slice), Compression::On)
}
