//! Recognizes HTTP requests, which are a sign of an attack: a web page can make a browser send them, to run commands
//! on a server in the user's private network.

/// The line for the server's log when a connection is closed for sending HTTP.
pub const HTTP_WARNING: &str = "Possible SECURITY ATTACK detected. It looks like somebody is sending POST or Host: \
    commands to Redis. This is likely due to an attacker attempting to use Cross Protocol Scripting to compromise your \
    Redis instance. Connection aborted.";

/// Whether a request with this first argument is a line of HTTP. The connection must be closed without a reply, before
/// the lines after it run as commands.
#[must_use]
pub const fn is_http(first_arg: &[u8]) -> bool {
    first_arg.eq_ignore_ascii_case(b"post") || first_arg.eq_ignore_ascii_case(b"host:")
}
