//! `dovetail-check` on logs: statistics, and damage that is not a torn tail.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dovetail_aof::{ChecksumWriter, write};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::ShortError;

use super::{agrees_on_log, check, copy_of, file_in, file_of, with_log};

#[test]
#[ignore = "needs Redis 7.0"]
fn a_log_of_a_real_server_is_counted_command_by_command() -> Result<(), ShortError> {
    let (_server, folder) = with_log()?;
    let manifest = file_in(&folder, ".manifest")?;
    assert!(agrees_on_log(&manifest)?);
    let said = [
        "(base): intact",
        "snapshot, REDIS0010",
        "aof-base 1",
        "list 0 list",
        "(increment): intact",
        "1 transaction",
        "times: ",
        "SET ",
        "INCR 2",
        "SELECT 2",
        "MULTI 1",
        "EXEC 1",
    ];
    check(&[], &manifest)?.expect(0, &said)?;
    // A folder as argument means the manifest in it.
    check(&[], &folder)?.expect(0, &said)?;
    let json = check(&["--json"], &folder)?;
    json.expect(
        0,
        &[
            r#""form": "snapshot", "is_preallocated": false, "log": null"#,
            r#""role": "base", "snapshot": {"#,
            r#""form": "log", "is_preallocated": false, "log": {"#,
            r#""role": "increment", "snapshot": null"#,
            r#""transactions": 1"#,
            r#""count": 2, "name": "INCR""#,
        ],
    )?;
    Ok(())
}

#[test]
#[ignore = "needs Redis 7.0"]
fn commands_after_a_snapshot_preamble_are_checked() -> Result<(), ShortError> {
    let (_server, folder) = with_log()?;
    let mut old = fs::read(file_in(&folder, ".base.rdb")?).context("the base")?;
    let base = old.len();
    old.extend(fs::read(file_in(&folder, ".incr.aof")?).context("the increment")?);
    let (_dir, path) = file_of("appendonly.aof", &old)?;
    assert!(agrees_on_log(&path)?);
    let answer = check(&[], &path)?;
    answer.expect(
        0,
        &["appendonly.aof: intact", "snapshot, REDIS0010", "INCR 2"],
    )?;
    // The bytes after the snapshot are always read as a log.
    let mut damaged = old.clone();
    damaged[base] = b'x';
    let (_dir, path) = file_of("appendonly.aof", &damaged)?;
    assert!(!agrees_on_log(&path)?);
    let at = format!("Bad file format at offset {base}: a command was expected");
    let remedy = format!("aof-load-corrupt-tail-max-size {} ", old.len() - base);
    check(&[], &path)?.expect(1, &[&at, &remedy])?;
    // A truncated snapshot does not count as a torn tail.
    let (_dir, path) = file_of("appendonly.aof", &old[..base - 1])?;
    assert!(!agrees_on_log(&path)?);
    check(&["--fix", "--yes"], &path)?.expect(1, &["truncated", "Nothing was cut"])?;
    ensure_len(&path, base - 1)?;
    Ok(())
}

fn ensure_len(path: &Path, len: usize) -> Result<()> {
    let found = fs::metadata(path)?.len();
    ensure!(found == len as u64, "{found} bytes, not {len}");
    Ok(())
}

/// Damages a byte of the protocol framing in the middle of a log.
#[test]
#[ignore = "needs Redis 7.0"]
fn damage_in_the_middle_is_reported_and_never_truncated() -> Result<(), ShortError> {
    let (_server, folder) = with_log()?;
    let whole = fs::read(file_in(&folder, ".incr.aof")?).context("the increment")?;
    let dir = TempDir::new()?;
    let path = dir.path().join("damaged.aof");
    let frames = (0..whole.len() / 2).filter(|at| matches!(whole[*at], b'*' | b'$' | b'\n'));
    for at in frames {
        let mut damaged = whole.clone();
        damaged[at] = b'!';
        fs::write(&path, &damaged).context("writing")?;
        let is_whole = agrees_on_log(&path)?;
        // If the damage hits the end of an annotation, the annotation includes the next line.
        if is_whole {
            let line = whole[..at].rsplit(|byte| *byte == b'\n').next();
            assert!(line.is_some_and(|line| line.starts_with(b"#")), "byte {at}");
            continue;
        }
        let answer = check(&["--fix", "--yes"], &path)?;
        answer.expect(1, &["Bad file format at offset", "Nothing was cut"])?;
        assert_eq!(fs::read(&path).context("reading")?, damaged, "byte {at}");
    }
    Ok(())
}

/// A log with a checksum line after every command.
fn checksummed() -> Vec<u8> {
    let mut out = Vec::new();
    let mut checksum_writer = ChecksumWriter::new();
    for value in ["one", "two", "three"] {
        let from = out.len();
        write::command(&mut out, ["SET", "key", value]);
        checksum_writer.append_line(&mut out, from);
    }
    out
}

