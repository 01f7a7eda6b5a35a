//! Translates the notation of an expected reply into the lines of the protocol that it stands for.

use anyhow::{Context, Result, bail, ensure};

/// The last expected line of a step after which the server closes the connection.
pub(super) const CLOSED: &str = "<closed>";
/// Stands for a reply that the next recording fills in.
pub(super) const UNRECORDED: &str = "?";

/// The protocol of a case's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    Resp2,
    Resp3,
}

impl Protocol {
    /// The start of a line that applies only to this protocol.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            Self::Resp2 => "2| ",
            Self::Resp3 => "3| ",
        }
    }
}

/// The lines of the protocol that `reply` stands for. They keep the escapes and wildcards of its texts.
pub(super) fn expand(reply: &str, protocol: Protocol) -> Result<Vec<String>> {
    match reply.split_once(' ') {
        Some(("raw", line)) => return Ok(vec![line.to_owned()]),
        Some(("resp2", reply)) => return expand(reply, Protocol::Resp2),
        Some(("resp3", reply)) => return expand(reply, Protocol::Resp3),
        _ if reply.starts_with(['+', '-']) => return Ok(vec![reply.to_owned()]),
        _ => {}
    }
    if let Some(hits) = reply.strip_prefix('=') {
        return expand(&search_reply(hits, protocol), protocol);
    }

    let mut reader = Reader {
        rest: reply,
        protocol,
    };
    let lines = reader.value().with_context(|| format!("in {reply}"))?;
    ensure!(reader.rest.is_empty(), "more than one reply in {reply}");
    Ok(lines)
}

/// Writes out the reply of FT.SEARCH for `KEY...`, or for `KEY: NAME => VALUE, ...`.
fn search_reply(hits: &str, protocol: Protocol) -> String {
    let (keys, fields) = hits.split_once(": ").unwrap_or((hits, ""));
    let mut flat = String::new();
    let mut maps = Vec::new();
    for key in keys.split_whitespace() {
        let mut map = format!("{{+id => \"{key}\", ");
        flat += &format!(", \"{key}\"");
        if !fields.is_empty() {
            flat += &format!(", {{{fields}}}");
            map += &format!("+extra_attributes => {{{fields}}}, ");
        }
        maps.push(map + "+values => []}");
    }

    let count = maps.len();
    let maps = maps.join(", ");
    match protocol {
        Protocol::Resp2 => format!("[:{count}{flat}]"),
        Protocol::Resp3 => format!(
            "{{+attributes => [], +total_results => :{count}, +format => +STRING, \
             +results => [{maps}], +warning => []}}"
        ),
    }
}

/// The notation of each element of an aggregate, or of each key and value of a map. Any other
/// reply has no elements.
pub(super) fn elements(reply: &str) -> Vec<&str> {
    let mut reader = Reader {
        rest: reply,
        protocol: Protocol::Resp3,
    };
    let mut elements = Vec::new();
    let mut has_more = AGGREGATES.iter().any(|(start, ..)| reader.skip(start));
    while has_more {
        let start = reader.rest;
        if reader.value().is_err() {
            break;
        }
        elements.push(&start[..start.len() - reader.rest.len()]);
        has_more = reader.skip(", ") || reader.skip(" => ");
    }
    elements
}

/// The brackets of each aggregate, and its type in RESP3.
const AGGREGATES: [(&str, &str, char); 4] = [
    ("[", "]", '*'),
    ("~[", "]", '~'),
    (">[", "]", '>'),
    ("{", "}", '%'),
];

struct Reader<'a> {
    rest: &'a str,
    protocol: Protocol,
}

