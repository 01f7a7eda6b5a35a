#!/usr/bin/env bash
# porcupine-rs 0.3.0 (from crates.io).
#
# The checker has two functions with a timeout. `check_operations_info_timeout` also returns what is needed to draw the
# history. When the time is over, it stops the search, and takes the stopped search for a failed one. So a slow machine can
# make a correct server look wrong. Dovetail calls only `check_operations_timeout`.
#
# Seen: for a linearizable history and a timeout that is too short, the plain function returns Unknown and the other one
# Illegal. Expected by most: Unknown from both.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir -p src criterion/src
# The checker lists criterion as a dependency, but does not use it. An empty crate saves most of the build.
printf '[package]\nname = "criterion"\nversion = "0.8.2"\nedition = "2024"\n' > criterion/Cargo.toml
touch criterion/src/lib.rs
cat > Cargo.toml <<'END'
[package]
name = "finding"
edition = "2024"
[dependencies]
porcupine-rs = "=0.3.0"
[patch.crates-io]
criterion = { path = "criterion" }
[profile.dev]
debug = false
END
cat > src/main.rs <<'END'
use porcupine_rs::*;
use std::time::Duration;

/// Accepts every operation, and takes 10 ms for each.
#[derive(Clone)]
struct Slow;

impl Model for Slow {
    type State = ();
    type Op = ();
    type Metadata = ();
    fn init() {}
    fn step(_: &(), _: &()) -> (bool, ()) {
        std::thread::sleep(Duration::from_millis(10));
        (true, ())
    }
}

fn main() {
    let at = |n: i64| Operation::<Slow> { client_id: None, call_time: 2 * n, return_time: 2 * n + 1, op: (), metadata: None };
    let history: Vec<_> = (0..200).map(at).collect();
    let short = Duration::from_millis(20);
    let (with_info, _) = check_operations_info_timeout(&history, short);
    println!("{} {:?} {with_info:?}", check_operations(&history), check_operations_timeout(&history, short));
}
END
seen=$(cargo run --quiet)
echo "linearizable, with a timeout, with a timeout and info: $seen"
[ "$seen" = "true Unknown Illegal" ]
