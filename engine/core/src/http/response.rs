//! Writes HTTP responses.

use bytes::Bytes;
use dovetail_resp::ReplyBuf;

/// The status of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// 200
    Ok,
    /// 400
    BadRequest,
    /// 404
    NotFound,
    /// 405
    MethodNotAllowed,
    /// 421
    Misdirected,
    /// 431
    HeadTooLarge,
    /// 503
    Unavailable,
}

impl Status {
    const fn line(self) -> &'static str {
        match self {
            Self::Ok => "200 OK",
            Self::BadRequest => "400 Bad Request",
            Self::NotFound => "404 Not Found",
            Self::MethodNotAllowed => "405 Method Not Allowed",
            Self::Misdirected => "421 Misdirected Request",
            Self::HeadTooLarge => "431 Request Header Fields Too Large",
            Self::Unavailable => "503 Service Unavailable",
        }
    }
}

/// The headers of every response. They tell a browser to run only this server's scripts, not to show the page in
/// another site's frame, and to send nothing to other servers.
const HEADERS: &str = "Cache-Control: no-store\r\n\
    Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
    img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'\r\n\
    Cross-Origin-Resource-Policy: same-origin\r\n\
    Referrer-Policy: no-referrer\r\n\
    X-Content-Type-Options: nosniff\r\n";

/// A response to an HTTP client.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(super) status: Status,
    pub(super) media_type: &'static str,
    pub(super) body: Bytes,
}

/// Whether the connection stays open after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterResponse {
    KeepAlive,
    Close,
}

impl Response {
    /// A response that only says why there is no document.
    pub(crate) fn error(status: Status) -> Self {
        let help = match status {
            Status::Misdirected => {
                "Only programs on this machine may connect here, and they use an IP address or localhost. A proxy has to send \
                 such a name as Host.\n"
            }
            _ => "",
        };
        Self {
            status,
            media_type: "text/plain; charset=utf-8",
            body: Bytes::from(format!("{}\n{help}", status.line())),
        }
    }

    /// Writes the status line and the headers to `out`.
    pub(super) fn write_head(&self, out: &mut ReplyBuf, after: AfterResponse) {
        let allow = match self.status {
            Status::MethodNotAllowed => "Allow: GET, HEAD\r\n",
            _ => "",
        };
        let connection = match after {
            AfterResponse::Close => "Connection: close\r\n",
            AfterResponse::KeepAlive => "",
        };

        let head = format!(
            "HTTP/1.1 {}\r\nContent-Type: {}\r\nContent-Length: {}\r\n{allow}{connection}{HEADERS}\r\n",
            self.status.line(),
            self.media_type,
            self.body.len()
        );
        out.tail().extend_from_slice(head.as_bytes());
    }

    /// Writes the body to `out`, after the head.
    pub(super) fn write_body(self, out: &mut ReplyBuf) {
        out.splice(self.body);
    }
}
