//! Random results and errors of scripts, whose replies a strict parser reads: nothing may break the protocol.

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::durable::seed;
use dovetail_tests::setup::by_depth;
use dovetail_tests::value::escape;
use dovetail_tests::{Setup, one_poller};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The parts of strings, as Lua source. They look like parts of the protocol, or are not valid UTF-8.
const PIECES: &[&str] = &[
    "\\r",
    "\\n",
    "\\r\\n",
    "\\000",
    "\\255",
    "\\195\\169",
    " ",
    "-",
    "+",
    ":",
    "$3",
    "1",
    "90",
    "a",
    "txt",
    "ERR ",
];

/// Values that contain no other generated value.
const LEAVES: &[&str] = &[
    "nil",
    "true",
    "false",
    "-1.5",
    "0 / 0",
    "1 / 0",
    "-1 / 0",
    "2 ^ 63",
    "1e-300",
    "cjson.null",
    "type",
    "_G",
    "coroutine.create(function() end)",
    "redis.pcall('INCR')",
    "redis.call('GET', 'missing')",
    "redis.call('HGETALL', 'missing')",
    "redis.call('SMEMBERS', 'missing')",
    "redis.call('LOLWUT')",
];

/// Values with a string for each `$`, and any value for each `@`.
const FORMS: &[&str] = &[
    "{ @, @, @ }",
    "{ ok = $ }",
    "{ ok = @ }",
    "{ err = $ }",
    "{ err = @, ignore_error_stats_update = @ }",
    "{ double = @ }",
    "{ big_number = $ }",
    "{ big_number = @ }",
    "{ map = { [key(@)] = @, [$] = @ } }",
    "{ map = @, set = @ }",
    "{ set = { [key(@)] = @, [$] = true } }",
    "{ verbatim_string = { format = $, string = $ } }",
    "{ verbatim_string = { format = @, string = @ } }",
    "{ verbatim_string = @, @ }",
    "redis.status_reply(@)",
    "redis.error_reply(@)",
    "redis.pcall($, $)",
    "redis.pcall('SCRIPT', $)",
    "redis.pcall('EXPIRE', 'missing', 1, $)",
    "select(2, pcall(error, @))",
    "setmetatable({}, { __index = function() return @ end })",
];

/// The bodies of scripts.
const BODIES: &[&str] = &[
    "return @",
    "return @",
    "return { @, @ }",
    "error(@)",
    "loadstring('error(...)', $)(@)",
    "return redis.call($, $)",
];

/// Bodies whose results are nested as deeply as the server allows, or more.
const DEEP_BODIES: &[&str] = &[
    "local t = { $ } t[2] = t return t",
    "local t = { map = { a = $ } } t.map.b = t return { t, @ }",
    "local t = { set = {} } t.set[t] = true return { t, @ }",
    "local t = {} t[1], t[2] = t, t return t",
    "local t = @ for _ = 1, 9000 do t = { t } end return { t, @ }",
];

/// Makes any value a valid key of a table.
const KEY_FUNCTION: &str = "local function key(value) return value == value and value or 0 end";

