//! The program `dovetail-simulator`: the public API as requests and replies in RESP.
//!
//! `docs/reference/simulator-protocol.md` describes each request.

mod arguments;
mod session;

use crate::error::{Error, ErrorKind, Result};
use crate::wire;
use arguments::Arguments;
use dovetail_resp::{Value, ValueReader};
use session::Session;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, BufRead, Write};
use std::process::ExitCode;

/// Increases with each change that would break a client of the protocol.
const PROTOCOL_VERSION: i64 = 1;
const VERSION: &str = env!("CARGO_PKG_VERSION");
const HELP: &str = "\
Usage: dovetail-simulator [--help | --version]

Runs Dovetail servers on a simulated network and clock, for tests in any language. It reads
requests in RESP from standard input, answers on standard output, and exits at the end of
the input. See docs/reference/simulator-protocol.md.";

/// Runs the program `dovetail-simulator` with these arguments, the first of which is its name.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().skip(1).collect();
    let done = match arguments.as_slice() {
        [] => serve(io::stdin().lock(), io::stdout().lock()),
        [flag] if flag == "--help" || flag == "-h" => writeln!(io::stdout(), "{HELP}"),
        [flag] if flag == "--version" => writeln!(io::stdout(), "dovetail-simulator {VERSION}"),
        _ => Err(io::Error::other(HELP)),
    };

    let Err(error) = done else {
        return ExitCode::SUCCESS;
    };
    // If standard error is closed, there is no other place to report to.
    let _ignored = writeln!(io::stderr(), "{error}");
    ExitCode::FAILURE
}

/// Answers the requests of the simulator's protocol until `input` ends.
///
/// # Errors
/// If reading or writing fails, or the input is not RESP.
pub fn serve(mut input: impl BufRead, mut output: impl Write) -> io::Result<()> {
    let mut sessions = Sessions::default();
    let mut requests = ValueReader::new(wire::VALUE_BYTES_MAX);
    loop {
        let bytes = match input.fill_buf() {
            Ok([]) => return Ok(()),
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        requests.push(bytes);
        let count = bytes.len();
        input.consume(count);

        let not_resp = |why| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the input is not RESP: {why}"),
            )
        };
        while let Some(request) = requests.pull().map_err(not_resp)? {
            let mut reply = Vec::new();
            wire::encode(&sessions.answer(&request), &mut reply);
            output.write_all(&reply)?;
            output.flush()?;
        }
    }
}

/// Things that a client of the protocol knows by number. No number is used twice.
struct Table<T> {
    entries: BTreeMap<u64, T>,
    last: u64,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            last: 0,
        }
    }
}

impl<T> Table<T> {
    fn insert(&mut self, entry: T) -> u64 {
        self.last += 1;
        self.entries.insert(self.last, entry);
        self.last
    }

    fn get(&self, number: u64) -> Result<&T> {
        self.entries.get(&number).ok_or_else(|| unknown(number))
    }

    fn get_mut(&mut self, number: u64) -> Result<&mut T> {
        self.entries.get_mut(&number).ok_or_else(|| unknown(number))
    }

    fn remove(&mut self, number: u64) -> Result<T> {
        self.entries.remove(&number).ok_or_else(|| unknown(number))
    }
}

fn unknown(number: u64) -> Error {
    Error::misuse(format!("the handle {number} is unknown or closed"))
}

/// The simulations of one process.
#[derive(Default)]
struct Sessions(Table<Session>);

impl Sessions {
    /// The reply to a request: both clocks of its simulation, and the result.
    fn answer(&mut self, request: &Value) -> Value {
        let mut simulation = None;
        let result = self.run(&mut Arguments::new(wire::items(request)), &mut simulation);

        let session = simulation.and_then(|number| self.0.get(number).ok());
        let [elapsed, unix] = session.map_or([0, 0], Session::clocks).map(integer);
        Value::Array(vec![
            elapsed,
            unix,
            result.unwrap_or_else(|error| error_reply(&error)),
        ])
    }

    /// Runs a request, and sets `simulation` to the one that it is about.
    fn run(&mut self, args: &mut Arguments<'_>, simulation: &mut Option<u64>) -> Result<Value> {
        match args.text()?.to_ascii_uppercase().as_str() {
            "HELLO" => {
                args.end()?;
                Ok(Value::Array(vec![
                    Value::Integer(PROTOCOL_VERSION),
                    wire::bulk(VERSION),
                ]))
            }
            "CREATE" => {
                let number = self.0.insert(Session::create(args)?);
                *simulation = Some(number);
                Ok(integer(number))
            }
            "DROP" => self.0.remove(args.last(Arguments::number)?).map(|_| ok()),
            verb => {
                let number = *simulation.insert(args.number()?);
                self.0.get_mut(number)?.run(verb, args)
            }
        }
    }
}

fn ok() -> Value {
    Value::Status(b"OK".to_vec())
}

fn integer(number: impl TryInto<i64>) -> Value {
    Value::Integer(number.try_into().unwrap_or(i64::MAX))
}

fn error_reply(error: &Error) -> Value {
    let kind = match error.kind() {
        ErrorKind::Misuse => "MISUSE",
        ErrorKind::Config => "CONFIG",
        ErrorKind::NotReady => "NOTREADY",
        ErrorKind::Refused => "REFUSED",
        ErrorKind::Closed => "CLOSED",
        ErrorKind::Unreachable => "UNREACHABLE",
        ErrorKind::TimedOut => "TIMEDOUT",
        ErrorKind::WouldBlock => "WOULDBLOCK",
        ErrorKind::Stuck => "STUCK",
        ErrorKind::Reply => "REPLY",
    };
    Value::Error(
        format!("{kind} {error}")
            .replace(['\r', '\n'], " ")
            .into_bytes(),
    )
}
