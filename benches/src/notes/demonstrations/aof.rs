//! What the AOF contains: after ordinary commands, after a rewrite, and on a replica.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use dovetail_testkit::{Node, Replicated, Value};

use super::{Console, Demonstration, TIMEOUT, is_error};
use crate::load::{Client, texts, wait_until};
use crate::record::Transcript;
use crate::round::Trial;
use crate::server::variants::aof_options;
use crate::server::{Server, await_idle};

pub(crate) static EXECUTE_THEN_LOG: Demonstration = Demonstration {
    name: "execute-then-log",
    title: "Execute first, then log",
    text: &[
        "Many databases log a change before they make it, in a **write-ahead log**. Redis does the opposite: it runs \
         the command, then logs it, and then replies. Only after running a command does it know whether the command \
         was valid, and what it did.",
        "So the AOF holds effects, not requests. Below, the `INCR` that fails is absent. `SPOP` removes a random \
         member, so it is logged as an `SREM` of that member. `EXPIRE` counts from now, so it is logged as \
         `PEXPIREAT` with a fixed time. A replay tomorrow then gives the same data. The member and the time differ \
         from run to run.",
    ],
    run: execute_then_log,
};

pub(crate) static WRITE_DURING_REWRITE: Demonstration = Demonstration {
    name: "write-during-rewrite",
    title: "Writes during a rewrite",
    text: &[
        "A rewrite works like a snapshot: a child process writes the data as it was at the `fork`, into a **base** \
         file. Clients keep writing meanwhile, so the server starts a new **incremental** file at that moment. When \
         the child is done, a small **manifest** file is switched to list these two, and the old files are deleted.",
        "Below, three `INCR`s become one `SET` in the base, and the fourth arrives during the rewrite. Before \
         version 7, Redis had a single file. It kept such writes in a buffer in memory, and appended them to the new \
         file at the end.",
    ],
    run: write_during_rewrite,
};

pub(crate) static ON_REPLICA: Demonstration = Demonstration {
    name: "persistence-on-replica",
    title: "Persistence on a replica instead of the primary",
    text: &[
        "Forks and `fsync` cost the server time. You can leave them to a **replica**, a second server that receives \
         every write from the main one, the **primary** (lesson 5). The primary then needs no disk.",
        "This is dangerous if the primary restarts automatically. It comes back empty, and a replica of Redis or \
         Valkey faithfully copies that: the only saved copy is erased. So promote the replica before you restart the \
         primary. Dovetail's replica follows too, but it notices that the primary has lost its data, and first sets \
         its own files aside.",
    ],
    run: on_replica,
};

/// An AOF of commands that has each write before its reply is sent.
const READABLE_AOF: &str = "aof-always";
const FOLDER: &str = "appendonlydir";

/// The values of `rdb-key-save-delay`, in microseconds, that keep a rewrite running. On a busy machine the rewrite can
/// end before the write arrives, and the steps begin again with the next value.
const REWRITE_DELAYS: [&str; 3] = ["200000", "2000000", "20000000"];

fn execute_then_log(trial: Trial<'_>, transcript: &mut Transcript) -> Result<()> {
    let server = trial.start_server(&aof_options(READABLE_AOF))?;
    let console = &mut Console::of("server", &server);

    transcript.ask(console, "SET name Ada")?;
    let incremented = transcript.ask(console, "INCR name")?;
    transcript.ask(console, "SADD cards ace king queen")?;
    let popped = transcript.ask(console, "SPOP cards")?;
    transcript.ask(console, "EXPIRE name 3600")?;

    let logged = show_aof(transcript, server.directory())?.concat();
    let has = |start: &str| logged.iter().any(|command| command.starts_with(start));
    let removal = format!("SREM cards {}", popped.trim_matches('"'));
    transcript.check(
        "a failed command is not logged",
        is_error(&incremented) && !has("INCR"),
    );
    transcript.check("`SPOP` is logged as `SREM`", has(&removal) && !has("SPOP"));
    transcript.check(
        "`EXPIRE` is logged as `PEXPIREAT`",
        has("PEXPIREAT name") && !has("EXPIRE"),
    );
    Ok(())
}

fn write_during_rewrite(trial: Trial<'_>, transcript: &mut Transcript) -> Result<()> {
    let server = overlap_write_and_rewrite(trial, transcript)?;
    await_idle(&mut server.client()?)?;
    transcript.remark("The rewrite ends.");

    let files = show_aof(transcript, server.directory())?;
    let has = |file: &[String], command: &str| file.iter().any(|logged| logged == command);
    transcript.check(
        "the base has the data from before the rewrite",
        matches!(&files[..], [base, _] if has(base, "SET visits 3")),
    );
    transcript.check(
        "the incremental file has the write during the rewrite",
        matches!(&files[..], [_, incremental] if has(incremental, "INCR visits")),
    );

    transcript.remark("The server is killed, and starts again.");
    let server = server.restart()?;
    let visits = transcript.ask(&mut Console::of("server", &server), "GET visits")?;
    transcript.check("a restart brings back every write", visits == "\"4\"");
    Ok(())
}

