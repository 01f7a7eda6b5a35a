//! `dovetail-check` repairs: it truncates logs with a torn tail, or at a timestamp, after asking.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use dovetail_aof::write;
use dovetail_tests::durable::{aof_folder, setup, start_in_dir, write_aof};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::ShortError;

use super::{
    agrees_on_log, check, check_answering, copy_of, file_in, file_of, run_redis_checker, with_log,
};

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("reading {}", path.display()))
}

/// Tries logs that end at every possible offset.
#[test]
#[ignore = "needs Redis 7.0"]
fn a_torn_tail_is_truncated_where_redis_check_aof_truncates_it() -> Result<(), ShortError> {
    let (_server, folder) = with_log()?;
    let whole = read(&file_in(&folder, ".incr.aof")?)?;
    let dir = TempDir::new()?;
    let ours = dir.path().join("ours.aof");
    let theirs = dir.path().join("theirs.aof");
    let ends = (0..whole.len()).step_by(5).map(|end| whole[..end].to_vec());
    let zeros = [1, 100, 5000].map(|zeros| [whole.clone(), vec![0; zeros]].concat());
    for torn in ends.chain(zeros) {
        for path in [&ours, &theirs] {
            fs::write(path, &torn).context("writing")?;
        }
        let last = torn.rsplit(|byte| *byte == b'\n').next().unwrap_or(&[]);
        if last.starts_with(b"#") {
            // Redis accepts a torn annotation and appends the next command to it.
            check(&["--fix", "--yes"], &ours)?.expect(0, &["To be removed: "])?;
            assert_eq!(read(&ours)?, &torn[..torn.len() - last.len()]);
            continue;
        }
        let is_whole = agrees_on_log(&ours)?;
        let answer = check(&["--fix", "--yes"], &ours)?;
        let run_redis_checker = run_redis_checker("redis-check-aof", &["--fix"], &theirs, "y\n")?;
        assert_eq!(
            (answer.code, run_redis_checker.code),
            (0, 0),
            "{}",
            answer.shown()
        );
        let said = if is_whole {
            "Nothing to cut."
        } else {
            "Checked again:"
        };
        assert!(answer.has_words(said), "{}", answer.shown());
        assert_eq!(read(&ours)?, read(&theirs)?, "of {} bytes", torn.len());
        assert!(agrees_on_log(&ours)?);
    }
    Ok(())
}

const TORN: &[u8] = b"*2\r\n$3\r\nDEL\r\n$1\r\na\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nval";
const CUT: usize = 20;

#[test]
fn a_file_is_truncated_only_after_the_answer_yes() -> Result<(), ShortError> {
    for answer in ["", "n\n", "\n", "no\n", "q\n"] {
        let (_dir, path) = file_of("torn.aof", TORN)?;
        let answer = check_answering(&["--fix"], &path, answer)?;
        answer.expect(
            1,
            &[
                "torn.aof: torn: it ends within a record (the complete records end at byte 20)",
                "--fix cuts it to 20 bytes and removes 27",
                "To be removed: 27 bytes, from byte 20 on: SET k val... (5 bytes)",
                "will have 20 bytes instead of 47. Continue? [y/N]:",
                "Nothing was cut.",
            ],
        )?;
        assert_eq!(read(&path)?, TORN);
    }
    for (args, answer) in [
        (&["--fix"][..], "y\n"),
        (&["--fix"], "Y"),
        (&["--fix", "--yes"], ""),
        (&["--fix", "-y"], "n\n"),
    ] {
        let (_dir, path) = file_of("torn.aof", TORN)?;
        let answer = check_answering(args, &path, answer)?;
        let asks = args.len() == 1;
        assert_eq!(answer.has_words("Continue?"), asks, "{}", answer.shown());
        answer.expect(0, &["Cut to 20 bytes", "torn.aof: intact"])?;
        assert_eq!(read(&path)?, &TORN[..CUT]);
        // The second run finds nothing to repair.
        check(&["--fix"], &path)?.expect(0, &["Nothing to cut."])?;
    }
    Ok(())
}

