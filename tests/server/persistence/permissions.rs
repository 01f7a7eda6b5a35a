//! New files are closed to other users, a replaced file keeps its mode, temporary files are private, and no copy
//! of a data file is more open than its original.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{aof_folder, await_no_child, start_in_dir, stop, write_aof};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::programs::run;
use dovetail_tests::replicas::{quick_replication, replicate_from};
use dovetail_tests::setup::checker;
use dovetail_tests::{Launch, Node, Server, Setup, one_poller, until};

use crate::checkpoints::{checkpoint, with_checkpoints};

one_poller! {
    new_files_are_closed_to_other_users_but_not_to_the_group,
    a_file_that_gets_a_password_is_closed_to_other_users,
    replaced_files_keep_their_modes,
    the_files_of_a_cluster_node_keep_their_modes,
    new_cold_files_get_the_mode_of_the_others,
    the_files_of_a_full_resync_are_private_on_both_sides,
    an_ignored_aof_is_kept_as_private_as_it_was,
    the_base_from_a_private_snapshot_is_private,
    a_backup_is_as_open_as_the_aof,
    the_history_of_a_private_aof_is_private,
    an_open_history_folder_gets_private_copies_instead_of_links,
    a_converted_file_is_private,
}

fn set_mode(path: &Path, mode: u32) -> Result<()> {
    Ok(fs::set_permissions(path, Permissions::from_mode(mode))?)
}

fn mode_of(path: &Path) -> Result<u32> {
    Ok(fs::metadata(path)?.mode() & 0o777)
}

fn ensure_mode(path: &Path, expected: u32) -> Result<()> {
    let (mode, path) = (mode_of(path)?, path.display());
    ensure!(mode == expected, "{path} has {mode:o}, not {expected:o}");
    Ok(())
}

/// Waits until `folder` has an entry whose name contains `part`.
fn await_entry(folder: &Path, part: &str) -> Result<PathBuf> {
    until(part, || {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        let mut names = entries.map(|entry| entry.file_name());
        let found = names.find(|name| name.to_string_lossy().contains(part));
        Ok(found.map(|name| folder.join(name)))
    })
}

/// Waits until the process `pid` has a file open whose path contains `part`, or did before its removal. Returns its mode.
fn await_mode_of_open_file(pid: u32, part: &str) -> Result<u32> {
    let has_part = |link: &PathBuf| {
        fs::read_link(link).is_ok_and(|target| target.to_string_lossy().contains(part))
    };
    until(part, || {
        let entries = fs::read_dir(format!("/proc/{pid}/fd"))?.flatten();
        let mut links = entries.map(|entry| entry.path()).filter(has_part);
        Ok(links.find_map(|link| mode_of(&link).ok()))
    })
}

/// A directory with an AOF that only the mode of its folder protects.
fn with_private_aof() -> Result<TempDir> {
    const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    let (base, increment) = ("appendonly.aof.1.base.aof", "appendonly.aof.1.incr.aof");
    let manifest = format!("file {base} seq 1 type b\nfile {increment} seq 1 type i\n");
    let dir = TempDir::new()?;
    write_aof(dir.path(), &manifest, &[(base, SET), (increment, SET)])?;
    set_mode(&aof_folder(dir.path()), 0o700)?;
    Ok(dir)
}

/// The files in `folder` whose names begin with one of `prefixes`.
fn files_in(folder: &Path, prefixes: &[&str]) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for prefix in prefixes {
        let before = files.len();
        for entry in fs::read_dir(folder)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let is_temporary = Path::new(&name).extension() == Some("tmp".as_ref());
            if name.starts_with(prefix) && !is_temporary {
                files.push(folder.join(name));
            }
        }
        ensure!(files.len() > before, "no file begins with {prefix}");
    }
    Ok(files)
}

/// Gives the `files` a mode that is stricter than the umask, and then one that is laxer. Each must survive `replace`.
fn ensure_modes_survive(
    files: impl Fn() -> Result<Vec<PathBuf>>,
    mut replace: impl FnMut() -> Result<()>,
) -> Result<()> {
    replace()?;
    for mode in [0o600, 0o660] {
        files()?.iter().try_for_each(|file| set_mode(file, mode))?;
        replace()?;
        files()?
            .iter()
            .try_for_each(|file| ensure_mode(file, mode))?;
    }
    Ok(())
}

fn run_all(server: &Server, commands: &[&str]) -> Result<()> {
    let mut client = server.client()?;
    for command in commands {
        let reply = client.say(command)?;
        ensure!(!reply.is_error(), "{command}: {reply}");
        await_no_child(&mut client)?;
    }
    Ok(())
}

