//! Random commands on hashes and sets, and what the model replies to them.

use super::model::{Collection, Model, NewExpireTime, bulk, integers};
use dovetail_base::rng::Rng;
use std::collections::BTreeMap;

/// Names of elements. Sets of numbers have another encoding than others.
const NAMES: u64 = 9;

/// A command, and its reply.
pub(super) struct Expected {
    pub(super) line: String,
    pub(super) reply: String,
}

fn name(rng: &mut Rng) -> String {
    match rng.below(NAMES) {
        number @ 0..5 => number.to_string(),
        number => format!("n{number}"),
    }
}

fn names(rng: &mut Rng) -> Vec<String> {
    (0..=rng.below(4)).map(|_| name(rng)).collect()
}

fn hash(rng: &mut Rng) -> String {
    format!("h{}", rng.below(3))
}

fn set(rng: &mut Rng) -> String {
    format!("s{}", rng.below(3))
}

/// An expire time, which may have passed.
fn moment(rng: &mut Rng, now: u64) -> u64 {
    match rng.below(8) {
        0 => 1,
        1 => now,
        2..6 => now + 1 + rng.below(40),
        _ => now + 1 + rng.below(1_000_000),
    }
}

fn pick<'a>(rng: &mut Rng, words: &[&'a str]) -> &'a str {
    words[usize::try_from(rng.below(words.len() as u64)).unwrap()]
}

/// The next command.
pub(super) fn command(rng: &mut Rng, model: &mut Model) -> Expected {
    let (line, reply) = match rng.below(30) {
        0..3 => write_fields(rng, model),
        3..6 => add_members(rng, model),
        6..12 => expire(rng, model),
        12..15 => write_with_ttl(rng, model),
        15..17 => persistence(rng, model),
        17..19 => read_and_change(rng, model),
        19..21 => remove(rng, model),
        21..23 => increment(rng, model),
        23..27 => between_keys(rng, model),
        _ => read(rng, model),
    };
    Expected { line, reply }
}

fn write_fields(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let key = hash(rng);
    let name = name(rng);
    let value = rng.below(100).to_string();
    if rng.below(3) == 0 {
        let is_new = !model.elements(&key).contains_key(&name);
        if is_new {
            model.write((&key, true), &name, &value, NewExpireTime::None);
        }
        let reply = format!(":{}\r\n", u8::from(is_new));
        return (format!("HSETNX {key} {name} {value}"), reply);
    }
    let other = self::name(rng);
    let none = NewExpireTime::None;
    let mut added = u8::from(model.write((&key, true), &name, &value, none));
    added += u8::from(model.write((&key, true), &other, "7", none));
    let line = format!("HSET {key} {name} {value} {other} 7");
    (line, format!(":{added}\r\n"))
}

fn add_members(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let key = set(rng);
    let names = names(rng);
    let write = |name: &String| model.write((&key, false), name, "", NewExpireTime::Kept);
    let added = names.iter().map(write).filter(|is_new| *is_new).count();
    let line = format!("SADD {key} {}", names.join(" "));
    (line, format!(":{added}\r\n"))
}

fn expire(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let at = moment(rng, model.now);
    let names = names(rng);
    let condition = pick(rng, &["", "", "NX", "XX", "GT", "LT"]);
    let (key, command, keyword) = match rng.below(2) {
        0 => (hash(rng), "HPEXPIREAT", "FIELDS"),
        _ => (set(rng), "SPEXPIREAT", "MEMBERS"),
    };
    let count = names.len();
    let all = names.join(" ");
    let line = format!("{command} {key} {at} {condition} {keyword} {count} {all}");
    (line, model.expire(&key, at, condition, &names))
}

fn persistence(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let names = names(rng);
    let count = names.len();
    let all = names.join(" ");
    if rng.below(2) == 0 {
        let key = hash(rng);
        let line = format!("HPERSIST {key} FIELDS {count} {all}");
        return (line, model.persistence(&key, &names));
    }
    let key = set(rng);
    let line = format!("SPERSIST {key} MEMBERS {count} {all}");
    (line, model.persistence(&key, &names))
}

