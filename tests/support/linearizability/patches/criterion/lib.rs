//! Replaces `criterion`, which porcupine-rs depends on but does not use.