fn with_usual_umask(launch: Launch) -> Launch {
    launch.through(["sh", "-c", r#"umask 022 && exec "$@""#, "sh"])
}

/// Checks all files in `folder` and below it, and returns their number.
fn ensure_closed_to_others(folder: &Path) -> Result<usize> {
    let mut count = 0;
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        // A temporary file may be gone by now.
        let Ok(about) = fs::metadata(&path) else {
            continue;
        };
        let name = path.to_string_lossy();
        if about.is_dir() {
            count += ensure_closed_to_others(&path)?;
        } else if !name.ends_with(".log") && !name.ends_with("server.conf") {
            let mode = about.mode();
            ensure!(mode & 0o007 == 0, "{name} has {mode:o}");
            count += 1;
        }
    }
    Ok(count)
}

fn new_files_are_closed_to_other_users_but_not_to_the_group(setup: &Setup) -> Result<()> {
    let with_aof = "appendonly yes\nhistory-retention 1h 1gb\n";
    let server = with_usual_umask(setup.launch().config(with_aof)).start()?;
    run_all(
        &server,
        &["SET a b", "SAVE", "BGREWRITEAOF", "HOTBACKUP one"],
    )?;
    ensure!(ensure_closed_to_others(server.dir())? > 5);
    ensure_mode(&server.dir().join("dump.rdb"), 0o640)?;
    ensure_mode(&aof_folder(server.dir()), 0o750)?;
    ensure_mode(&await_entry(&aof_folder(server.dir()), "manifest")?, 0o640)?;

    let launch = with_checkpoints(setup).option("tiered-min-value-size", "0");
    let server = with_usual_umask(launch.option("tiered-spill-all", "yes")).start()?;
    run_all(&server, &[&format!("SET a {}", "v".repeat(1000))])?;
    checkpoint(&server)?;
    ensure!(ensure_closed_to_others(&server.dir().join("tiered"))? > 0);
    Ok(())
}

fn a_file_that_gets_a_password_is_closed_to_other_users(setup: &Setup) -> Result<()> {
    let server = |text| setup.launch().config(text);
    let monitor = "bind 127.0.0.1\nsentinel monitor db 127.0.0.1 1 1\n";
    let sentinel = Launch::bare(&setup.program)
        .config(monitor)
        .flag("sentinel");
    let rewrite = "CONFIG REWRITE";
    for (launch, change, save, expected) in [
        (server("hz 10\n"), "ACL SETUSER app on", rewrite, 0o664),
        (server("hz 10\n"), "CONFIG SET masterauth a", rewrite, 0o660),
        (server("hz 10\n"), "ACL SETUSER app >a", rewrite, 0o660),
        (
            server("aclfile users.acl\n"),
            "ACL SETUSER app >a",
            "ACL SAVE",
            0o660,
        ),
        (
            sentinel,
            "SENTINEL SET db auth-pass a",
            "SENTINEL FLUSHCONFIG",
            0o660,
        ),
    ] {
        let mut node = Node::new(&launch)?;
        fs::write(node.dir().join("users.acl"), "")?;
        node.restart()?;
        let name = if save == "ACL SAVE" {
            "users.acl"
        } else {
            "server.conf"
        };
        set_mode(&node.dir().join(name), 0o664)?;

        node.run(change)?;
        node.run(save)?;
        ensure_mode(&node.dir().join(name), expected).context(change)?;
    }
    Ok(())
}

fn replaced_files_keep_their_modes(setup: &Setup) -> Result<()> {
    for method in ["fork", "slices"] {
        let dir = TempDir::new()?;
        fs::write(dir.path().join("users.acl"), "")?;
        let launch = setup.launch().config("aclfile users.acl\nappendonly yes\n");
        let server = start_in_dir(&launch.option("snapshot-method", method), dir)?;

        let files = || {
            let own = files_in(server.dir(), &["dump.rdb", "server.conf", "users.acl"])?;
            Ok([own, files_in(&aof_folder(server.dir()), &["appendonly."])?].concat())
        };
        let commands = [
            "SAVE",
            "BGSAVE",
            "BGREWRITEAOF",
            "CONFIG SET appendonly no",
            "CONFIG SET appendonly yes",
            "CONFIG REWRITE",
            "ACL SAVE",
        ];
        ensure_modes_survive(files, || run_all(&server, &commands)).context(method)?;
    }
    Ok(())
}

fn the_files_of_a_cluster_node_keep_their_modes(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("cluster-enabled", "yes");
    let server = launch
        .option("cluster-port", &free_port()?.to_string())
        .start()?;
    let files = || Ok(vec![server.dir().join("nodes.conf")]);
    ensure_modes_survive(files, || {
        run_all(&server, &["CLUSTER BUMPEPOCH", "CLUSTER SAVECONFIG"])
    })
}

fn new_cold_files_get_the_mode_of_the_others(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-min-value-size", "0");
    let server = launch.option("tiered-spill-all", "yes").start()?;
    let value = "v".repeat(1000);
    let files = || files_in(&server.dir().join("tiered"), &["cold-log.0"]);

    // The erasure copies the second value out of the file that has the first.
    let (set_first, set_second) = (format!("SET a {value}"), format!("SET b {value}"));
    ensure_modes_survive(files, || {
        run_all(&server, &[&set_first, &set_second])?;
        checkpoint(&server)?;
        run_all(&server, &["DEL a", "BGREWRITEAOF"])
    })
}

fn the_files_of_a_full_resync_are_private_on_both_sides(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("snapshot-method", "slices");
    let launch = launch.option("repl-diskless-sync", "yes");
    let launch = launch.option("rdbcompression", "no");
    // A server puts no transfer file on a tmpfs, which the temporary directory may be.
    let on_disk = TempDir::new_in(Path::new(env!("CARGO_TARGET_TMPDIR")))?;
    let (primary, replica) = (start_in_dir(&launch, on_disk)?, launch.start()?);
    let mut client = primary.client()?;
    client.expect("DEBUG POPULATE 80 key 300000", "+OK\r\n")?;

    // The primary needs a file only for a receiver that does not keep up, and keeps it open for that one.
    let mut stalled = primary.client()?;
    stalled.expect("REPLCONF capa eof", "+OK\r\n")?;
    stalled.send_raw(b"SYNC\r\n")?;
    let mode = await_mode_of_open_file(primary.pid(), "temp-")?;
    ensure!(mode == 0o600, "the primary's file has {mode:o}");

    // The snapshot is sent from its first key on, but takes longer than this test may wait.
    client.expect("CONFIG SET rdb-key-save-delay 1000000", "+OK\r\n")?;
    // An empty replica would load the snapshot without a file.
    replica.client()?.expect("SET old data", "+OK\r\n")?;
    replicate_from(&replica, primary.port())?;
    ensure_mode(&await_entry(replica.dir(), "temp-")?, 0o600)
}

fn an_ignored_aof_is_kept_as_private_as_it_was(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "no");
    let dir = with_private_aof()?;
    // Without a snapshot, the AOF would have the only copy, and stop the start.
    let snapshot = b"REDIS0010\xff\0\0\0\0\0\0\0\0";
    fs::write(dir.path().join("dump.rdb"), snapshot)?;

    let server = start_in_dir(&launch, dir)?;
    ensure_mode(&await_entry(server.dir(), ".ignored-")?, 0o700)
}

