//! Names the two conditions on which the code depends: `cfg(portable)` and `cfg(jemalloc)` (decision 0063).

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(portable, jemalloc)");

    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux");
    if !is_linux || env::var_os("CARGO_FEATURE_PORTABLE").is_some() {
        println!("cargo::rustc-cfg=portable");
    } else if env::var_os("CARGO_FEATURE_JEMALLOC").is_some() {
        println!("cargo::rustc-cfg=jemalloc");
    }
}