impl<'a> Reader<'a> {
    /// Reads one value, and returns its lines of the protocol.
    fn value(&mut self) -> Result<Vec<String>> {
        let is_resp3 = self.protocol == Protocol::Resp3;
        for (start, resp2) in [("nil-array", "*-1"), ("nil", "$-1")] {
            if self.skip(start) {
                return Ok(vec![if is_resp3 { "_" } else { resp2 }.to_owned()]);
            }
        }
        for (start, end, mark) in AGGREGATES {
            if self.skip(start) {
                return self.aggregate(mark, end);
            }
        }

        if self.rest.starts_with(['+', '-', ':', '#', '(']) {
            let mark = self.take(1);
            return Ok(vec![format!("{mark}{}", self.word()?)]);
        }
        let kind = self.take(self.rest.find('"').unwrap_or_default());
        let text = self.quoted()?;
        Ok(match kind {
            "double" if is_resp3 => vec![format!(",{text}")],
            "txt" if is_resp3 => with_length('=', format!("txt:{text}")),
            "" | "double" | "txt" => with_length('$', text.to_owned()),
            _ => bail!("no kind of reply is called {kind:?}"),
        })
    }

    /// Reads the elements up to `end`. `mark` is the type in RESP3.
    fn aggregate(&mut self, mark: char, end: &str) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        let mut count = 0;
        while !self.skip(end) {
            ensure!(count == 0 || self.skip(", "), "no comma at {}", self.rest);
            lines.extend(self.value()?);
            if mark == '%' {
                ensure!(self.skip(" => "), "no arrow at {}", self.rest);
                lines.extend(self.value()?);
            }
            count += 1;
        }

        let header = match (self.protocol, mark) {
            (Protocol::Resp2, '%') => format!("*{}", 2 * count),
            (Protocol::Resp2, _) => format!("*{count}"),
            (Protocol::Resp3, _) => format!("{mark}{count}"),
        };
        lines.insert(0, header);
        Ok(lines)
    }

    /// Reads a text in quotes, a wildcard, or everything up to the next separator.
    fn word(&mut self) -> Result<&'a str> {
        let len = match self.rest.chars().next() {
            Some('"') => return self.quoted(),
            Some('{') => self.rest.find('}').map(|end| end + 1),
            _ => self.rest.find([' ', ',', ']', '}']),
        };
        Ok(self.take(len.unwrap_or(self.rest.len())))
    }

    fn quoted(&mut self) -> Result<&'a str> {
        ensure!(self.skip("\""), "no reply at {}", self.rest);
        let mut is_escaped = false;
        let len = self.rest.find(|character| {
            let is_end = character == '"' && !is_escaped;
            is_escaped = character == '\\' && !is_escaped;
            is_end
        });
        let text = self.take(len.context("no closing quote")?);
        self.take(1);
        Ok(text)
    }

    fn skip(&mut self, start: &str) -> bool {
        let rest = self.rest.strip_prefix(start);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take(&mut self, len: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest;
        taken
    }
}

/// The two lines of a string. If the text has a wildcard, any length matches.
fn with_length(mark: char, text: String) -> Vec<String> {
    let mut rest = text.as_bytes();
    let mut len = 0;
    loop {
        rest = match rest {
            [] => return vec![format!("{mark}{len}"), text],
            [b'{', ..] => return vec![format!("{mark}{{n}}"), text],
            [b'\\', b'x', _, _, rest @ ..] | [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
        len += 1;
    }
}

#[test]
fn a_reply_stands_for_its_lines_in_each_protocol() {
    let lines = |reply, protocol| expand(reply, protocol).unwrap().join(" ");
    let reply = r#"{"a\x00\"" => ~[double"1.5", nil], +k => >[:{n}, txt"{*}", nil-array]}"#;
    assert_eq!(
        lines(reply, Protocol::Resp2),
        r#"*4 $3 a\x00\" *2 $3 1.5 $-1 +k *3 :{n} ${n} {*} *-1"#
    );
    assert_eq!(
        lines(reply, Protocol::Resp3),
        r#"%2 $3 a\x00\" ~2 ,1.5 _ +k >3 :{n} ={n} txt:{*} _"#
    );
    for wrong in ["[:1", "[:1 :2]", "{:1}", ":1 :2", "\"a", "int\"1\"", "a"] {
        assert!(expand(wrong, Protocol::Resp2).is_err(), "{wrong}");
    }
}
