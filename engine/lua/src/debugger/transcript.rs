//! The lines that the client of a debugging session reads. Each reply of the debugger is an array of them.

use dovetail_resp::Reply;

/// The default `maxlen`: the debugger trims values and replies to this many bytes.
const DEFAULT_LEN: usize = 256;
/// The smallest length that `maxlen` sets.
const SMALLEST_LEN: usize = 60;
/// The maximum bytes of unsent output. Without a limit, a script that never stops in the debugger could fill the
/// memory.
pub(super) const KEPT_BYTES_MAX: usize = 16 << 20;
/// The hint that follows the first trimmed line.
const TRIMMED: &[u8] = b"<hint> The above reply was trimmed. Use 'maxlen 0' to disable trimming.";
/// The hint that replaces the lines dropped because there is too much output.
const LEFT_OUT: &[u8] = b"<hint> There is too much output. The next lines are left out.";

/// The output lines of the debugger that have not been sent to the client yet.
#[derive(Debug)]
pub struct Transcript {
    lines: Vec<Vec<u8>>,
    /// The length of all lines in bytes.
    bytes: usize,
    /// The longest value or reply in bytes. `None`: they are not trimmed.
    trimmed_to: Option<usize>,
    /// The client was told that lines are trimmed.
    has_hinted: bool,
}

impl Default for Transcript {
    fn default() -> Self {
        Self {
            lines: Vec::new(),
            bytes: 0,
            trimmed_to: Some(DEFAULT_LEN),
            has_hinted: false,
        }
    }
}

impl Transcript {
    /// Adds a line.
    pub fn push(&mut self, line: impl Into<Vec<u8>>) {
        if self.bytes > KEPT_BYTES_MAX {
            return;
        }
        let mut line = line.into();
        self.bytes += line.len();
        if self.bytes > KEPT_BYTES_MAX {
            line = LEFT_OUT.to_vec();
        }
        for byte in &mut line {
            // CR and LF would end the RESP line too early.
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        self.lines.push(line);
    }

    /// Adds a line with a value or a reply, which may be trimmed.
    pub(super) fn push_trimmed(&mut self, mut line: Vec<u8>) {
        let most = self.trimmed_to.unwrap_or(usize::MAX);
        if line.len() <= most {
            return self.push(line);
        }
        line.truncate(most);
        line.extend_from_slice(b" ...");
        self.push(line);
        if !std::mem::replace(&mut self.has_hinted, true) {
            self.push(TRIMMED);
        }
    }

    /// How many bytes of a value or a reply can be shown.
    pub(super) fn shown_len(&self) -> usize {
        self.trimmed_to.unwrap_or(KEPT_BYTES_MAX)
    }

    /// Sets to which length values and replies are trimmed. 0: they are not.
    pub(super) fn set_trimming(&mut self, len: i64) {
        let len = usize::try_from(len).unwrap_or(SMALLEST_LEN);
        self.trimmed_to = (len > 0).then_some(len.max(SMALLEST_LEN));
    }

    /// Adds a line that says to which length values and replies are trimmed.
    pub(super) fn push_trimming(&mut self) {
        let line = match self.trimmed_to {
            None => "<value> replies are unlimited.".to_owned(),
            Some(len) => format!("<value> replies are truncated at {len} bytes."),
        };
        self.push(line);
    }

    /// Writes all lines as one array, and forgets them.
    pub fn send(&mut self, reply: &mut Reply<'_>) {
        reply.array(self.lines.len());
        for line in self.lines.drain(..) {
            reply.raw(b"+");
            reply.raw(&line);
            reply.raw(b"\r\n");
        }
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_resp::{Protocol, ReplyBuf};

    fn sent(transcript: &mut Transcript) -> String {
        let mut buf = ReplyBuf::new();
        let protocol = Protocol::Resp2;
        transcript.send(&mut Reply {
            buf: &mut buf,
            protocol,
        });
        String::from_utf8(buf.to_vec()).unwrap()
    }

    #[test]
    fn lines_are_sent_once_and_have_no_line_ends_inside() {
        let mut transcript = Transcript::default();
        transcript.push("a\r\nb");
        transcript.push("c");
        assert_eq!(sent(&mut transcript), "*2\r\n+a  b\r\n+c\r\n");
        assert_eq!(sent(&mut transcript), "*0\r\n");
    }

    #[test]
    fn only_the_first_trimmed_line_has_a_hint() {
        let mut transcript = Transcript::default();
        transcript.set_trimming(5);
        transcript.push_trimmed(vec![b'x'; 60]);
        transcript.push_trimmed(vec![b'x'; 61]);
        transcript.push_trimmed(vec![b'x'; 62]);
        let full = "x".repeat(60);
        let hint = String::from_utf8_lossy(TRIMMED);
        let expected = format!("*4\r\n+{full}\r\n+{full} ...\r\n+{hint}\r\n+{full} ...\r\n");
        assert_eq!(sent(&mut transcript), expected);
        transcript.set_trimming(0);
        transcript.push_trimmed(vec![b'x'; 1000]);
        assert_eq!(sent(&mut transcript).len(), "*1\r\n+\r\n".len() + 1000);
    }

    #[test]
    fn a_script_that_never_stops_fills_no_memory() {
        let mut transcript = Transcript::default();
        for _ in 0..20 {
            transcript.push(vec![b'x'; 1 << 20]);
        }
        let text = sent(&mut transcript);
        assert!(text.starts_with("*17\r\n"), "{}", &text[..10]);
        assert!(text.ends_with("left out.\r\n"));
        transcript.push("again");
        assert_eq!(sent(&mut transcript), "*1\r\n+again\r\n");
    }
}
