//! Encodes the commands and annotations of an AOF.
//!
//! Replicas receive the same bytes, without the annotations. Older servers must be able to skip some of them: see [`optional`].

use dovetail_base::number::write_i64;
use dovetail_resp::Args;

/// Writes a command as an array of bulk strings.
pub fn command<I>(out: &mut Vec<u8>, argv: I)
where
    I: IntoIterator<IntoIter: ExactSizeIterator, Item: AsRef<[u8]>>,
{
    let argv = argv.into_iter();
    header(out, argv.len());
    for arg in argv {
        bulk(out, arg.as_ref());
    }
}

/// The script that runs an [`optional`] command. `pcall` ignores the error of a server that does not know it.
const OPTIONAL: &[u8] = b"redis.pcall(ARGV[1],KEYS[1],unpack(ARGV,2))";
/// The script for `XNACK key group FAIL IDS 1 id RETRYCOUNT count FORCE`. A server that lacks the command gives the entry
/// to the consumer with the empty name at time 0, from which any other consumer can claim it at once.
const OPTIONAL_XNACK: &[u8] = b"if type(redis.pcall(ARGV[1],KEYS[1],unpack(ARGV,2)))=='table'then \
    redis.pcall('XCLAIM',KEYS[1],ARGV[2],'',0,ARGV[6],'TIME',0,'RETRYCOUNT',ARGV[8],'FORCE','JUSTID')end";
/// The maximum number of elements in one [`optional`] command, because a script can pass on fewer than 8000 arguments.
pub const OPTIONAL_ELEMENTS_MAX: usize = 1000;

/// The script that wraps the [`optional`] command `name`.
fn script_for(name: &[u8]) -> &'static [u8] {
    if name == b"XNACK" {
        OPTIONAL_XNACK
    } else {
        OPTIONAL
    }
}

/// Writes a command that only newer servers know, such as the expiry of a set member, inside a script so that older
/// servers skip it. As a plain command it would stop them from loading the AOF, or make them ignore its whole
/// transaction. [`Reader`](super::Reader) returns the unwrapped command. `argv` are the name, the key and the
/// arguments.
pub fn optional(out: &mut Vec<u8>, argv: &[&[u8]]) {
    debug_assert!(argv.len() > 2, "an optional command is about a key");
    debug_assert!(
        argv.len() < 2 * OPTIONAL_ELEMENTS_MAX,
        "the script could not pass on so many words"
    );
    header(out, argv.len() + 3);
    for arg in [b"EVAL", script_for(argv[0]), b"1", argv[1], argv[0]] {
        bulk(out, arg);
    }
    argv[2..].iter().for_each(|arg| bulk(out, arg));
}

/// Whether the record `args` was written by [`optional`].
pub(super) fn is_optional(args: &Args<'_>) -> bool {
    args.len() > 5 && args.get(0) == b"EVAL" && args.get(1) == script_for(args.get(4))
}

/// Writes the request of a client as an array of bulk strings, even if the client sent it inline.
#[inline]
pub fn request(out: &mut Vec<u8>, args: &Args<'_>) {
    match args.framed() {
        Some(framed) => out.extend_from_slice(framed),
        None => command(out, args.iter_from(0)),
    }
}

/// Writes the header of a command with `count` arguments. Call [`bulk`] for each argument afterwards.
pub fn header(out: &mut Vec<u8>, count: usize) {
    debug_assert!(count > 0, "no server can read a command without words");
    length_line(out, b'*', count);
}

/// Writes an argument of a command.
#[inline]
pub fn bulk(out: &mut Vec<u8>, arg: &[u8]) {
    bulk_header(out, arg.len());
    out.extend_from_slice(arg);
    out.extend_from_slice(b"\r\n");
}

/// Writes the length of an argument. The argument and a line end must follow.
#[inline]
pub fn bulk_header(out: &mut Vec<u8>, len: usize) {
    length_line(out, b'$', len);
}

#[inline]
fn length_line(out: &mut Vec<u8>, mark: u8, len: usize) {
    // Fast path for lengths of one or two digits, which almost all are: one copy of fixed size is five times faster.
    match u8::try_from(len) {
        Ok(len @ 0..=9) => out.extend_from_slice(&[mark, b'0' + len, b'\r', b'\n']),
        Ok(len @ 10..=99) => {
            out.extend_from_slice(&[mark, b'0' + len / 10, b'0' + len % 10, b'\r', b'\n']);
        }
        _ => {
            out.push(mark);
            let len = i64::try_from(len).expect("memory is smaller than 2^63");
            write_i64(out, len);
            out.extend_from_slice(b"\r\n");
        }
    }
}

/// The beginning of the annotation of [`synced`].
pub(super) const SYNCED: &[u8] = b"#SYNCED:";

