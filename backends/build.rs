//! Names the conditions on which the code depends: `cfg(portable)` and `cfg(jemalloc)` (decision 0063), and `cfg(unoptimized)`.
//!
//! `DOVETAIL_PORTABLE=1` selects the portable fallbacks on Linux, for tests. It is no Cargo feature, because it turns off
//! epoll, `io_uring` and jemalloc, and a feature may only add.

use std::env;

fn main() {
    println!("cargo::rerun-if-env-changed=DOVETAIL_PORTABLE");
    println!("cargo::rustc-check-cfg=cfg(portable, jemalloc, unoptimized)");

    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux");
    let wants_fallbacks = env::var("DOVETAIL_PORTABLE").is_ok_and(|value| value == "1");
    if !is_linux || wants_fallbacks {
        println!("cargo::rustc-cfg=portable");
    } else if env::var_os("CARGO_FEATURE_JEMALLOC").is_some() {
        println!("cargo::rustc-cfg=jemalloc");
    }

    if env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
        println!("cargo::rustc-cfg=unoptimized");
    }
}