/// HSETEX and SADDEX.
fn write_with_ttl(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let is_hash = rng.below(2) == 0;
    let key = if is_hash { hash(rng) } else { set(rng) };
    let names = names(rng);
    let expire_time = match rng.below(4) {
        0 => NewExpireTime::None,
        1 => NewExpireTime::Kept,
        _ => NewExpireTime::At(moment(rng, model.now)),
    };
    let option = match expire_time {
        NewExpireTime::None => String::new(),
        NewExpireTime::Kept => "KEEPTTL".to_owned(),
        NewExpireTime::At(at) => format!("PXAT {at}"),
    };
    let condition = pick(rng, &["", "", "NX", "XX"]);
    let known = model.elements(&key);
    let fits = match condition {
        "NX" => names.iter().all(|name| !known.contains_key(name)),
        "XX" => names.iter().all(|name| known.contains_key(name)),
        _ => true,
    };
    let before = model.clone();
    if fits {
        for name in &names {
            let value = if is_hash { "5" } else { "" };
            model.write((&key, is_hash), name, value, expire_time);
            if matches!(expire_time, NewExpireTime::At(at) if at <= model.now) {
                model.remove(&key, name);
            }
        }
    }
    let (command, keyword, letter) = if is_hash {
        ("HSETEX", "FIELDS", "F")
    } else {
        ("SADDEX", "MEMBERS", "M")
    };
    let condition = match condition {
        "" => String::new(),
        word => format!("{letter}{word}"),
    };
    let value = if is_hash { " 5" } else { "" };
    let all: Vec<String> = names.iter().map(|name| format!("{name}{value}")).collect();
    let count = names.len();
    let all = all.join(" ");
    let line = format!("{command} {key} {condition} {option} {keyword} {count} {all}");
    let is_done = fits && (is_hash || *model != before);
    (line, format!(":{}\r\n", u8::from(is_done)))
}

/// HGETEX and HGETDEL.
fn read_and_change(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let key = hash(rng);
    let names = names(rng);
    let (command, option, at) = match rng.below(4) {
        0 => ("HGETDEL", String::new(), Some(0)),
        1 => ("HGETEX", "PERSIST".to_owned(), None),
        _ => {
            let at = moment(rng, model.now);
            ("HGETEX", format!("PXAT {at}"), Some(at))
        }
    };
    let mut reply = format!("*{}\r\n", names.len());
    let now = model.now;
    for name in &names {
        let found = model.element(&key, name);
        reply += &bulk(found.as_ref().map(|found| found.0.as_str()));
        if let Some(found) = found {
            found.1 = at;
            if at.is_some_and(|at| at <= now) {
                model.remove(&key, name);
            }
        }
    }
    let count = names.len();
    let all = names.join(" ");
    (
        format!("{command} {key} {option} FIELDS {count} {all}"),
        reply,
    )
}

fn remove(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let names = names(rng);
    let (key, command) = match rng.below(2) {
        0 => (hash(rng), "HDEL"),
        _ => (set(rng), "SREM"),
    };
    let removed = names.iter().filter(|name| model.remove(&key, name)).count();
    let line = format!("{command} {key} {}", names.join(" "));
    (line, format!(":{removed}\r\n"))
}

fn increment(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let key = hash(rng);
    let name = name(rng);
    let by = rng.below(50);
    let old = model.element(&key, &name).map_or(0, |found| {
        let old: u64 = found.0.parse().unwrap();
        old
    });
    let sum = (old + by).to_string();
    model.write((&key, true), &name, &sum, NewExpireTime::Kept);
    if rng.below(2) == 0 {
        let reply = format!(":{sum}\r\n");
        return (format!("HINCRBY {key} {name} {by}"), reply);
    }
    (format!("HINCRBYFLOAT {key} {name} {by}"), bulk(Some(&sum)))
}

