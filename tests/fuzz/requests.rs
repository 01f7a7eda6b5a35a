//! Generates a request from the syntax of a command. Most arguments are plausible, so that the handler runs. A few are large numbers
//! or long texts, and one may be repeated many times.

use crate::budget::Scale;
use anyhow::{Result, anyhow};
use dovetail_engine::command::Group;
use dovetail_engine::command::docs::arguments_of;
use dovetail_engine::command::docs::syntax::{Argument, Kind};
use dovetail_engine::command::table::Row;
use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

/// A request has at most about this many bytes for each element of a large collection.
const BYTES_PER_ELEMENT: usize = 100;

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

struct Generator<'g> {
    row: &'g Row,
    scale: Scale,
    rng: &'g mut SmallRng,
    args: Vec<Vec<u8>>,
    bytes: usize,
    /// Whether an argument may still be repeated many times.
    may_repeat: bool,
    /// How often the last list of keys has repeated its argument. Weights and ids must match that.
    keys: usize,
    /// Whether repetitions of an argument are equal.
    is_monotonous: bool,
}

impl Generator<'_> {
    fn push(&mut self, text: String) {
        self.bytes += text.len();
        self.args.push(text.into_bytes());
    }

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

    fn once(&mut self, argument: &Argument) {
        match argument.kind {
            Kind::PureToken => {}
            Kind::Block => self.sequence(&argument.arguments),
            Kind::OneOf => {
                let index = self.rng.random_range(0..argument.arguments.len());
                self.argument(&argument.arguments[index]);
            }
            _ => {
                let template = self.templates(argument).choose(self.rng).unwrap_or(&"1");
                let text = self.expand(template);
                self.push(text);
            }
        }
    }

    fn repetitions(&mut self, argument: &Argument) -> usize {
        if !argument.repeats {
            return 1;
        }
        if self.keys > 0 && matches!(argument.name.as_str(), "weight" | "id") {
            return self.keys;
        }
        if self.may_repeat && self.rng.random_bool(0.7) {
            self.may_repeat = false;
            return self.scale.many;
        }
        self.rng.random_range(1..=2)
    }

    /// Adds an argument with its keyword, and returns how often it was repeated.
    fn argument(&mut self, argument: &Argument) -> usize {
        let wanted = self.repetitions(argument);
        let mut before = 0..0;
        let mut count = 0;
        while count < wanted && (count == 0 || self.bytes < self.scale.many * BYTES_PER_ELEMENT) {
            if let Some(token) = &argument.token
                && (count == 0 || argument.repeats_token)
            {
                self.push(token.clone());
            }
            if count > 0 && self.is_monotonous {
                self.bytes += self.args[before.clone()]
                    .iter()
                    .map(Vec::len)
                    .sum::<usize>();
                self.args.extend_from_within(before.clone());
            } else {
                let start = self.args.len();
                self.once(argument);
                before = start..self.args.len();
            }
            count += 1;
        }
        if argument.kind == Kind::Key && argument.repeats {
            self.keys = count;
        }
        count
    }

    fn sequence(&mut self, arguments: &[Argument]) {
        // The position of an argument that says how often the next one is repeated.
        let mut counter: Option<usize> = None;
        for (index, argument) in arguments.iter().enumerate() {
            if argument.is_optional && counter.is_none() && self.rng.random_bool(0.6) {
                continue;
            }
            let start = self.args.len();
            let count = self.argument(argument);
            if let Some(at) = counter.take() {
                // Search counts arguments, and the others count repetitions.
                let is_search = self.row.spec.group == Group::Search;
                let count = if is_search {
                    self.args.len() - start
                } else {
                    count
                };
                self.args[at] = count.to_string().into_bytes();
            }
            let is_counter = argument.name.starts_with("num")
                || matches!(argument.name.as_str(), "count" | "dimension");
            let has_list = arguments.get(index + 1).is_some_and(|next| next.repeats);
            counter = (is_counter && has_list).then(|| self.args.len() - 1);
        }
    }
}

/// A request for the command in `row`.
pub(super) fn generate(row: &Row, scale: Scale, rng: &mut SmallRng) -> Result<Vec<Vec<u8>>> {
    let mut generator = Generator {
        row,
        scale,
        args: row.full_name.split('|').map(Vec::from).collect(),
        bytes: 0,
        may_repeat: true,
        keys: 0,
        is_monotonous: rng.random_bool(0.6),
        rng,
    };
    generator.sequence(&arguments_of(row.spec).map_err(|why| anyhow!("{}: {why}", row.full_name))?);
    Ok(generator.args)
}
