//! The comparison `eviction` sets the strategies apart, also with the policy of this crate.

#[path = "../../tests/common/eviction.rs"]
mod common;

use common::{harm, run};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-plugins");

#[test]
fn volatile_strategies_evict_and_spare_the_permanent_keys() {
    let text = run("requests=2k bytes=8k share=20", "");

    assert_eq!(harm(&text, "noeviction"), [true, false], "{text}");
    for name in ["lru", "random", "ttl", "two-choices"] {
        assert_eq!(
            harm(&text, &format!("volatile-{name}")),
            [false, false],
            "{text}"
        );
    }
    for name in ["lru", "random", "two-choices"] {
        assert_eq!(
            harm(&text, &format!("allkeys-{name}")),
            [false, true],
            "{text}"
        );
    }
}
