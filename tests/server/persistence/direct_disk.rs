//! Operating the disk `direct`: crashed folders, damage, a second server, and a full disk.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::durable::{
    Start, aof_folder, await_child, last_increment, refused, send_signal, setup, start_in,
    start_in_dir, stop,
};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::{run, run_any};
use dovetail_tests::setup::{ShortError, checker};
use dovetail_tests::value::Value;
use dovetail_tests::{Launch, Server, until};

use crate::disk_errors::{Mount, random_text};
use crate::startup::run_advice;

const ORDERS: usize = 100;
const OTHER_FILE_SYSTEM: &str = "works only on ext4 and XFS";

fn on_disk(disk: &str) -> Result<Launch> {
    let launch = setup(0)?.launch().option("appendonly", "yes");
    Ok(launch.option("appendfsync", "always").option("disk", disk))
}

/// Whether `direct` starts in the temporary folder of this machine, which may be on any file system.
pub(crate) fn is_available() -> Result<bool> {
    match start_in(&on_disk("direct")?, TempDir::new()?)? {
        Start::Up(_) => Ok(true),
        Start::Refused(refusal) if refusal.log.contains(OTHER_FILE_SYSTEM) => Ok(false),
        Start::Refused(refusal) => bail!("{}", refusal.log),
    }
}

/// Makes tests of the cases, which have nothing to check where `direct` does not start.
macro_rules! where_available {
    ($(#[$needs:meta] $($case:ident),+;)+) => {
        mod where_available { $($(
            #[test]
            #[$needs]
            fn $case() -> Result<(), super::ShortError> {
                if super::is_available()? {
                    super::$case()?;
                }
                Ok(())
            }
        )+)+ }
    };
}

where_available! {
    #[ignore = "needs io_uring and direct I/O"]
    a_copy_of_a_crashed_folder_is_intact_for_every_disk_and_the_checker,
    a_torn_value_is_never_loaded,
    a_changed_write_before_later_ones_stops_the_start_and_the_advice_works,
    a_hole_before_later_writes_stops_the_start_and_the_advice_works,
    a_changed_length_does_not_pass_for_a_torn_write,
    a_start_on_a_hard_linked_copy_leaves_the_original_alone,
    the_checker_asks_for_the_manifest_of_a_lone_file,
    the_second_server_in_a_folder_is_refused_if_either_uses_direct,
    the_checker_reads_the_folder_of_a_running_server_but_does_not_cut_it,
    a_child_of_a_killed_server_does_not_hold_the_folder;
    #[ignore = "needs io_uring, direct I/O and Redis 7.0"]
    redis_loads_a_crashed_folder_after_one_command;
}

/// Writes [`ORDERS`] keys, one at a time.
fn write_orders(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    (0..ORDERS).try_for_each(|n| client.expect(&format!("SET order:{n} pending"), "+OK\r\n"))
}

fn orders(server: &Server) -> Result<usize> {
    let keys = server.client()?.say("KEYS order:*")?;
    Ok(keys.items().context("the keys")?.len())
}

/// The folder of a killed server that has stored a binary value, and then the orders.
fn crashed_with_orders() -> Result<TempDir> {
    let server = on_disk("direct")?.start()?;
    server.client()?.call(&["SET", "picture", "\0\x01PIXELS"])?;
    write_orders(&server)?;
    Ok(server.into_dir())
}

/// Copies the AOF with `tar`, which keeps only names and bytes.
fn copy_of(dir: &TempDir) -> Result<TempDir> {
    let copy = TempDir::new()?;
    let script = r#"tar -cf - -C "$0" appendonlydir | tar -xf - -C "$1""#;
    let mut shell = Command::new("sh");
    run(
        shell.args(["-c", script]).arg(dir.path()).arg(copy.path()),
        b"",
    )?;
    Ok(copy)
}

/// Runs `dovetail-check` on the AOF. Returns its output, and whether it has succeeded.
fn check(args: &[&str], dir: &Path) -> Result<(String, bool)> {
    let mut command = Command::new(checker()?);
    run_any(command.args(args).arg(aof_folder(dir)), b"")
}

/// Changes the bytes of the last file. `edit` gets them from the last `marker` on.
fn damage(dir: &TempDir, marker: &[u8], edit: impl FnOnce(&mut [u8])) -> Result<()> {
    let path = last_increment(dir.path())?;
    let mut bytes = fs::read(&path)?;
    let at = bytes.windows(marker.len()).rposition(|it| it == marker);
    edit(&mut bytes[at.context("the marker")?..]);
    Ok(fs::write(path, bytes)?)
}

/// The rest of the line after `start`.
fn after<'t>(text: &'t str, start: &str) -> Result<&'t str> {
    let rest = text.split_once(start).with_context(|| text.to_owned())?.1;
    Ok(rest.lines().next().unwrap_or_default())
}

