//! Reads the head of an HTTP request. The crate `httparse` splits it into its parts; this file decides what is
//! accepted: GET and HEAD without a body.

use super::response::Status;
use std::net::IpAddr;

/// The longest head of a request, in bytes.
pub(super) const HEAD_BYTES_MAX: usize = 8 << 10;
/// The maximum number of headers of a request.
const HEADERS_MAX: usize = 64;

/// A request for an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    /// The path without the query: `/metrics`.
    pub(super) path: String,
    /// The name of the server that the HTTP client wants to reach, without a port. HTTP/1.0 may leave it out.
    pub(super) host: String,
    /// GET wants the document, HEAD only its headers.
    pub(super) wants_body: bool,
    /// Whether the connection stays open for another request.
    pub(super) keeps_connection: bool,
}

/// The result of reading the first bytes of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    /// The head of the request has not arrived completely.
    Incomplete,
    /// A complete request, and the length of its head in bytes.
    Complete(Request, usize),
    /// The request is refused with this status. The bytes after it cannot be parsed either.
    Refused(Status),
}

/// Parses the request at the beginning of `input`.
pub(super) fn parse(input: &[u8]) -> Parsed {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    let length = match request.parse(input) {
        Ok(httparse::Status::Complete(length)) if length <= HEAD_BYTES_MAX => length,
        Ok(httparse::Status::Partial) if input.len() <= HEAD_BYTES_MAX => {
            return Parsed::Incomplete;
        }
        Ok(_) | Err(httparse::Error::TooManyHeaders) => {
            return Parsed::Refused(Status::HeadTooLarge);
        }
        Err(_) => return Parsed::Refused(Status::BadRequest),
    };
    match accept(&request) {
        Ok(request) => Parsed::Complete(request, length),
        Err(status) => Parsed::Refused(status),
    }
}

/// Checks a parsed head, and extracts the request. The error is the status to refuse it with.
fn accept(request: &httparse::Request<'_, '_>) -> Result<Request, Status> {
    let wants_body = match request.method {
        Some("GET") => true,
        Some("HEAD") => false,
        _ => return Err(Status::MethodNotAllowed),
    };
    let has_body = header_values(request, "content-length").any(|length| length != b"0")
        || header_values(request, "transfer-encoding").next().is_some();
    let is_http_1_1 = request.version == Some(1);
    // HTTP/1.1 requires exactly one Host.
    if has_body || (is_http_1_1 && header_values(request, "host").count() != 1) {
        return Err(Status::BadRequest);
    }

    let closes = header_values(request, "connection")
        .flat_map(|options| options.split(|byte| *byte == b','))
        .any(|option| option.trim_ascii().eq_ignore_ascii_case(b"close"));

    let host_header = header_values(request, "host").next().unwrap_or_default();
    let host_header = std::str::from_utf8(host_header).map_err(|_| Status::BadRequest)?;
    let target = request.path.unwrap_or_default();
    let (host, target) = match target.strip_prefix("http://") {
        // A proxy may send an absolute URL instead of a path.
        Some(url) => url.split_at(url.find('/').unwrap_or(url.len())),
        None => (host_header, target),
    };
    let path = target.split_once('?').map_or(target, |(path, _)| path);

    Ok(Request {
        path: if path.is_empty() { "/" } else { path }.to_owned(),
        host: without_port(host).to_owned(),
        wants_body,
        keeps_connection: is_http_1_1 && !closes,
    })
}

/// The values of all headers with this name.
fn header_values<'r>(
    request: &'r httparse::Request<'_, '_>,
    name: &'static str,
) -> impl Iterator<Item = &'r [u8]> {
    request
        .headers
        .iter()
        .filter(move |header| header.name.eq_ignore_ascii_case(name))
        .map(|header| header.value)
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

impl Request {
    /// Whether the request's host is an IP address, `localhost`, or a name without a dot. Other names allow DNS
    /// rebinding: a web page points its own name at this machine, and reads the responses through the user's
    /// browser.
    pub(super) fn names_this_machine(&self) -> bool {
        let host = self.host.trim_end_matches('.');
        let address = host.trim_matches(['[', ']']);
        !host.contains('.') || host.ends_with(".localhost") || address.parse::<IpAddr>().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_web_pages_are_not_those_of_this_machine() {
        for (target, host, is_own) in [
            ("/", "127.0.0.1:9121", true),
            ("/", "[::1]:9121", true),
            ("/", "localhost", true),
            ("/", "db7:80", true),
            ("/", "a.localhost.", true),
            ("/", "pages.example:9121", false),
            ("/", "127.0.0.1.pages.example", false),
            ("http://pages.example/", "localhost", false),
        ] {
            let head = format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n\r\n");
            let Parsed::Complete(request, _) = parse(head.as_bytes()) else {
                panic!("{head}");
            };
            assert_eq!(request.names_this_machine(), is_own, "{head}");
            assert_eq!(request.path, "/");
        }
    }

    fn request(path: &str, wants_body: bool, keeps_connection: bool) -> Request {
        Request {
            host: if path == "/livez" { "" } else { "a" }.to_owned(),
            path: path.to_owned(),
            wants_body,
            keeps_connection,
        }
    }

    #[test]
    fn get_and_head_without_a_body_are_accepted() {
        for (head, expected) in [
            (
                "GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n",
                request("/metrics", true, true),
            ),
            (
                "HEAD /?theme=dark HTTP/1.1\r\nhost: a\r\nContent-Length: 0\r\n\r\n",
                request("/", false, true),
            ),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nConnection: x, Close\r\n\r\n",
                request("/", true, false),
            ),
            (
                "GET /livez HTTP/1.0\r\n\r\n",
                request("/livez", true, false),
            ),
        ] {
            let input = format!("{head}GET /next");
            assert_eq!(
                parse(input.as_bytes()),
                Parsed::Complete(expected, head.len()),
                "{head}"
            );
            for end in 0..head.len() {
                let part = &head.as_bytes()[..end];
                assert_eq!(parse(part), Parsed::Incomplete, "{}", part.escape_ascii());
            }
        }
    }

    #[test]
    fn other_requests_are_refused_with_the_reason() {
        let long = format!(
            "GET / HTTP/1.1\r\nHost: a\r\nX: {}",
            "x".repeat(HEAD_BYTES_MAX)
        );
        let many = format!(
            "GET / HTTP/1.1\r\n{}\r\n",
            "X: y\r\n".repeat(HEADERS_MAX + 1)
        );
        for (input, status) in [
            (
                "POST / HTTP/1.1\r\nHost: a\r\n\r\n",
                Status::MethodNotAllowed,
            ),
            ("GET / HTTP/1.1\r\n\r\n", Status::BadRequest),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
                Status::BadRequest,
            ),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\n",
                Status::BadRequest,
            ),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n",
                Status::BadRequest,
            ),
            ("*1\r\n$4\r\nPING\r\n", Status::BadRequest),
            ("\x16\x03\x01\x02\x00\x01", Status::BadRequest),
            (&long, Status::HeadTooLarge),
            (&format!("{long}\r\n\r\n"), Status::HeadTooLarge),
            (&many, Status::HeadTooLarge),
        ] {
            let shown = &input[..input.len().min(60)];
            assert_eq!(
                parse(input.as_bytes()),
                Parsed::Refused(status),
                "{shown:?}"
            );
        }
    }
}
