//! Arguments that ask a command for much work. Most are plausible, so that the handler runs. A few are large numbers or long texts.

use super::Scale;
use crate::requests::{self, Request, Shape};
use anyhow::Result;
use dovetail_engine::command::Group;
use dovetail_engine::command::docs::syntax::{Argument, Kind};
use dovetail_engine::command::table::Row;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

/// The values of the arguments with some names. `(x)*` repeats `x` many times, `LONG` is a long text, `BIG` a large number, and `#` a
/// number that differs each time.
const VALUES: &[(&str, &[&str])] = &[
    ("pattern", &["*", "*a*b", "*(a)*b", "*[(b)*]", "#", "(a)**"]),
    (
        "path",
        &[
            "$",
            "$..*",
            "$[*].a",
            "$..a",
            "$[#]",
            "$[(0,)*0]",
            "$[(0,)*0].a",
            "$..*..*",
            "$[?@..a==$..b]",
            "$..[?@.a=~'a*b']",
        ],
    ),
    ("indent newline space", &[" ", "( )*"]),
    ("id stream-id threshold last-id", &["0", "#", ">", "BIG"]),
    ("encoding", &["u8", "i64"]),
    (
        "error error_rate probability ratio decay quantile low",
        &["0.5", "0.0000001", "1e-300"],
    ),
    ("aggregator reducer", &["avg", "twa", "sum"]),
    ("from min", &["0", "-"]),
    ("to max", &["+", "+inf", "BIG"]),
    ("timestamp", &["#", "#000", "BIG"]),
    ("filter", &["a=1", "b!=#", "a=((1,)*1)"]),
    ("label", &["a", "#", "LONG"]),
    (
        "query",
        &[
            "*",
            "a",
            "word*",
            "%%word%%",
            "*ord*",
            "(a|)*b",
            "(a )*b",
            "\"(a )*b\"",
            "(-word* )*a",
            "w'(*a)*b'",
            "@g:{(a*|)*a}",
        ],
    ),
    (
        "expression",
        &[
            "1",
            "@n",
            "(@n+)*1",
            "upper(@t)",
            "format('(%s)*'(,@t)*)",
            ".a>1",
            "(.a==0 or )*1",
        ],
    ),
    ("property", &["@t", "@n", "@g"]),
    ("open close separator", &["a", "(a)*"]),
    ("language", &["english"]),
    ("scorer", &["BM25", "TFIDF"]),
    ("dialect", &["2"]),
    ("unit", &["km"]),
    ("blob", &["aaaaaaaa", "LONG"]),
    ("command command-name", &["client", "set"]),
    ("section", &["all", "commandstats"]),
    (
        "script",
        &[
            "return #string.rep('a', BIG)",
            "local s = ARGV[1] or 'a' for i = 1, 30 do s = s .. s end",
            "local t = {} for i = 1, 2000 do t[i] = ('a'):rep(100000) end return t",
            "local s, t = ('a'):rep(100000), {} for i = 1, 2000 do t[i] = s end return #cjson.encode(t)",
        ],
    ),
];

struct Values<'v> {
    row: &'v Row,
    scale: Scale,
    rng: &'v mut SmallRng,
}

impl Values<'_> {
    fn big(&mut self) -> String {
        let exponent = self.rng.random_range(2..10);
        let numbers = [
            10_i64.pow(exponent),
            -10_i64.pow(exponent),
            i32::MAX.into(),
            u32::MAX.into(),
            i64::MAX,
        ];
        let index = self.rng.random_range(0..2 * numbers.len());
        numbers[index.min(index.saturating_sub(numbers.len()))].to_string()
    }

    /// Fills in the placeholders of one of [`VALUES`].
    fn expand(&mut self, template: &str) -> String {
        let mut text = template.to_owned();
        let times = self.scale.many / [1, 10, 100].choose(self.rng).unwrap_or(&1);
        while let Some(end) = text.find(")*")
            && let Some(start) = text[..end].rfind('(')
        {
            text = [
                &text[..start],
                &text[start + 1..end].repeat(times),
                &text[end + 2..],
            ]
            .concat();
        }
        if !text.contains(' ') {
            text = text.replace('#', &self.rng.random_range(1..self.scale.many).to_string());
        }
        text = text.replace("BIG", &self.big());
        if text.contains("LONG") {
            text = text.replace("LONG", &"a".repeat(self.scale.long));
        }
        text
    }

    fn templates(&self, argument: &Argument) -> &'static [&'static str] {
        let group = self.row.spec.group;
        let is_listed =
            |(names, _): &&(&str, _)| names.split(' ').any(|name| name == argument.name);
        match (argument.kind, argument.name.as_str(), group) {
            (Kind::Key, ..) => &["many", "many", "long", "long", "odd", "new"],
            (_, "value", Group::Json) => {
                &["1", "\"a\"", "\"(a)*\"", "[(1,)*1]", "{\"a\":{\"a\":1}}"]
            }
            (_, "field", Group::Search) => &["t", "t", "g", "n", "a#"],
            (_, "function", Group::Search) => &["TOLIST", "COUNT_DISTINCT", "RANDOM_SAMPLE"],
            (_, "argument", Group::Search) => &["@t", "@g", "BIG"],
            (_, "index" | "dictionary" | "group" | "consumer", Group::Search | Group::Stream) => {
                &["1"]
            }
            (Kind::String, "start", Group::Stream | Group::Module) => &["-"],
            (Kind::String, "end", Group::Stream | Group::Module) => &["+"],
            (_, "end", Group::Array) => &["#", "999999", "BIG"],
            (_, "start" | "cursor" | "min-idle-time", _) => &["0"],
            (_, "stop" | "end", _) => &["-1", "BIG"],
            (_, "longitude" | "latitude", _) => &["1.#", "0.#", "2.#"],
            _ => match VALUES.iter().find(is_listed) {
                Some((_, values)) => values,
                None if argument.kind == Kind::String => &["1", "1", "#", "#", "BIG", "LONG"],
                None => &["1", "#", "BIG", "BIG"],
            },
        }
    }

    fn choose(&mut self, argument: &Argument) -> String {
        let template = self.templates(argument).choose(self.rng).unwrap_or(&"1");
        self.expand(template)
    }
}

/// A request for the command in `row`, in which one argument may be repeated many times.
pub(super) fn demanding_request(row: &Row, scale: Scale, rng: &mut SmallRng) -> Result<Request> {
    let shape = Shape {
        many: scale.many,
        omission_chance: 0.6,
        is_monotonous: rng.random_bool(0.6),
    };
    requests::generate(row, shape, rng, &|argument, rng| {
        Values { row, scale, rng }.choose(argument)
    })
}