fn the_base_from_a_private_snapshot_is_private(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("appendonly", "no").start()?;
    server.client()?.expect("SET k v", "+OK\r\n")?;
    server.client()?.expect("SAVE", "+OK\r\n")?;
    let dir = stop(server)?;
    set_mode(&dir.path().join("dump.rdb"), 0o600)?;

    let server = start_in_dir(&setup.launch().option("appendonly", "yes"), dir)?;
    ensure_mode(&await_entry(&aof_folder(server.dir()), ".base.")?, 0o600)
}

fn a_backup_is_as_open_as_the_aof(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("appendonly", "yes").start()?;
    let live = aof_folder(server.dir());
    for mode in [mode_of(&live)?, 0o700] {
        set_mode(&live, mode)?;
        let reply = server.client()?.say(&format!("HOTBACKUP {mode:o}"))?;
        ensure!(!reply.is_error(), "{reply}");
        let backup = aof_folder(Path::new(&reply.text()));
        ensure_mode(&backup, mode)?;
        let base = await_entry(&backup, ".base.")?;
        ensure!(base.metadata()?.nlink() > 1, "the base was copied");
    }
    Ok(())
}

/// Lets a server archive the AOF in `dir`. Returns the modes of the history's folder and of its base.
fn modes_of_history(setup: &Setup, dir: TempDir) -> Result<(u32, u32)> {
    let launch = setup.launch().option("appendonly", "yes");
    let server = start_in_dir(&launch.config("history-retention 1h 1gb\n"), dir)?;
    let base = await_entry(&server.dir().join("history"), ".base.")?;
    let folder = base.parent().context("the history")?;
    Ok((mode_of(folder)?, mode_of(&base)?))
}

fn the_history_of_a_private_aof_is_private(setup: &Setup) -> Result<()> {
    let (folder, _) = modes_of_history(setup, with_private_aof()?)?;
    ensure!(folder == 0o700, "the history has {folder:o}");
    Ok(())
}

fn an_open_history_folder_gets_private_copies_instead_of_links(setup: &Setup) -> Result<()> {
    let dir = with_private_aof()?;
    let history = dir.path().join("history");
    fs::create_dir(&history)?;
    set_mode(&history, 0o755)?;
    let (folder, base) = modes_of_history(setup, dir)?;
    ensure!((folder, base) == (0o755, 0o600), "{base:o} in {folder:o}");
    Ok(())
}

fn a_converted_file_is_private(_setup: &Setup) -> Result<()> {
    let dir = with_private_aof()?;
    // Redis 6 gets a single file, and later versions get a directory.
    for (format, mode) in [("redis6", 0o600), ("redis7", 0o700)] {
        let output = dir.path().join(format);
        let mut convert = Command::new(checker()?);
        convert.args(["--convert", format]);
        run(convert.arg(aof_folder(dir.path())).arg(&output), b"")?;
        ensure_mode(&output, mode)?;
    }
    Ok(())
}
