//! The dataset: documents that must survive every round, and cache entries on which some jobs work.

use std::sync::LazyLock;

use anyhow::{Result, ensure};
use dovetail_tests::Client;
use dovetail_tests::value::request;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// Together, they exceed the 512 MB above which a snapshot does not fork.
pub(crate) const DOCUMENTS: usize = 56_000;
const BODY_BYTES: usize = 10_000;
const TITLE_WORDS: usize = 12;

const CACHE_ENTRIES: usize = 200_000;
const ENTRY_BYTES: usize = 2000;

/// The largest value for which the sizing rule holds.
pub(crate) const LARGEST_BYTES: usize = 32 << 20;

/// Random letters, which hardly compress. Each `variant` gives other ones.
pub(crate) fn letters(len: usize, variant: usize) -> &'static [u8] {
    const VARIANTS: usize = 1 << 20;
    static LETTERS: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut rng = SmallRng::seed_from_u64(1);
        let block = Vec::from_iter((0..VARIANTS).map(|_| rng.random_range(b'0'..=b'z')));
        block.repeat(LARGEST_BYTES / VARIANTS + 1)
    });
    &LETTERS[variant * 7919 % VARIANTS..][..len]
}

/// Encodes a request whose arguments are the words of `line`.
pub(crate) fn command(line: &str) -> Vec<u8> {
    request(&Vec::from_iter(line.split(' ')))
}

/// Encodes a request whose arguments are the words of `line`, and then `value`.
pub(crate) fn command_with(line: &str, value: &[u8]) -> Vec<u8> {
    let words = line.split(' ').map(str::as_bytes);
    request(&Vec::from_iter(words.chain([value])))
}

/// Sends `count` requests in pipelines. Fails if a reply is an error.
pub(crate) fn send_all(
    client: &mut Client,
    count: usize,
    nth_request: impl Fn(usize) -> Vec<u8>,
) -> Result<()> {
    const DEPTH: usize = 200;
    for first in (0..count).step_by(DEPTH) {
        let requests = Vec::from_iter((first..count).take(DEPTH).map(&nth_request));
        client.send_raw(&requests.concat())?;
        for reply in client.read_many(requests.len())? {
            ensure!(!reply.is_error(), "a request fails: {reply}");
        }
    }
    Ok(())
}

pub(crate) fn add_documents(client: &mut Client) -> Result<()> {
    send_all(client, DOCUMENTS, |nth| {
        let words = (1..=TITLE_WORDS).map(|word| format!("w{}", nth * word % 9973));
        let title = Vec::from_iter(words).join(",");
        let line = format!("HSET doc:{nth} visits 0 title {title} body");
        command_with(&line, letters(BODY_BYTES, nth))
    })
}

/// Fails unless all documents exist, and their counters add up to the acknowledged `visits`. That number is unknown if
/// the writer has lost its connection.
pub(crate) fn check_documents(client: &mut Client, visits: Option<u64>) -> Result<()> {
    const DEPTH: usize = 1000;
    let mut lost = 0;
    let mut counted = 0;
    for first in (0..DOCUMENTS).step_by(DEPTH) {
        let reads =
            (first..first + DEPTH).map(|nth| command(&format!("HMGET doc:{nth} title visits")));
        client.send_raw(&Vec::from_iter(reads).concat())?;

        for reply in client.read_many(DEPTH)? {
            ensure!(!reply.is_error(), "a read fails: {reply}");
            // A visit creates a lost document again, but without its title.
            match reply.elements() {
                [title, visits] if !title.is_null() => counted += visits.text().parse::<u64>()?,
                _ => lost += 1,
            }
        }
    }

    ensure!(lost == 0, "{lost} of {DOCUMENTS} documents are lost");
    if let Some(visits) = visits {
        ensure!(
            counted == visits,
            "the counters show {counted} writes, but {visits} were acknowledged"
        );
    }
    Ok(())
}

/// Adds keys with a long TTL. They do not all fit beside the documents.
pub(crate) fn add_cache_entries(client: &mut Client) -> Result<()> {
    send_all(client, CACHE_ENTRIES, |nth| {
        command_with(
            &format!("SETEX cache:{nth} 86400"),
            letters(ENTRY_BYTES, nth),
        )
    })
}

/// Deletes four of every five cache entries, which leaves their pages mostly empty.
pub(crate) fn thin_out_cache_entries(client: &mut Client) -> Result<()> {
    send_all(client, CACHE_ENTRIES / 5, |group| {
        let keys = (1..5).map(|nth| format!(" cache:{}", 5 * group + nth));
        command(&format!("DEL{}", String::from_iter(keys)))
    })
}