/// Returns a server that has executed three writes before a rewrite, and one during it.
fn overlap_write_and_rewrite(trial: Trial<'_>, transcript: &mut Transcript) -> Result<Server> {
    for delay in REWRITE_DELAYS {
        transcript.lines.clear();
        let server = trial.start_server(&aof_options(READABLE_AOF))?;
        let console = &mut Console::of("server", &server);
        let mut client = server.client()?;
        await_idle(&mut client)?;

        for _ in 0..3 {
            transcript.ask(console, "INCR visits")?;
        }
        transcript.ask(console, &format!("CONFIG SET rdb-key-save-delay {delay}"))?;
        transcript.remark("That slows down the child, so that we can write while it runs.");
        let mut forks = || client.info("stats")?.integer("total_forks");
        let forks_before = forks()?;
        transcript.ask(console, "BGREWRITEAOF")?;
        // The server may reply before it starts the child.
        wait_until(TIMEOUT, "the rewrite has not begun", || {
            Ok(forks()? > forks_before)
        })?;

        transcript.ask(console, "INCR visits")?;
        let progress = transcript.info(console, "persistence", "aof_rewrite_in_progress")?;
        if progress.ends_with(":1") {
            return Ok(server);
        }
    }
    bail!("each rewrite ended before the write")
}

fn on_replica(trial: Trial<'_>, transcript: &mut Transcript) -> Result<()> {
    let testbed = trial.testbed;
    let system = &trial.system.with_options(aof_options(READABLE_AOF));
    let mut group = Replicated::of(testbed.primary(trial.system)?, testbed.replicas(system, 1)?)?;
    let saver = &group.replicas[0];
    let mut client = Client::connect(saver)?;
    // A replica rewrites its AOF after a full resync.
    await_idle(&mut client)?;

    let primary = &mut Console::of("primary", &group.primary);
    let replica = &mut Console::of("replica", saver);
    transcript.ask(primary, "CONFIG GET appendonly")?;
    transcript.ask(replica, "CONFIG GET appendonly")?;
    transcript.ask(primary, "SET name Ada")?;
    transcript.ask_until(replica, "GET name", |reply| reply == "\"Ada\"")?;
    let is_saved = |files: &[Vec<String>]| files.concat().contains(&"SET name Ada".to_owned());
    // A replica can show a write before its file has it.
    wait_until(TIMEOUT, "the replica has not logged the write", || {
        Ok(show_aof(&mut Transcript::default(), saver.dir()).is_ok_and(|files| is_saved(&files)))
    })?;
    await_idle(&mut client)?;
    show_aof(transcript, saver.dir())?;

    transcript.remark("The primary is killed, and starts again. The replica reconnects.");
    group.primary.restart()?;
    let mut of_primary = Client::connect(&group.primary)?;
    wait_until(TIMEOUT, "the replica has not reconnected", || {
        let has_asked = of_primary.info("stats")?.integer("sync_full")? > 0;
        Ok(has_asked && client.has_primary()?)
    })?;
    await_idle(&mut client)?;

    let on_primary = transcript.ask(&mut Console::of("primary", &group.primary), "GET name")?;
    let on_replica = transcript.ask(replica, "GET name")?;
    let saved = show_aof(transcript, saver.dir())?;
    transcript.check("the primary comes back empty", on_primary == "(nil)");
    let is_erased = on_replica == "(nil)" && !is_saved(&saved);
    transcript.check("the replica erases its data", is_erased);

    if client.product_version().starts_with("dovetail") {
        transcript.remark("The replica has set these files aside.");
        let kept = show_aof(transcript, &only_copy(saver)?)?;
        transcript.check("the replica has set its data aside", is_saved(&kept));
    }
    Ok(())
}

/// The directory of the copy that `server` has set aside.
fn only_copy(server: &Node) -> Result<PathBuf> {
    let entries = fs::read_dir(server.dir().join("set-aside"))?;
    let mut paths = entries.flatten().map(|entry| entry.path());
    let copy = paths.find(|path| path.is_dir());
    copy.context("the replica has set nothing aside")
}

/// Records the files that the AOF's manifest lists. Returns the commands of each, the base first.
fn show_aof(transcript: &mut Transcript, dir: &Path) -> Result<Vec<Vec<String>>> {
    let folder = dir.join(FOLDER);
    let manifest = fs::read_to_string(folder.join("appendonly.aof.manifest"));
    let manifest = manifest.context("reading the manifest of the AOF")?;

    let mut files = Vec::new();
    for line in manifest.lines() {
        // Files of the type `h` are history that waits for its deletion.
        let words = Vec::from_iter(line.split(' '));
        let ["file", name, "seq", _, "type", "b" | "i", ..] = words[..] else {
            continue;
        };
        let commands = commands_in(&fs::read(folder.join(name))?).context(name.to_owned())?;
        if commands.is_empty() {
            transcript.remark(&format!("{name} has no commands."));
        } else {
            transcript.remark(&format!("{name} has these commands:"));
        }
        transcript.lines.extend_from_slice(&commands);
        files.push(commands);
    }
    Ok(files)
}

/// The commands in a file of an AOF, each as one line. Annotations, such as checksums, are left out.
fn commands_in(mut bytes: &[u8]) -> Result<Vec<String>> {
    let mut commands = Vec::new();
    while !bytes.is_empty() {
        let length = if bytes.starts_with(b"#") {
            memchr::memchr(b'\n', bytes).map_or(bytes.len(), |end| end + 1)
        } else {
            let Ok(Some((command, length))) = Value::decode(bytes) else {
                bail!("the file has something other than commands");
            };
            commands.push(texts(&command).join(" "));
            length
        };
        bytes = &bytes[length..];
    }
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_are_skipped_and_other_formats_refused() {
        let file = b"#TS:1\r\n*2\r\n$4\r\nINCR\r\n$2\r\n#a\r\n#TS:2\r\n";
        assert_eq!(commands_in(file).unwrap(), ["INCR #a"]);
        assert!(commands_in(b"REDIS0011").is_err());
    }
}
