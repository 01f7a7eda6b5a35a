//! Tests of top-k sketches.