/// Writes an annotation which says that the first `len` bytes of this file were durable before it. A hole in them is not the
/// work of a power failure.
pub fn synced(out: &mut Vec<u8>, len: u64) {
    out.extend_from_slice(SYNCED);
    write_i64(out, i64::try_from(len).unwrap_or(i64::MAX));
    out.extend_from_slice(b"\r\n");
}

/// The text of the annotation which says that a script has kept a write out of the AOF. Later commands may fail without it.
pub const WITHHELD: &str = "WITHHELD";

/// Writes SELECT: the next commands apply to database `index`.
pub fn select(out: &mut Vec<u8>, index: u32) {
    command(out, [b"SELECT".as_slice(), index.to_string().as_bytes()]);
}

/// Writes MULTI: the server applies the next commands up to [`exec`] as a whole, or none of them.
pub fn multi(out: &mut Vec<u8>) {
    out.extend_from_slice(b"*1\r\n$5\r\nMULTI\r\n");
}

/// Writes EXEC, the end of a transaction.
pub fn exec(out: &mut Vec<u8>) {
    out.extend_from_slice(b"*1\r\n$4\r\nEXEC\r\n");
}

/// Writes a timestamp annotation: the next commands were executed at this time or later.
pub fn timestamp(out: &mut Vec<u8>, unix_s: i64) {
    out.extend_from_slice(b"#TS:");
    write_i64(out, unix_s);
    out.extend_from_slice(b"\r\n");
}

/// Writes an annotation, which servers that do not know it ignore. `text` is one short line.
pub fn annotation(out: &mut Vec<u8>, text: &str) {
    out.push(b'#');
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_resp::{Limits, Parser, Stop};

    /// Encodes the first request in `bytes`. Also returns whether its bytes were copied without re-encoding.
    fn rewritten(bytes: &[u8]) -> (Vec<u8>, bool) {
        let limits = Limits {
            arg_bytes_max: 1 << 20,
            authenticated: true,
        };
        let mut buffer = bytes.to_vec();
        let mut parser = Parser::default();
        let mut out = Vec::new();
        assert_eq!(parser.advance(&mut buffer, &limits), Stop::Request);
        let range = parser.finish();
        let (spans, large) = parser.argv();
        let args = Args::new(&buffer, &spans[range], large);
        request(&mut out, &args);
        let mut plain = Vec::new();
        command(&mut plain, args.iter_from(0));
        assert!(out == plain, "{}", bytes.escape_ascii());
        (out, args.framed().is_some())
    }

    #[test]
    fn every_request_is_written_as_an_array_of_bulk_strings() {
        let plain = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\n0123456789\r\n\r\n";
        assert_eq!(rewritten(plain), (plain.to_vec(), true));
        for (sent, is_copied) in [
            (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\n".as_slice(), true),
            (b"*3\r\n$3\r\nSET\r\n$1\r\nk--$1\r\nv\r\n", false),
            (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv--", false),
            (b"SET      k      v\r\n", false),
            (b"SET k \"\\r\\n$1\\r\\nv\" v\r\n", false),
            (b"SET k \"\\r\\n$1\\r\\n\"\r\n", false),
            (b"*1\r\n$8\r\nFLUSHALL\r\n", true),
            (b"*1\r\n$11\r\nINCRBYFLOAT\r\n", false),
            (b"FLUSHALL\r\n", false),
        ] {
            assert_eq!(rewritten(sent).1, is_copied, "{}", sent.escape_ascii());
        }
        let long = format!("*2\r\n$3\r\nGET\r\n$100\r\n{}\r\n", "x".repeat(100));
        assert_eq!(rewritten(long.as_bytes()), (long.into_bytes(), true));
    }

    #[test]
    fn lengths_are_written_in_decimal() {
        for len in [0, 9, 10, 42, 99, 100, 255, 256, 65_536] {
            let mut out = Vec::new();
            bulk(&mut out, &vec![b'x'; len]);
            assert_eq!(out, format!("${len}\r\n{}\r\n", "x".repeat(len)).as_bytes());
        }
    }

    #[test]
    fn records_have_the_expected_bytes() {
        let mut out = Vec::new();
        timestamp(&mut out, 1_700_000_000);
        select(&mut out, 12);
        multi(&mut out);
        command(&mut out, ["SET", "k", "0123456789"]);
        command(&mut out, [b"".as_slice(), b"\r\n"]);
        exec(&mut out);
        let expected = b"#TS:1700000000\r\n*2\r\n$6\r\nSELECT\r\n$2\r\n12\r\n*1\r\n$5\r\nMULTI\r\n\
            *3\r\n$3\r\nSET\r\n$1\r\nk\r\n$10\r\n0123456789\r\n*2\r\n$0\r\n\r\n$2\r\n\r\n\r\n\
            *1\r\n$4\r\nEXEC\r\n";
        assert_eq!(out, expected);
    }
}