fn a_copy_of_a_crashed_folder_is_intact_for_every_disk_and_the_checker() -> Result<()> {
    let crashed = crashed_with_orders()?;
    let (said, is_intact) = check(&[], copy_of(&crashed)?.path())?;
    ensure!(is_intact && said.contains("preallocated"), "{said}");

    for disk in ["system", "direct"] {
        let strict = on_disk(disk)?.option("aof-load-truncated", "no");
        let server = start_in_dir(&strict, copy_of(&crashed)?)?;
        ensure!(orders(&server)? == ORDERS, "{disk}");

        server.client()?.expect("SET order:next 1", "+OK\r\n")?;
        let server = start_in_dir(&strict, server.into_dir())?;
        ensure!(orders(&server)? == ORDERS + 1, "{disk}");
    }
    Ok(())
}

fn redis_loads_a_crashed_folder_after_one_command() -> Result<()> {
    let dir = crashed_with_orders()?;
    let (said, is_done) = check(&["--fix"], dir.path())?;
    ensure!(is_done, "{said}");

    let redis = launch_redis7()?.option("appendonly", "yes");
    let redis = start_in_dir(&redis.option("aof-load-truncated", "no"), dir)?;
    ensure!(orders(&redis)? == ORDERS);
    Ok(())
}

fn a_torn_value_is_never_loaded() -> Result<()> {
    // Only a write with a zero of its own is described by the footer.
    for first in ["new", "new\0"] {
        let server = on_disk("direct")?.start()?;
        let mut client = server.client()?;
        client.expect("SET contract old", "+OK\r\n")?;
        client.call(&["SET", "contract", &format!("{first}{}", "x".repeat(4000))])?;
        let torn = server.into_dir();
        damage(&torn, b"new", |value| value[1000..1600].fill(0))?;

        let dropping_all = on_disk("system")?.option("aof-load-corrupt-tail-max-size", "9000000");
        let server = start_in_dir(&dropping_all, copy_of(&torn)?)?;
        server.client()?.expect("GET contract", "$3\r\nold\r\n")?;

        // A strict server changes nothing, and neither does a conversion lose the write silently.
        let strict = on_disk("direct")?.option("aof-load-truncated", "no");
        let before = fs::read(last_increment(torn.path())?)?;
        let refusal = refused(&strict, torn)?;
        ensure!(fs::read(last_increment(refusal.dir.path())?)? == before);
        let mut convert = Command::new(checker()?);
        convert.args(["--convert", "redis7", "appendonlydir", "converted"]);
        let (said, is_done) = run_any(convert.current_dir(refusal.dir.path()), b"")?;
        ensure!(!is_done && said.contains("incomplete write"), "{said}");

        run_advice(&refusal.log)?;
        let server = start_in_dir(&strict, refusal.dir)?;
        server.client()?.expect("GET contract", "$3\r\nold\r\n")?;
    }
    Ok(())
}

fn a_changed_write_before_later_ones_stops_the_start_and_the_advice_works() -> Result<()> {
    let server = on_disk("direct")?.start()?;
    let mut client = server.client()?;
    client.expect("SET before 1", "+OK\r\n")?;
    client.call(&["SET", "picture", "\0\x01PIXELS"])?;
    client.expect("SET after 1", "+OK\r\n")?;
    let dir = server.into_dir();
    damage(&dir, b"PIXELS", |pixels| pixels[0] ^= 1)?;

    let (said, is_done) = check(&["--fix", "--yes"], dir.path())?;
    ensure!(!is_done && said.contains("a confirmed write"), "{said}");

    let file = fs::read(last_increment(dir.path())?)?;
    let refusal = refused(&on_disk("system")?, dir)?;
    let amount = after(&refusal.log, "which are ")?.split(' ').next();
    let lost: usize = amount.unwrap_or_default().parse()?;
    run_advice(&refusal.log)?;

    let kept = fs::read(last_increment(refusal.dir.path())?)?.len();
    ensure!(
        file[kept + lost] == 0 && file[kept..kept + lost].windows(5).any(|it| it == b"after"),
        "{}",
        refusal.log
    );
    let server = start_in_dir(&on_disk("direct")?, refusal.dir)?;
    server.client()?.expect("KEYS *", "*1\r\n$6\r\nbefore\r\n")
}

fn a_hole_before_later_writes_stops_the_start_and_the_advice_works() -> Result<()> {
    let dir = crashed_with_orders()?;
    damage(&dir, b"order:20\r\n", |order| order[..512].fill(0))?;
    let (said, _) = check(&[], dir.path())?;

    let refusal = refused(&on_disk("direct")?, dir)?;
    let size = after(&refusal.log, "the tail has ")?
        .split(' ')
        .next()
        .unwrap_or_default();
    ensure!(said.contains(&format!("-max-size {size} ")), "{said}");
    let dropping = on_disk("direct")?.option("aof-load-corrupt-tail-max-size", size);
    ensure!(orders(&start_in_dir(&dropping, refusal.dir)?)? == 20);
    Ok(())
}

fn a_changed_length_does_not_pass_for_a_torn_write() -> Result<()> {
    // Without checksums, only the footer can show that two digits have changed.
    let server = on_disk("direct")?.option("aof-checksum", "no").start()?;
    server
        .client()?
        .call(&["SET", "page", &"x".repeat(10_000)])?;
    write_orders(&server)?;
    let dir = server.into_dir();
    damage(&dir, b"$10000", |length| length[1..3].fill(b'9'))?;

    let (said, is_done) = check(&["--fix", "--yes"], dir.path())?;
    ensure!(!is_done && said.contains("a confirmed write"), "{said}");
    let refusal = refused(&on_disk("direct")?, dir)?;
    let again = refused(&on_disk("system")?, refusal.dir)?;
    ensure!(again.log.contains("a confirmed write"), "{}", again.log);
    Ok(())
}

