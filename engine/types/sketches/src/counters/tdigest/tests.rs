//! Tests of t-digests.