fn pick(choices: &[&'static str], rng: &mut SmallRng) -> &'static str {
    choices.choose(rng).expect("there are choices")
}

fn string(rng: &mut SmallRng) -> String {
    let pieces = (0..rng.random_range(0..5)).map(|_| pick(PIECES, rng));
    format!("'{}'", pieces.collect::<String>())
}

fn value(depth: usize, rng: &mut SmallRng) -> String {
    match rng.random_range(0..5) {
        0 => pick(LEAVES, rng).to_owned(),
        2.. if depth > 0 => fill(pick(FORMS, rng), depth - 1, rng),
        _ => string(rng),
    }
}

/// Replaces each `$` and `@` in `form`.
fn fill(form: &str, depth: usize, rng: &mut SmallRng) -> String {
    let mut source = String::new();
    for letter in form.chars() {
        match letter {
            '$' => source += &string(rng),
            '@' => source += &format!("({})", value(depth, rng)),
            _ => source.push(letter),
        }
    }
    source
}

/// A parser that accepts only what the specification of its protocol allows.
struct StrictParser<'a> {
    rest: &'a [u8],
    is_resp3: bool,
}

impl<'a> StrictParser<'a> {
    /// Reads one reply. It counts the missing values, because recursion would overflow the stack.
    fn reply(&mut self) -> Result<()> {
        let mut missing = 1;
        while missing > 0 {
            missing = missing - 1 + self.value()?;
        }
        Ok(())
    }

    /// Reads a value, or the header of a collection. Returns the number of its elements.
    fn value(&mut self) -> Result<usize> {
        let line = self.line()?;
        let (&kind, text) = line.split_first().context("an empty line")?;
        let is_known = self.is_resp3 || b"+-:$*".contains(&kind);
        ensure!(is_known, "not RESP2: {}", escape(line));

        match (kind, text) {
            (b'$' | b'*', b"-1") if !self.is_resp3 => {}
            (b'+' | b'-', _) | (b'_', b"") | (b'#', b"t" | b"f") => {}
            (b',', b"inf" | b"-inf" | b"nan") => {}
            (b',', [.., b'0'..=b'9']) if str::from_utf8(text)?.parse::<f64>().is_ok() => {}
            (b':', _) if str::from_utf8(text)?.parse::<i64>().is_ok() => {}
            (b'(', [b'-' | b'+', digits @ ..] | digits) if is_digits(digits) => {}
            (b'$', _) => {
                self.take(length(text)?)?;
            }
            (b'=', _) => {
                let body = self.take(length(text)?)?;
                ensure!(body.get(3) == Some(&b':'), "no format: {}", escape(body));
            }
            (b'*' | b'~', _) => return length(text),
            (b'%', _) => return Ok(2 * length(text)?),
            _ => bail!("an invalid line: {}", escape(line)),
        }
        Ok(0)
    }

    fn line(&mut self) -> Result<&'a [u8]> {
        let len = self.rest.iter().position(|byte| b"\r\n".contains(byte));
        self.take(len.context("a line has no end")?)
    }

    /// Takes `len` bytes, and the line end that must follow them.
    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(len).context("too few bytes")?;
        self.rest = rest.strip_prefix(b"\r\n").context("no CRLF")?;
        Ok(taken)
    }
}

fn is_digits(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(u8::is_ascii_digit)
}

fn length(text: &[u8]) -> Result<usize> {
    ensure!(is_digits(text), "not a length: {}", escape(text));
    Ok(str::from_utf8(text)?.parse()?)
}

/// Runs each body as a script and as a function, and parses all replies.
fn check_replies(setup: &Setup, bodies: &[String]) -> Result<()> {
    let server = setup.start()?;
    for protocol in ["2", "3"] {
        let mut client = server.client()?;
        client.call(&["HELLO", protocol])?;
        for body in bodies {
            let library =
                format!("#!lua name=l\nredis.register_function('f', function() {body} end)");
            client.send(&["FUNCTION", "LOAD", "REPLACE", &library])?;
            client.send(&["FCALL", "f", "0"])?;
            client.send(&["EVAL", body, "0"])?;
            client.send(&["PING"])?;
        }
        client.send(&["QUIT"])?;

        let received = client.read_to_close()?;
        let mut parser = StrictParser {
            rest: &received,
            is_resp3: protocol == "3",
        };
        for body in bodies {
            let mut check = || {
                let is_loaded = parser.line()? == b"$1" && parser.line()? == b"l";
                ensure!(is_loaded, "the generated source is invalid");
                parser.reply()?;
                parser.reply()?;
                ensure!(parser.line()? == b"+PONG", "a reply is too long");
                Ok(())
            };
            check().with_context(|| format!("RESP{protocol}: {body}"))?;
        }
    }
    Ok(())
}

fn script(body: &str, rng: &mut SmallRng) -> String {
    let protocol = rng.random_range(2..=3);
    let body = fill(body, 3, rng);
    format!("{KEY_FUNCTION} redis.setresp({protocol}) {body}")
}

fn no_result_or_error_of_a_script_breaks_the_protocol(setup: &Setup) -> Result<()> {
    let mut rng = SmallRng::seed_from_u64(seed()?);
    let bodies = (0..by_depth(300, 5000)).map(|_| script(pick(BODIES, &mut rng), &mut rng));
    check_replies(setup, &Vec::from_iter(bodies))
}

fn no_deep_or_cyclic_result_breaks_the_protocol(setup: &Setup) -> Result<()> {
    let mut rng = SmallRng::seed_from_u64(seed()?);
    let bodies = DEEP_BODIES.iter().map(|body| script(body, &mut rng));
    check_replies(setup, &Vec::from_iter(bodies))
}

one_poller!(
    no_result_or_error_of_a_script_breaks_the_protocol,
    no_deep_or_cyclic_result_breaks_the_protocol,
);