fn a_start_on_a_hard_linked_copy_leaves_the_original_alone() -> Result<()> {
    let original = on_disk("direct")?.start()?;
    write_orders(&original)?;
    let before = fs::read(last_increment(original.dir())?)?;

    let clone = TempDir::new()?;
    let mut link = Command::new("cp");
    run(
        link.arg("-al")
            .arg(aof_folder(original.dir()))
            .arg(clone.path()),
        b"",
    )?;
    ensure!(orders(&start_in_dir(&on_disk("system")?, clone)?)? == ORDERS);
    ensure!(fs::read(last_increment(original.dir())?)? == before);
    Ok(())
}

fn the_checker_asks_for_the_manifest_of_a_lone_file() -> Result<()> {
    let crashed = crashed_with_orders()?;
    let lone = crashed.path().join("lone.aof");
    fs::copy(last_increment(crashed.path())?, &lone)?;

    let (said, _) = run_any(Command::new(checker()?).arg(lone), b"")?;
    ensure!(
        said.contains("manifest") && !said.contains("-max-size"),
        "{said}"
    );
    Ok(())
}

/// Starts a second server on the folder of `first`. Returns whether it has started.
fn starts_beside(first: &Server, second: Launch) -> Result<bool> {
    let second = second.option("dir", &first.dir().to_string_lossy());
    match start_in(&second, TempDir::new()?)? {
        Start::Up(_) => Ok(true),
        Start::Refused(refusal) if refusal.log.contains("in use by another server") => Ok(false),
        Start::Refused(refusal) => bail!("{}", refusal.log),
    }
}

fn the_second_server_in_a_folder_is_refused_if_either_uses_direct() -> Result<()> {
    for disks in [
        ["direct", "direct"],
        ["direct", "system"],
        ["system", "direct"],
    ] {
        let first = on_disk(disks[0])?.start()?;
        write_orders(&first)?;
        let impatient = on_disk(disks[1])?.option("aof-lock-wait", "0");
        ensure!(!starts_beside(&first, impatient)?, "{disks:?}");

        first.client()?.expect("SET order:next 1", "+OK\r\n")?;
        let second = start_in_dir(&on_disk(disks[1])?, stop(first)?)?;
        ensure!(orders(&second)? == ORDERS + 1, "{disks:?}");
    }
    Ok(())
}

fn the_checker_reads_the_folder_of_a_running_server_but_does_not_cut_it() -> Result<()> {
    let server = on_disk("direct")?.start()?;
    write_orders(&server)?;

    let (said, is_intact) = check(&[], server.dir())?;
    ensure!(is_intact, "{said}");
    let (said, _) = check(&["--fix", "--yes"], server.dir())?;
    ensure!(said.contains("Nothing was cut: a running server"), "{said}");
    Ok(())
}

fn a_child_of_a_killed_server_does_not_hold_the_folder() -> Result<()> {
    let launch = on_disk("direct")?.option("snapshot-method", "fork");
    let slow = launch.clone().option("rdb-key-save-delay", "10000000");
    let server = slow.start()?;
    write_orders(&server)?;
    server.client()?.say("BGSAVE")?;
    let _child = await_child(&server)?;

    // The next server starts while the kernel is still ending this one.
    ensure!(send_signal(server.pid(), "KILL")?);
    ensure!(starts_beside(&server, on_disk("direct")?)?);
    Ok(())
}

#[test]
#[ignore = "needs root, io_uring and mkfs.ext4"]
fn with_root_a_full_disk_blocks_direct_only_while_it_is_full() -> Result<(), ShortError> {
    Ok(check_full_disk()?)
}

/// Neither a rewrite nor the space that is zeroed at a time fits afterwards.
fn check_full_disk() -> Result<()> {
    let Some(mount) = Mount::ext4(16 << 20)? else {
        return Ok(());
    };
    let launch = on_disk("direct")?
        .option("dir", &mount.path().to_string_lossy())
        .option("backend-parameters", "direct.ahead-kb=4096");
    let spare = mount.path().join("spare");
    fs::write(&spare, vec![1; 1 << 20])?;
    let server = launch.start()?;

    let mut client = server.client()?;
    let value = random_text(1, 100_000);
    let mut confirmed = 0;
    while client.call(&["SET", &format!("order:{confirmed}"), &value])? == Value::ok() {
        confirmed += 1;
    }

    fs::remove_file(spare)?;
    until("writes succeed again", || {
        Ok((client.say("SET accepted 1")? == Value::ok()).then_some(()))
    })?;
    let server = start_in_dir(&launch, server.into_dir())?;
    ensure!(confirmed > 50 && orders(&server)? >= confirmed);
    server.client()?.expect("GET accepted", "$1\r\n1\r\n")
}
