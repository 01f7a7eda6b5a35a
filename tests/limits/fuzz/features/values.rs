//! Arguments with which commands succeed. They are listed in `values.txt`, which explains its notation.

use crate::requests::{self, Request, Shape};
use anyhow::Result;
use dovetail_engine::command::Group;
use dovetail_engine::command::docs::syntax::{Argument, Kind};
use dovetail_engine::command::table::Row;
use dovetail_tests::dataset::library;
use dovetail_tests::{Client, Value};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use std::sync::LazyLock;

/// What `EDGE` stands for.
const EDGES: [&str; 12] = [
    "",
    "0",
    "-0",
    "-1",
    "1.5",
    "1e300",
    "inf",
    "nan",
    "a",
    "9223372036854775807",
    "-9223372036854775808",
    "18446744073709551615",
];

/// A line of `values.txt`.
struct Rule {
    scopes: Vec<&'static str>,
    names: Vec<&'static str>,
    values: Vec<&'static str>,
}

static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| {
    let lines = include_str!("values.txt").lines();
    lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(Rule::parse)
        .collect()
});

impl Rule {
    fn parse(line: &'static str) -> Self {
        let mut columns = line.split(" : ");
        let mut column = || {
            columns
                .next()
                .expect("a line has three columns")
                .split_whitespace()
                .collect()
        };
        Self {
            scopes: column(),
            names: column(),
            values: column(),
        }
    }

    fn applies_to(&self, row: &Row, argument: &Argument) -> bool {
        let name = if argument.kind == Kind::Key {
            "key"
        } else {
            &argument.name
        };
        let is_named = |listed: &&str| {
            *listed == "*" || *listed == name || Some(*listed) == argument.token.as_deref()
        };
        let is_in_scope = |scope: &&str| *scope == "*" || row.full_name.starts_with(scope);
        self.names.iter().any(is_named) && self.scopes.iter().any(is_in_scope)
    }
}

fn choose(row: &Row, argument: &Argument, tag: &str, rng: &mut SmallRng) -> String {
    let rule = RULES.iter().find(|rule| rule.applies_to(row, argument));
    let values = &rule.expect("the last rule applies to everything").values;
    match *values.choose(rng).expect("a rule has values") {
        "EDGE" => (*EDGES.choose(rng).expect("the list has entries")).to_owned(),
        "LIBRARY" => library(if rng.random() { "one" } else { "two" }),
        template => template
            .replace('~', " ")
            .replace('#', &rng.random_range(1..30).to_string())
            .replace("LONG", &"ab".repeat(70))
            .replace("{}", tag),
    }
}

/// A request for the command in `row`, whose keys end with `tag`. Call [`resolve`] before you send it.
pub(super) fn plausible_request(row: &Row, tag: &str, rng: &mut SmallRng) -> Result<Request> {
    let shape = Shape {
        many: rng.random_range(1..=4),
        // Options that exclude others succeed only in requests with few options.
        omission_chance: rng.random_range(0.3..0.95),
        is_monotonous: rng.random_bool(0.1),
    };
    requests::generate(row, shape, rng, &|argument, rng| {
        choose(row, argument, tag, rng)
    })
}

/// Asks the server for the values that begin with `!`, and splits those that stand for several arguments.
pub(super) fn resolve(request: Request, client: &mut Client) -> Result<Request> {
    let mut resolved = Vec::new();
    for arg in request {
        let Some(query) = arg.strip_prefix(b"!") else {
            resolved.extend(arg.split(|byte| *byte == b';').map(Vec::from));
            continue;
        };
        let reply = client.say(str::from_utf8(query)?)?;
        resolved.push(match reply.elements().last().unwrap_or(&reply) {
            Value::Integer(number) => number.to_string().into_bytes(),
            other => other.bytes().unwrap_or_default().to_vec(),
        });
    }
    Ok(resolved)
}

/// Writes that add to those of [`crate::data`]: a key of another type, and the states that some options need.
pub(super) fn more_data(group: Group) -> Vec<Vec<String>> {
    let lines: &[&str] = match group {
        Group::Generic | Group::String => &["EXPIRE odd 15000000"],
        Group::Hash => &["DEL odd", "HSETEX odd EX 15000000 FIELDS 3 1 1 2 2 a a"],
        Group::Set => &["SADDEX odd EX 15000000 MEMBERS 3 1 2 a"],
        Group::Json => {
            &[r#"JSON.SET odd $ {"a":1.5,"b":[1,[2,3],"a",true],"c":"a","d":{"a":false,"b":[4]}}"#]
        }
        Group::CountMin => &["CMS.INCRBY many 1 1 a 2", "COPY many odd"],
        Group::Search => &["FT.ALIASUPDATE a 1"],
        Group::Stream => &["XREADGROUP GROUP 1 2 COUNT 5 STREAMS many >"],
        _ => &[],
    };
    let lines = lines.iter().chain(&["SADD other 1 2 a"]);
    lines
        .map(|line| line.split(' ').map(str::to_owned).collect())
        .collect()
}
