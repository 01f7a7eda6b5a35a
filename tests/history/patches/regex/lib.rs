//! Replaces `regex`, which porcupine-rs depends on but does not use.
//!
//! A patch applies to every crate, so this one cannot be empty: async-nats checks names and versions with ASCII patterns,
//! and rphonetic and env_filter have patterns in parts that Dovetail does not use. `regex-lite` has the same interface for those.

pub use regex_lite::*;
