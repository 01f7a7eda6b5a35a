//! A file whose version is too new stops the server and `dovetail-check`. Both name the file, and change nothing.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dovetail_base::crc64::checksum;
use dovetail_tests::durable::refused;
use dovetail_tests::setup::ShortError;

use super::fixture::{Fixture, read_files};

/// Writes `new` over the last `old` in the file of `case` that has the `extension`. The refusal must have the `words`.
fn expect_refusal(case: &str, extension: &str, [old, new]: [&[u8]; 2], words: &str) -> Result<()> {
    let copy = Fixture::of("86fe5feca", case).copy()?;
    let mut files = read_files(copy.dir.path())?;
    let has_extension = |path: &Path| path.extension().is_some_and(|it| it == extension);
    let (path, bytes) = files
        .iter_mut()
        .find(|(path, _)| has_extension(path))
        .context("the file")?;
    let path = path.clone();

    let at = bytes
        .windows(old.len())
        .rposition(|it| it == old)
        .context("the version")?;
    bytes[at..][..new.len()].copy_from_slice(new);
    if extension != "aof" {
        let (contents, sum) = bytes.split_last_chunk_mut().context("a checksum")?;
        *sum = checksum(contents).to_le_bytes();
    }
    fs::write(copy.dir.path().join(&path), bytes)?;

    let name = path.file_name().context("a name")?.display().to_string();
    let checked = path.iter().next().context("a path")?.display().to_string();
    let (said, is_done) = copy.check(&["--fix", "--yes", &checked])?;
    ensure!(
        !is_done && said.contains(&name) && said.contains(words),
        "{said}"
    );

    let launch = copy
        .launch()?
        .option("aof-load-corrupt-tail-max-size", "1000000");
    let refusal = refused(&launch, copy.dir)?;
    ensure!(
        refusal.log.contains(&name) && refusal.log.contains(words),
        "{}",
        refusal.log
    );
    ensure!(
        read_files(refusal.dir.path())? == files,
        "the files have changed"
    );
    Ok(())
}

/// Each row is a test: the case, the extension of the file, its version, a later one, and the words of the refusal.
macro_rules! refusals {
    ($($name:ident: $case:literal, $extension:literal, $old:literal => $new:literal, $words:literal;)+) => { $(
        #[test]
        fn $name() -> Result<(), ShortError> {
            Ok(expect_refusal($case, $extension, [$old, $new], $words)?)
        }
    )+ };
}

refusals! {
    snapshot: "snapshot_redis8", "rdb", b"REDIS0012" => b"REDIS0099", "REDIS0099";
    valkey_snapshot: "snapshot_valkey9", "rdb", b"VALKEY080" => b"VALKEY099", "VALKEY099";
    base_file: "hybrid_killed", "rdb", b"REDIS0017" => b"REDIS0099", "REDIS0099";
    footer: "direct_killed", "aof", b"DVTLEND2" => b"DVTLEND9", "DVTLEND9";
    checkpoint: "checkpoint_killed", "checkpoint", b"DOVETAIL3" => b"DOVETAIL9", "the format of this checkpoint";
    compression_table: "checkpoint_killed", "checkpoint", b"DVTCOMP2" => b"DVTCOMP9", "DVTCOMP9";
    cold_index: "checkpoint_killed", "checkpoint", b"DVTCOLD2" => b"DVTCOLD9", "DVTCOLD9";
    page_directory: "checkpoint_stopped", "checkpoint", b"\x01\x01\x06sparse" => b"\x09", "the version 9";
}