/// Commands that write to one key what they have read from others.
fn between_keys(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let one = set(rng);
    let two = set(rng);
    let target = set(rng);
    let left = model.elements(&one);
    let right = model.elements(&two);
    let command = match rng.below(7) {
        0 => "SINTERSTORE",
        1 => "SUNIONSTORE",
        2 => "SDIFFSTORE",
        3 => return move_member(rng, model),
        4 => return copy(rng, model),
        5 => return rename(rng, model),
        _ => {
            let was_there = model.keys.remove(&target).is_some();
            let reply = format!(":{}\r\n", u8::from(was_there));
            return (format!("DEL {target}"), reply);
        }
    };
    let chosen = left
        .keys()
        .chain(right.keys())
        .filter(|name| match command {
            "SINTERSTORE" => left.contains_key(*name) && right.contains_key(*name),
            "SDIFFSTORE" => !right.contains_key(*name),
            _ => true,
        });
    let elements: BTreeMap<_, _> = chosen
        .map(|name| (name.clone(), (String::new(), None)))
        .collect();
    let reply = format!(":{}\r\n", elements.len());
    let is_hash = false;
    let result = Collection { is_hash, elements };
    model.keys.insert(target.clone(), result);
    model.drop_empty();
    (format!("{command} {target} {one} {two}"), reply)
}

fn move_member(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let from = set(rng);
    let to = set(rng);
    let name = name(rng);
    let line = format!("SMOVE {from} {to} {name}");
    let is_there = model.elements(&from).contains_key(&name);
    if is_there && from != to {
        model.remove(&from, &name);
        model.write((&to, false), &name, "", NewExpireTime::Kept);
    }
    (line, format!(":{}\r\n", u8::from(is_there)))
}

fn copy(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let from = hash(rng);
    let to = hash(rng);
    let line = format!("COPY {from} {to} REPLACE");
    if from == to {
        let error = "-ERR source and destination objects are the same\r\n";
        return (line, error.to_owned());
    }
    let source = model.keys.get(&from).cloned();
    let reply = format!(":{}\r\n", u8::from(source.is_some()));
    if let Some(source) = source {
        model.keys.insert(to, source);
    }
    (line, reply)
}

fn rename(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let from = set(rng);
    let to = set(rng);
    let line = format!("RENAME {from} {to}");
    let Some(source) = model.keys.remove(&from) else {
        return (line, "-ERR no such key\r\n".to_owned());
    };
    model.keys.insert(to, source);
    (line, "+OK\r\n".to_owned())
}

fn read(rng: &mut Rng, model: &mut Model) -> (String, String) {
    let names = names(rng);
    let one = name(rng);
    let count = names.len();
    let all = names.join(" ");
    let field_of = hash(rng);
    let member_of = set(rng);
    let len = |model: &Model, key: &str| format!(":{}\r\n", model.elements(key).len());
    let has = |model: &Model, key: &str| {
        let has = model.elements(key).contains_key(&one);
        format!(":{}\r\n", u8::from(has))
    };
    match rng.below(9) {
        0 => (format!("HLEN {field_of}"), len(model, &field_of)),
        1 => (format!("SCARD {member_of}"), len(model, &member_of)),
        2 => (format!("HEXISTS {field_of} {one}"), has(model, &field_of)),
        3 => (
            format!("SISMEMBER {member_of} {one}"),
            has(model, &member_of),
        ),
        4 => {
            let value = model.element(&field_of, &one);
            let reply = bulk(value.map(|found| found.0.as_str()));
            (format!("HGET {field_of} {one}"), reply)
        }
        5 => {
            let is_there = model.keys.contains_key(&field_of);
            (
                format!("EXISTS {field_of}"),
                format!(":{}\r\n", u8::from(is_there)),
            )
        }
        6 => {
            let line = format!("HPEXPIRETIME {field_of} FIELDS {count} {all}");
            (line, model.expire_times(&field_of, &names))
        }
        7 => {
            let line = format!("SPEXPIRETIME {member_of} MEMBERS {count} {all}");
            (line, model.expire_times(&member_of, &names))
        }
        _ => {
            let known = model.elements(&member_of);
            let has = |name: &String| i64::from(known.contains_key(name));
            let answers: Vec<i64> = names.iter().map(has).collect();
            (format!("SMISMEMBER {member_of} {all}"), integers(&answers))
        }
    }
}
