//! The description of a fault, for [`TestServer::inject`](super::TestServer::inject).

use std::time::Duration;

/// A fault that hits the next request, or those that its filters choose.
///
/// Without [`command`](Self::command), it hits only commands that work on data, so the handshake of a client does not use
/// it up. A transaction is one request, which is hit at EXEC.
///
/// ```
/// # use dovetail_server::Fault;
/// // The second INCR of a counter takes effect, but its client never learns that.
/// let fault = Fault::lose_reply().command("INCR").key("counter:*").skip(1);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a fault does nothing until it is passed to `TestServer::inject`"]
pub struct Fault {
    /// The arguments of TEST.FAULT.
    pub(super) args: Vec<String>,
}

impl Fault {
    /// The request does not run, and gets an error. `ERR` is put before a `message` that does not begin with an error code in
    /// capitals.
    pub fn error(message: &str) -> Self {
        Self::of(&["ERROR", message])
    }

    /// The request runs after `delay`, in real time. Other clients do not wait.
    pub fn delay(delay: Duration) -> Self {
        Self::of(&["DELAY", &super::whole_millis(delay)])
    }

    /// The request does not run, and the server closes the connection.
    pub fn disconnect() -> Self {
        Self::of(&["DISCONNECT"])
    }

    /// The request runs, and the server closes the connection instead of replying.
    pub fn lose_reply() -> Self {
        Self::of(&["LOSE-REPLY"])
    }

    /// Hits only this command, such as `GET`, `CONFIG` or `CONFIG|GET`.
    pub fn command(self, name: &str) -> Self {
        self.with(&["COMMAND", name])
    }

    /// Hits only commands with a key that matches the glob-style `pattern`.
    pub fn key(self, pattern: &str) -> Self {
        self.with(&["KEY", pattern])
    }

    /// Lets `count` matching requests pass first.
    pub fn skip(self, count: u64) -> Self {
        self.with(&["SKIP", &count.to_string()])
    }

    /// Hits `count` requests instead of one.
    pub fn times(self, count: u64) -> Self {
        self.with(&["TIMES", &count.to_string()])
    }

    /// Hits all matching requests, until the faults are cleared.
    pub fn always(self) -> Self {
        self.with(&["ALWAYS"])
    }

    fn of(args: &[&str]) -> Self {
        Self { args: Vec::new() }.with(args)
    }

    fn with(mut self, args: &[&str]) -> Self {
        self.args.extend(args.iter().map(|arg| (*arg).to_owned()));
        self
    }
}