#[test]
fn with_json_output_questions_go_to_standard_error() -> Result<(), ShortError> {
    let (_dir, path) = file_of("torn.aof", TORN)?;
    let answer = check_answering(&["--json", "--fix"], &path, "n\n")?;
    answer.expect(1, &[r#""not_cut": "the answer was not yes""#])?;
    answer.expect(
        1,
        &[r#""tail": { "bytes_cut": 27, "cut": 20, "ends": "record""#],
    )?;
    let is_apart = answer.err.contains("Continue? [y/N]:") && !answer.out.contains("Continue?");
    assert!(is_apart, "{}", answer.shown());
    let answer = check_answering(&["--json", "--fix"], &path, "y\n")?;
    answer.expect(
        0,
        &[
            r#""cut": { "from": 47"#,
            r#""to": 20 }"#,
            r#""verdict": "intact""#,
        ],
    )?;
    Ok(())
}

/// With a damaged length, the rest of the file looks like a torn tail, although it contains commands.
#[test]
#[ignore = "needs Redis 7.0"]
fn a_damaged_length_is_not_truncated_without_a_question() -> Result<(), ShortError> {
    let mut bytes =
        b"*2\r\n$3\r\nDEL\r\n$1\r\na\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$9999\r\nvalue\r\n".to_vec();
    write::command(&mut bytes, ["SET", "l", "value"]);
    write::command(&mut bytes, ["SET", "m", "value"]);
    let (_dir, path) = file_of("log.aof", &bytes)?;
    assert!(!agrees_on_log(&path)?);
    let doubt = "the record at byte 20 is incomplete, but contains 2 complete commands from byte";
    check(&["--fix", "--yes"], &path)?.expect(1, &["Nothing was cut", doubt])?;
    assert_eq!(read(&path)?, bytes);
    let answer = check_answering(&["--fix"], &path, "y\n")?;
    answer.expect(0, &["WARNING: probably more than a torn tail", doubt])?;
    assert_eq!(read(&path)?, &bytes[..20]);
    Ok(())
}

#[test]
#[ignore = "needs Redis 7.0"]
fn only_the_last_file_of_a_manifest_is_truncated() -> Result<(), ShortError> {
    let (_server, folder) = with_log()?;
    let torn = copy_of(&folder)?;
    let last = file_in(torn.path(), ".incr.aof")?;
    let whole = read(&last)?;
    fs::write(&last, &whole[..whole.len() - 3]).context("writing")?;
    let manifest = file_in(torn.path(), ".manifest")?;
    assert!(!agrees_on_log(&manifest)?);
    check(&[], torn.path())?.expect(1, &["(base): intact", "(increment): torn"])?;
    check(&["--fix", "--yes"], torn.path())?.expect(0, &["To be removed", "SET last"])?;
    assert!(agrees_on_log(&manifest)?);
    // If another file follows in the manifest, the same damage is not a torn tail.
    fs::write(&last, &whole[..whole.len() - 3]).context("writing")?;
    let name = last
        .file_name()
        .context("a name")?
        .to_string_lossy()
        .into_owned();
    let text = String::from_utf8_lossy(&read(&manifest)?).into_owned();
    let more = text + "file more.aof seq 77 type i\n";
    fs::write(&manifest, more).context("writing")?;
    fs::write(torn.path().join("more.aof"), "").context("writing")?;
    assert!(!agrees_on_log(&manifest)?);
    let damage = "it ends within a record";
    let answer = check(&["--fix", "--yes"], &manifest)?;
    answer.expect(1, &[&name, damage, "more files follow", "Nothing was cut"])?;
    // The same holds if the file itself is given instead of the manifest.
    let answer = check(&["--fix", "--yes"], &last)?;
    answer.expect(1, &["Nothing was cut", "is not the last file that"])?;
    assert_eq!(read(&last)?.len(), whole.len() - 3);
    Ok(())
}

/// A log with a timestamp before every command, one per second, from 100 on.
fn timed(count: i64) -> Vec<u8> {
    let mut out = Vec::new();
    for second in 0..count {
        write::timestamp(&mut out, 100 + second);
        write::command(&mut out, ["INCR", "key"]);
    }
    out
}

#[test]
#[ignore = "needs Redis 7.0"]
fn truncating_at_a_timestamp_gives_the_same_log_as_redis() -> Result<(), ShortError> {
    let whole = timed(10);
    for until in [100_i64, 104, 108, 109, 500] {
        let (_dir, ours) = file_of("log.aof", &whole)?;
        let (_dir, theirs) = file_of("log.aof", &whole)?;
        let time = until.to_string();
        let args = ["--truncate-to-timestamp", &time, "--yes"];
        let answer = check(&args, &ours)?;
        run_redis_checker("redis-check-aof", &args[..2], &theirs, "")?.expect(0, &[])?;
        assert_eq!(read(&ours)?, read(&theirs)?, "until {until}");
        assert_eq!(read(&ours)?, timed(until.min(109) - 99), "until {until}");
        let said = if until < 109 {
            "To be removed"
        } else {
            "Nothing to cut."
        };
        answer.expect(0, &[said])?;
    }
    Ok(())
}

#[test]
fn truncating_at_a_timestamp_asks_first_and_the_answer_no_fails() -> Result<(), ShortError> {
    let whole = timed(3);
    let (_dir, path) = file_of("log.aof", &whole)?;
    let args = ["--truncate-to-timestamp", "101"];
    for answer in ["", "n\n"] {
        let answer = check_answering(&args, &path, answer)?;
        answer.expect(
            2,
            &["#TS:102 INCR key", "Continue? [y/N]:", "Nothing was cut."],
        )?;
        assert_eq!(read(&path)?, whole);
    }
    check_answering(&args, &path, "y\n")?.expect(0, &["log.aof: intact"])?;
    assert_eq!(read(&path)?, timed(2));
    Ok(())
}

#[test]
fn files_that_cannot_be_truncated_at_a_timestamp_are_refused() -> Result<(), ShortError> {
    let args = ["--truncate-to-timestamp", "50", "--yes"];
    let mut plain = Vec::new();
    write::command(&mut plain, ["INCR", "key"]);
    let cases: [(&str, Vec<u8>, i32, &str); 4] = [
        ("log.aof", timed(3), 2, "nothing would be left"),
        (
            "log.aof",
            plain.clone(),
            2,
            "there are no timestamps in the log",
        ),
        (
            "dump.rdb",
            b"REDIS0001\xff".to_vec(),
            2,
            "there are no commands",
        ),
        (
            "log.aof",
            [b"nonsense".to_vec(), timed(3)].concat(),
            2,
            "has other damage than a torn tail: damaged",
        ),
    ];
    for (name, bytes, code, said) in cases {
        let (_dir, path) = file_of(name, &bytes)?;
        check(&args, &path)?.expect(code, &["Nothing was cut", said])?;
        assert_eq!(read(&path)?, bytes);
    }
    // Damage after the timestamp is truncated with the rest.
    let (_dir, path) = file_of("log.aof", &[timed(3), b"nonsense".to_vec()].concat())?;
    let args = ["--truncate-to-timestamp", "101", "--yes"];
    check(&args, &path)?.expect(0, &["Bad file format", "log.aof: intact"])?;
    assert_eq!(read(&path)?, timed(2));
    Ok(())
}

/// A server that stops during a rewrite leaves several incremental files.
#[test]
fn truncating_at_a_timestamp_removes_the_later_files() -> Result<(), ShortError> {
    let first = timed(5);
    let second = &timed(10)[first.len()..];
    let manifest = format!(
        "file 1.aof seq 1 type i bytes {}\nfile 2.aof seq 2 type i\n",
        first.len()
    );

    for until in [102, 104, 107] {
        let dir = TempDir::new()?;
        write_aof(
            dir.path(),
            &manifest,
            &[("1.aof", &first), ("2.aof", second)],
        )?;
        let args = ["--truncate-to-timestamp", &until.to_string(), "--yes"];
        check(&args, dir.path())?.expect(0, &["To be removed"])?;
        assert_eq!(aof_folder(dir.path()).join("2.aof").exists(), until >= 104);

        let launch = setup(0)?.launch().option("appendonly", "yes");
        let server = start_in_dir(&launch, dir)?;
        let count = server.client()?.say("GET key")?.text();
        assert_eq!(count, (until - 99).to_string());
    }
    Ok(())
}

#[test]
fn truncating_to_a_time_before_the_last_rewrite_is_refused() -> Result<(), ShortError> {
    let manifest = "file base.aof seq 2 type b\nfile incr.aof seq 2 type i\n";
    let base = [b"#note\r\n".to_vec(), timed(1)].concat();
    let dir = TempDir::new()?;
    write_aof(
        dir.path(),
        manifest,
        &[("base.aof", &base), ("incr.aof", &timed(3))],
    )?;

    let answer = check(&["--truncate-to-timestamp", "99", "--yes"], dir.path())?;
    answer.expect(2, &["Nothing was cut", "the first timestamp is 100"])?;
    assert_eq!(read(&aof_folder(dir.path()).join("incr.aof"))?, timed(3));
    Ok(())
}
