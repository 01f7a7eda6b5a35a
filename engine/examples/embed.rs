//! The engine as a library, without sockets, threads or a server process. The caller passes the
//! time.
//!
//!     cargo run -p dovetail-engine --example embed -- SET greeting hello EX 60 , TTL greeting
#![expect(
    clippy::disallowed_methods,
    reason = "this program is outside the engine and may read clocks"
)]

use dovetail_base::{Micros, Now};
use dovetail_engine::embed::Embedded;
use dovetail_engine::options;
use std::io::Write as _;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let began = Instant::now();
    let micros = |span: std::time::Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    let now = || Now {
        monotonic: Micros(micros(began.elapsed())),
        unix_us: micros(
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default(),
        ),
    };
    // The seed determines all random choices: the same calls at the same times get the same
    // replies.
    let mut engine = Embedded::new(options(1), now())?;
    let argv: Vec<String> = std::env::args().skip(1).collect();
    let mut out = std::io::stdout().lock();
    for request in argv.split(|arg| arg == ",") {
        let request: Vec<&[u8]> = request.iter().map(String::as_bytes).collect();
        if !request.is_empty() {
            out.write_all(&engine.call(now(), &request))?;
        }
    }
    Ok(())
}
