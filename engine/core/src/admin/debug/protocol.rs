//! DEBUG PROTOCOL: replies with a value of a given RESP type, to test clients.

use crate::ctx::ServerCtx;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_resp::{Args, Reply};

#[expect(clippy::approx_constant, reason = "Redis replies with this number")]
const DOUBLE: f64 = 3.141;

type Writer = fn(&mut Reply<'_>);

/// The type names, each with a function that writes an example value.
const TYPES: &[(&str, Writer)] = &[
    ("string", |reply| reply.bulk(b"Hello World")),
    ("integer", |reply| reply.integer(12345)),
    ("double", |reply| reply.double(DOUBLE)),
    ("bignum", |reply| {
        reply.big_number("1234567999999999999999999999999999999")
    }),
    ("null", |reply| reply.null()),
    ("array", |reply| {
        reply.array(3);
        (0..3).for_each(|number| reply.integer(number));
    }),
    ("set", |reply| {
        reply.set(3);
        (0..3).for_each(|number| reply.integer(number));
    }),
    ("map", |reply| {
        reply.map(3);
        for number in 0..3 {
            reply.integer(number);
            reply.boolean(number == 1);
        }
    }),
    ("attrib", attribute),
    ("push", push),
    ("verbatim", |reply| {
        reply.verbatim("txt", b"This is a verbatim\nstring")
    }),
    ("true", |reply| reply.boolean(true)),
    ("false", |reply| reply.boolean(false)),
];

pub(super) fn protocol(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let arg = args.get(2);
    let Some((name, write)) = TYPES.iter().find(|(name, _)| is(arg, name)) else {
        let names: Vec<&str> = TYPES.iter().map(|(name, _)| *name).collect();
        return Err(CmdError::text(format!(
            "ERR Wrong protocol type name. Please use one of the following: {}",
            names.join("|")
        )));
    };
    if *name == "push" && !ctx.reply.is_resp3() {
        return refuse("ERR RESP2 is not supported by this command");
    }
    write(&mut ctx.reply);
    Ok(())
}

/// An attribute precedes the reply that it belongs to. RESP2 has no attributes.
fn attribute(reply: &mut Reply<'_>) {
    if reply.is_resp3() {
        reply.attribute(1);
        reply.bulk(b"key-popularity");
        reply.array(2);
        reply.bulk(b"key:123");
        reply.integer(90);
    }
    reply.bulk(b"Some real reply following the attribute");
}

/// Writes a reply and then a push message. Client tests expect this order, although the reply's text says the
/// opposite.
fn push(reply: &mut Reply<'_>) {
    reply.bulk(b"Some real reply following the push reply");
    reply.push(2);
    reply.bulk(b"server-cpu-usage");
    reply.integer(42);
}
