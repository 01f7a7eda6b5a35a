//! The transcripts that need a server with an optional cargo feature.

#![cfg(any(feature = "chinese", feature = "phonetic"))]

use anyhow::Result;
use dovetail_tests::{Setup, one_poller, transcript};

one_poller! {
    #[cfg(feature = "chinese")]
    chinese_is_split_into_words,
    #[cfg(feature = "phonetic")]
    words_that_sound_alike_are_found,
}

#[cfg(feature = "phonetic")]
fn words_that_sound_alike_are_found(setup: &Setup) -> Result<()> {
    transcript::run(setup, "server/search/phonetic.txt")
}

#[cfg(feature = "chinese")]
fn chinese_is_split_into_words(setup: &Setup) -> Result<()> {
    transcript::run(setup, "server/search/chinese.txt")
}