#[test]
#[ignore = "needs Redis 7.0"]
fn checksums_are_counted_and_verified() -> Result<(), ShortError> {
    let whole = checksummed();
    let (_dir, path) = file_of("sealed.aof", &whole)?;
    assert!(agrees_on_log(&path)?);
    let answer = check(&[], &path)?;
    answer.expect(
        0,
        &[
            "3 checksums (aof-checksum), all valid, of 95 bytes",
            "SET 3",
        ],
    )?;
    let found = whole.windows(3).position(|part| part == b"two");
    let at = found.context("the value is there")?;
    let mut damaged = whole;
    damaged[at] = b'T';
    let (_dir, path) = file_of("sealed.aof", &damaged)?;
    let answer = check(&["--fix", "--yes"], &path)?;
    let flaw = "their checksum is wrong";
    answer.expect(
        1,
        &[
            "Corrupt bytes from offset 64 to 95",
            flaw,
            "Nothing was cut",
        ],
    )?;
    answer.expect(1, &["1 checksum (aof-checksum)", "intact up to byte"])?;
    Ok(())
}

/// A way to damage a file.
type Damage<'a> = &'a dyn Fn(&Path) -> Result<()>;

#[test]
#[ignore = "needs Redis 7.0"]
fn missing_and_damaged_files_of_a_manifest_are_reported() -> Result<(), ShortError> {
    let (_server, folder) = with_log()?;
    let damages: [(&str, Damage<'_>, &str); 5] = [
        (
            ".incr.aof",
            &|path| Ok(fs::remove_file(path)?),
            "it does not exist",
        ),
        (
            ".base.rdb",
            &|path| Ok(fs::remove_file(path)?),
            "it does not exist",
        ),
        (".base.rdb", &|path| shorten(path, 1), "truncated"),
        (
            ".manifest",
            &|path| shorten(path, 1),
            "The AOF manifest file contains too long line (line 2",
        ),
        (
            ".manifest",
            &|path| Ok(fs::write(path, "file a seq 1 type x\n")?),
            "Unknown AOF file type (line 1: 'file a seq 1 type x')",
        ),
    ];
    for (suffix, damage, said) in damages {
        let copy = copy_of(&folder)?;
        damage(&file_in(copy.path(), suffix)?)?;
        let manifest = file_in(copy.path(), ".manifest")?;
        assert!(!agrees_on_log(&manifest)?, "{suffix}");
        check(&[], &manifest)?.expect(1, &[said])?;
        check(&["--fix", "--yes"], copy.path())?.expect(1, &["Nothing was cut"])?;
    }
    Ok(())
}

fn shorten(path: &Path, by: usize) -> Result<()> {
    let bytes = fs::read(path)?;
    fs::write(path, &bytes[..bytes.len() - by])?;
    Ok(())
}

#[test]
fn a_folder_without_an_aof_points_to_its_snapshot() -> Result<(), ShortError> {
    let (dir, snapshot) = file_of("dump.rdb", b"")?;
    let advice = format!("name its snapshot instead: {}", snapshot.display());
    check(&[], dir.path())?.expect(2, &[&advice])?;
    Ok(())
}

#[test]
fn a_folder_with_several_manifests_is_refused() -> Result<(), ShortError> {
    let dir = TempDir::new()?;
    check(&[], dir.path())?.expect(2, &["there is no manifest in this folder"])?;
    let write = |name: &str| fs::write(dir.path().join(name), "# This log has not begun.\n");
    write("a.manifest").context("writing")?;
    write("temp-a.manifest").context("writing")?;
    check(&[], dir.path())?.expect(0, &["a.manifest: intact"])?;
    write("b.manifest").context("writing")?;
    check(&[], dir.path())?.expect(2, &["several manifests", "a.manifest, b.manifest"])?;
    Ok(())
}

#[test]
#[ignore = "needs Redis 7.0"]
fn an_empty_log_is_valid() -> Result<(), ShortError> {
    let (_dir, path) = file_of("appendonly.aof", b"")?;
    assert!(agrees_on_log(&path)?);
    check(&["--fix"], &path)?.expect(0, &["Nothing to cut"])?;
    Ok(())
}

#[test]
fn a_log_with_a_command_of_a_missing_module_is_refused_with_advice() -> Result<(), ShortError> {
    let log = dovetail_tests::durable::records(&["SET a 1", "json.set doc $ 1", "DEL doc"]);
    let (_dir, path) = file_of("appendonly.aof", &log)?;
    check(&[], &path)?.expect(0, &["intact", "JSON.SET"])?;
    let log = dovetail_tests::durable::records(&["SET a 1", "graph.query g CREATE(a)"]);
    let (_dir, path) = file_of("appendonly.aof", &log)?;
    let named = "the command GRAPH.QUERY of the module 'graph'";
    check(&[], &path)?.expect(2, &[named, "BGREWRITEAOF"])?;
    Ok(())
}
