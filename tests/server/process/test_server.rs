//! `--test-server`, `TestServer` and the `TEST.*` commands. The transcript `test_commands.txt` has the simpler cases.

use anyhow::{Context as _, Result, ensure};
use dovetail_server::{ErrorKind, Fault, TestServer};
use dovetail_tests::durable::send_signal;
use dovetail_tests::process::TempDir;
use dovetail_tests::{Address, Client, Info, Setup, each_poller, until};
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

const OK: &str = "+OK\r\n";

/// A process with `--test-server`, whose working directory and temporary directory are both `dir`.
struct Process {
    child: Child,
    stdout: BufReader<ChildStdout>,
    ready_line: String,
    dir: TempDir,
}

impl Process {
    fn start(setup: &Setup, options: &[&str]) -> Result<Self> {
        Self::start_in(TempDir::new()?, setup, options)
    }

    fn start_in(dir: TempDir, setup: &Setup, options: &[&str]) -> Result<Self> {
        let mut command = Command::new(&setup.program);
        command.arg("--test-server").args(options);
        command.args(["--poller", setup.name()]);
        Self::spawn(command, dir)
    }

    fn spawn(mut command: Command, dir: TempDir) -> Result<Self> {
        command.current_dir(dir.path()).env("TMPDIR", dir.path());
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::null()).spawn()?;

        let mut stdout = BufReader::new(child.stdout.take().context("no pipe")?);
        let mut ready_line = String::new();
        stdout.read_line(&mut ready_line)?;
        Ok(Self {
            child,
            stdout,
            ready_line,
            dir,
        })
    }

    /// A number in the line of JSON.
    fn reported(&self, name: &str) -> Result<u32> {
        let found = self.ready_line.split_once(&format!("\"{name}\":"));
        let (_, rest) = found.with_context(|| format!("no {name} in {:?}", self.ready_line))?;
        Ok(rest.split(',').next().unwrap_or_default().parse()?)
    }

    fn client(&self) -> Result<Client> {
        Client::connect(&Address::local(self.reported("port")?.try_into()?))
    }

    /// Waits for the end of the server, and checks that it has printed nothing more and left no file.
    fn ensure_clean_end(&mut self) -> Result<()> {
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest)?;
        ensure!(rest.is_empty(), "further output: {rest}");
        let left: Vec<_> = std::fs::read_dir(self.dir.path())?.collect();
        ensure!(left.is_empty(), "files are left: {left:?}");
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This closes standard input first.
        let _ignored = self.child.wait();
    }
}

fn start_endless_script(server: &Process, control: &mut Client) -> Result<Client> {
    control.expect("CONFIG SET busy-reply-threshold 1", OK)?;
    let mut looping = server.client()?;
    let script =
        "redis.call('SET', 'half', 1) while true do pcall(function() while true do end end) end";
    looping.send(&["EVAL", script, "0"])?;
    until("the script is busy", || {
        Ok(control.say("EXISTS half")?.is_error().then_some(()))
    })?;
    Ok(looping)
}

fn a_busy_test_server_ends_with_its_input_and_leaves_nothing(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let cluster = ["--cluster-enabled", "yes"];
    let files = ["--unixsocket", "socket", "--pidfile", "pid"];
    for options in [&[][..], &cluster, &files, &["--sentinel"]] {
        let mut server = Process::start(setup, options)?;
        let mut client = server.client()?;
        let port = server.reported("port")?.to_string();
        ensure!(client.info()?.text("tcp_port")? == port);
        if options.is_empty() {
            client.expect("SAVE", OK)?;
            start_endless_script(&server, &mut client)?;
        }

        ensure!(server.child.wait()?.success());
        server.ensure_clean_end()?;
    }
    Ok(())
}

fn a_saving_child_ends_with_the_test_server(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let mut server = Process::start(setup, &["--rdb-key-save-delay", "300000000"])?;
    let mut client = server.client()?;
    client.expect("SET key value", OK)?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    let dir = client.say("CONFIG GET dir")?.elements()[1].text();
    until("the child has opened its file", || {
        let mut entries = std::fs::read_dir(&dir)?.flatten();
        Ok(entries.find(|entry| entry.file_name().to_string_lossy().starts_with("temp-")))
    })?;
    server.child.wait()?;

    // The child shares standard output, so that ends only with both processes.
    let reader = std::thread::spawn(move || server.ensure_clean_end());
    until("the child has ended", || {
        Ok(reader.is_finished().then_some(()))
    })?;
    reader.join().ok().context("the reader has panicked")?
}

/// Whether all threads of a process have stopped. Only then does the kernel count its group as stopped.
fn is_stopped(pid: u32) -> Result<bool> {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    Ok(threads.all(|thread| {
        let status = std::fs::read_to_string(thread.path().join("status"));
        status.is_ok_and(|status| status.contains("(stopped)"))
    }))
}

fn a_stopped_test_server_ends_with_its_parent(setup: &Setup) -> Result<()> {
    // Other systems have neither `setsid` nor /proc.
    if !setup.is_dovetail() || !cfg!(target_os = "linux") {
        return Ok(());
    }
    // In a new session, no process that might adopt the server keeps its group from being orphaned.
    let mut shell = Command::new("setsid");
    shell.args(["sh", "-c", r#""$0" --test-server </dev/null & read line"#]);
    shell.arg(&setup.program);
    let mut server = Process::spawn(shell, TempDir::new()?)?;
    server.client()?.expect("PING", "+PONG\r\n")?;

    let pid = server.reported("pid")?;
    send_signal(pid, "STOP")?;
    until("the server is stopped", || {
        Ok(is_stopped(pid)?.then_some(()))
    })?;
    server.child.wait()?;

    let folder = server.dir.path();
    let is_empty = || Ok(std::fs::read_dir(folder)?.next().is_none().then_some(()));
    if let Err(error) = until("the folder is removed", is_empty) {
        send_signal(pid, "KILL")?;
        return Err(error);
    }
    server.ensure_clean_end()
}

/// Creates a folder that has not changed since 1970.
fn create_old_folder(parent: &TempDir, suffix: &str) -> Result<PathBuf> {
    let path = parent.path().join(format!("dovetail-test-server-{suffix}"));
    std::fs::create_dir(&path)?;
    File::open(&path)?.set_modified(UNIX_EPOCH)?;
    Ok(path)
}

fn only_the_folders_of_dead_test_servers_are_removed(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let dir = TempDir::new()?;
    let abandoned = create_old_folder(&dir, "00000000Dead.tmp")?;
    let inherited = create_old_folder(&dir, "000000000001.tmp")?;
    let mut kept = vec![
        create_old_folder(&dir, "notes")?,
        create_old_folder(&dir, "measurements")?,
        inherited.clone(),
    ];
    // Only root can give a folder away, and only root could remove it then.
    let foreign = create_old_folder(&dir, "000000000002.tmp")?;
    if std::os::unix::fs::chown(&foreign, Some(12345), None).is_ok() {
        kept.push(foreign);
    }

    let _heir = Process::start(setup, &["--dir", &inherited.to_string_lossy()])?;
    File::open(&inherited)?.set_modified(UNIX_EPOCH)?;

    let _server = Process::start_in(dir, setup, &[])?;
    until("the abandoned folder is removed", || {
        Ok((!abandoned.exists()).then_some(()))
    })?;
    ensure!(
        kept.iter().all(|path| path.exists()),
        "lost one of {kept:?}"
    );
    Ok(())
}

fn a_test_server_takes_only_harmless_directives_from_production(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let production = TempDir::new()?;
    let path = production.path().display();
    let config = production.path().join("production.conf");
    let lines = format!(
        "dir {path}\nappendonly yes\nunixsocket {path}/socket\ncluster-enabled yes\ninclude {path}/more.conf\n\
         cluster-config-file {path}/nodes.conf\ntiering yes\nmaxmemory 100mb\ntiered-dir {path}/cold\n"
    );
    std::fs::write(&config, &lines)?;
    let more = format!(
        "aclfile {path}/users.acl\nSLAVEOF 127.0.0.1 1\ncdc-url nats://127.0.0.1:1\nhz 20\n"
    );
    std::fs::write(production.path().join("more.conf"), more)?;

    let own = TempDir::new()?;
    let own_dir = own.path().display().to_string();
    let copy = own.path().join("test-server.conf");
    // The last start is a restart from the rewritten copy.
    for (file, options) in [
        (&config, &[][..]),
        (&config, &["--dir", &own_dir]),
        (&copy, &["--dir", &own_dir]),
    ] {
        let mut command = Command::new(&setup.program);
        command
            .arg(file)
            .args(["--test-server", "--poller", setup.name()])
            .args(options);
        command.env("DOVETAIL_REPLICATION_LOG", "nats://127.0.0.1:1");
        let log = own.path().join("log");
        command.arg("--logfile").arg(&log);
        let server = Process::spawn(command, TempDir::new()?)?;

        let mut client = server.client()?;
        client.expect("CLUSTER SAVECONFIG", OK)?;
        client.expect("CONFIG REWRITE", OK)?;
        ensure!(client.say("ACL SAVE")?.is_error());
        client.info()?.expect("role", "master")?;
        ensure!(client.info()?.number("configured_hz")? == 20);
        let log = std::fs::read_to_string(log)?;
        let dropped = "dropped these: dir, unixsocket, cluster-config-file, tiered-dir, aclfile, slaveof, cdc-url.";
        ensure!(log.contains(dropped), "{log}");
    }
    ensure!(std::fs::read_dir(production.path())?.count() == 2);
    ensure!(std::fs::read_to_string(config)? == lines);
    ensure!(copy.metadata()?.permissions().mode() & 0o777 == 0o600);
    Ok(())
}

fn a_test_sentinel_does_not_join_the_sentinels_of_production(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let dir = TempDir::new()?;
    std::fs::write(
        dir.path().join("sentinel.conf"),
        "sentinel monitor shop 127.0.0.1 1 1\n",
    )?;
    let mut command = Command::new(&setup.program);
    command.args(["sentinel.conf", "--sentinel", "--test-server"]);
    let sentinel = Process::spawn(command, dir)?;
    sentinel.client()?.expect("SENTINEL MASTERS", "*0\r\n")
}

fn idle_times_follow_jumps_of_any_length(setup: &Setup) -> Result<()> {
    const HOUR: i64 = 3600;
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = Process::start(setup, &[])?;
    let mut client = server.client()?;
    let mut hours_idle_after = |jumps: &[i64]| -> Result<Option<i64>> {
        client.expect("TEST.CLOCK FREEZE 0", OK)?;
        client.expect("SET key value", OK)?;
        for secs in jumps {
            client.expect(&format!("TEST.CLOCK ADVANCE {secs}000"), OK)?;
        }
        let secs = client.say("OBJECT IDLETIME key")?.integer();
        Ok(secs.map(|secs| secs / HOUR))
    };

    // An access clock counts whole hours after the first four, and stops at 32,767 of them.
    ensure!(hours_idle_after(&[1000 * 365 * 24 * HOUR, HOUR])? == Some(32_767));
    ensure!(hours_idle_after(&[3 * HOUR])? == Some(3));
    ensure!(hours_idle_after(&[24 * HOUR, 24 * HOUR])? == Some(48));
    ensure!(matches!(hours_idle_after(&[HOUR / 2; 48])?, Some(23 | 24)));
    Ok(())
}

fn the_clock_refuses_to_overflow(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = Process::start(setup, &[])?;
    let mut control = server.client()?;
    let mut worker = server.client()?;
    worker.send(&["BLPOP", "jobs", "0"])?;
    control.await_field("blocked_clients", "1")?;

    control.expect("TEST.CLOCK SET 253402300799999", OK)?;
    until("the running clock has passed its limit", || {
        let secs: u64 = control.say("TIME")?.elements()[0].text().parse()?;
        Ok((secs > 253_402_300_799).then_some(()))
    })?;
    ensure!(control.say("TEST.CLOCK ADVANCE 1")?.is_error());

    for _ in 0..100 {
        control.say("TEST.CLOCK FREEZE 0")?;
        control.say("TEST.CLOCK SET 253402300799999")?;
    }
    ensure!(control.say("TEST.CLOCK FREEZE")?.text().contains("years"));
    control.expect("TEST.CLOCK RESET", OK)?;
    ensure!(control.info()?.number("blocked_clients")? == 1);
    Ok(())
}

fn blocked_clients_follow_the_clock(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = Process::start(setup, &[])?;
    let mut control = server.client()?;
    control.expect("TEST.CLOCK FREEZE 1000000", OK)?;
    control.expect("XGROUP CREATE jobs workers $ MKSTREAM", OK)?;
    control.say("XADD jobs * a 1")?;
    control.say("XREADGROUP GROUP workers ann STREAMS jobs >")?;

    let mut blocked = Vec::new();
    for line in [
        "BLPOP list 3600",
        "WAIT 1 3600000",
        "XREADGROUP GROUP workers bob BLOCK 0 CLAIM 2 STREAMS jobs >",
    ] {
        let mut client = server.client()?;
        client.send(&line.split(' ').collect::<Vec<_>>())?;
        blocked.push(client);
    }
    control.await_field("blocked_clients", "3")?;

    // A timeout ends in real time although the clock is frozen. The entry does not become idle meanwhile.
    control.expect("BLPOP list 0.01", "*-1\r\n")?;
    control.expect("TEST.CLOCK ADVANCE 1", OK)?;
    ensure!(control.info()?.number("blocked_clients")? == 3);

    control.send_raw(b"TEST.CLOCK ADVANCE 3600000\r\nINFO clients\r\nCLIENT LIST\r\n")?;
    let replies = control.read_many(3)?;
    Info::new(replies[1].text()).expect("blocked_clients", "0")?;
    ensure!(replies[2].text().contains(" age=3600 "), "{replies:?}");
    ensure!(blocked[0].read()?.is_null());
    ensure!(blocked[1].read()?.integer() == Some(0));
    ensure!(!blocked[2].read()?.is_null(), "the entry was not claimed");

    // Only ADVANCE skips a wait. A new date does not.
    blocked[0].send(&["BLPOP", "list", "3600"])?;
    control.await_field("blocked_clients", "1")?;
    control.expect("TEST.CLOCK SET 1000000000000", OK)?;
    ensure!(control.info()?.number("blocked_clients")? == 1);
    Ok(())
}

fn faults_keep_the_order_of_a_pipeline(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = Process::start(setup, &[])?;
    let mut control = server.client()?;
    for (fault, left) in [("LOSE-REPLY", ":2\r\n"), ("DISCONNECT", ":1\r\n")] {
        control.expect(&format!("TEST.FAULT {fault} SKIP 1"), OK)?;
        let mut client = server.client()?;
        client.send_raw(b"SADD s a\r\nSADD s b\r\nSADD s c\r\n")?;
        ensure!(client.read_to_close()? == b":1\r\n");
        control.expect("SCARD s", left)?;
        control.say("DEL s")?;
    }

    // A blocked command loses its reply when it is served.
    control.expect("TEST.FAULT LOSE-REPLY COMMAND blpop", OK)?;
    let mut worker = server.client()?;
    worker.send_raw(b"BLPOP jobs 0\r\nSET behind 1\r\n")?;
    control.await_field("blocked_clients", "1")?;
    control.say("RPUSH jobs one")?;
    ensure!(worker.read_to_close()?.is_empty());
    control.expect("EXISTS jobs behind", ":0\r\n")?;

    // A delay holds back only its client, and ends in real time or with CLEAR.
    control.expect("TEST.CLOCK FREEZE", OK)?;
    control.expect("TEST.FAULT DELAY 3600000", OK)?;
    let mut slow = server.client()?;
    slow.send_raw(b"INCR n\r\nINCR n\r\n")?;
    until("the delay has begun", || {
        Ok(control
            .say("TEST.FAULT LIST")?
            .elements()
            .is_empty()
            .then_some(()))
    })?;
    control.expect("INCR n", ":1\r\n")?;
    control.expect("TEST.FAULT CLEAR", OK)?;
    ensure!(slow.read_many(2)?[1].integer() == Some(3));
    control.expect("TEST.FAULT DELAY 5 ALWAYS", OK)?;
    slow.expect("INCR n", ":4\r\n")
}

/// The replies that show the state of a server.
fn state(client: &mut Client) -> Result<Vec<Vec<u8>>> {
    let lines = [
        "DBSIZE",
        "CONFIG GET *",
        "ACL LIST",
        "FUNCTION LIST",
        "TEST.FAULT LIST",
    ];
    let replies = lines.iter().map(|line| Ok(client.say(line)?.encode()));
    replies.collect()
}

fn a_reset_undoes_all_that_a_test_has_done(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let tiered = ["--tiering", "yes", "--maxmemory", "100mb"];
    let threads = ["--io-threads", "2", "--io-threads-always-active", "yes"];
    for options in [&[][..], &tiered, &threads] {
        let server = Process::start(setup, options)?;
        let mut control = server.client()?;
        let fresh = state(&mut control)?;

        let mut test = server.client()?;
        let library = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";
        test.call(&["FUNCTION", "LOAD", library])?;
        for line in [
            "SET key value",
            "SAVE",
            "CONFIG SET hz 50 poller poll requirepass secret",
            "ACL SETUSER ann on",
            "TEST.CLOCK FREEZE 5",
            "TEST.FAULT ERROR boom COMMAND dbsize ALWAYS",
        ] {
            test.expect(line, OK)?;
        }

        let mut admin = server.client()?;
        admin.expect("AUTH secret", OK)?;
        admin.expect("CLIENT PAUSE 3600000 WRITE", OK)?;
        admin.expect("ACL SETUSER default off -@all", OK)?;

        control.send_raw(b"TEST.FAULT CLEAR\r\nTEST.RESET\r\nEXISTS key\r\n")?;
        let replies = control.read_many(3)?;
        ensure!(replies[2].integer() == Some(0), "{replies:?}");
        ensure!(state(&mut test)? == fresh && state(&mut admin)? == fresh);
        ensure!(state(&mut server.client()?)? == fresh);
        ensure!(control.say("TIME")?.elements()[0].text().len() >= 10);

        let mut looping = start_endless_script(&server, &mut control)?;
        control.expect("TEST.RESET", OK)?;
        ensure!(looping.read().is_err());
        ensure!(state(&mut control)? == fresh);
    }
    Ok(())
}

fn a_reset_keeps_the_connections_that_do_not_depend_on_the_data(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = Process::start(setup, &[])?;
    let client_after = |lines: &[&str]| -> Result<Client> {
        let mut client = server.client()?;
        for line in lines {
            ensure!(!client.say(line)?.is_error(), "{line}");
        }
        Ok(client)
    };

    let mut control = client_after(&["ACL SETUSER ann on nopass +@all"])?;
    let mut idle = client_after(&["SELECT 3", "SET key 1", "CLIENT SETNAME app"])?;
    let id = idle.say("CLIENT ID")?.integer();
    let mut subscriber = client_after(&["PSUBSCRIBE n*"])?;
    let mut halfway = server.client()?;
    halfway.send_raw(b"*2\r\n$4\r\nECHO\r\n$2\r\nh")?;
    let mut worker = server.client()?;
    worker.send_raw(b"BLPOP jobs 0\r\n")?;
    let mut pipelining = server.client()?;
    pipelining.send_raw(b"BLPOP jobs 0\r\nSET leaked 1\r\n")?;
    control.await_field("blocked_clients", "2")?;

    let mut closed = vec![pipelining];
    for line in ["MULTI", "WATCH key", "CLIENT TRACKING ON", "AUTH ann any"] {
        closed.push(client_after(&[line])?);
    }
    control.expect("TEST.RESET", OK)?;

    ensure!(closed.iter_mut().all(|client| client.read().is_err()));
    ensure!(worker.read()?.is_null());
    worker.expect("EXISTS leaked", ":0\r\n")?;
    halfway.send_raw(b"i\r\n")?;
    ensure!(halfway.read()?.text() == "hi");
    control.expect("PUBLISH news hello", ":1\r\n")?;
    ensure!(subscriber.read()?.elements()[3].text() == "hello");

    idle.expect("INCR key", ":1\r\n")?;
    control.expect("EXISTS key", ":0\r\n")?;
    ensure!(idle.say("CLIENT GETNAME")?.text() == "app");
    ensure!(idle.say("CLIENT ID")?.integer() == id);
    Ok(())
}

fn a_reset_logs_nobody_in(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = Process::start(setup, &["--requirepass", "secret"])?;
    let mut stranger = server.client()?;
    ensure!(stranger.say("DBSIZE")?.is_error());

    let mut control = server.client()?;
    control.expect("AUTH secret", OK)?;
    control.expect("TEST.RESET", OK)?;
    ensure!(stranger.say("DBSIZE")?.text().contains("NOAUTH"));
    control.expect("DBSIZE", ":0\r\n")
}

fn a_moment_without_a_password_gives_no_lasting_control(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = Process::start(setup, &[])?;
    let mut control = server.client()?;
    control.expect("CONFIG SET requirepass secret", OK)?;
    let mut stranger = server.client()?;
    ensure!(stranger.say("DBSIZE")?.is_error());

    control.expect("TEST.RESET", OK)?;
    stranger.expect("TEST.RESET", OK)?;

    control.expect("CONFIG SET requirepass secret", OK)?;
    for request in ["DBSIZE", "TEST.RESET"] {
        let reply = stranger.say(request)?.text();
        ensure!(reply.starts_with("NOAUTH"), "{request}: {reply}");
    }
    Ok(())
}

fn an_outage_fails_every_request_and_keeps_the_data(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = Process::start(setup, &[])?;
    let mut control = server.client()?;
    let mut idle = server.client()?;
    idle.expect("SET order 1", OK)?;
    let mut subscriber = server.client()?;
    subscriber.say("SUBSCRIBE news")?;
    let mut worker = server.client()?;
    worker.send(&["BLPOP", "jobs", "0"])?;
    control.await_field("blocked_clients", "1")?;

    control.expect("TEST.FAULT OUTAGE ON", OK)?;
    ensure!(subscriber.read().is_err() && worker.read().is_err());
    for line in ["PING", "INFO", "HELLO 3", "DEL order"] {
        ensure!(server.client()?.say(line).is_err(), "{line}");
    }

    server.client()?.expect("TEST.FAULT OUTAGE OFF", OK)?;
    idle.expect("EXISTS order", ":1\r\n")
}

fn replication_keeps_real_time(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let primary = Process::start(setup, &[])?;
    let port = primary.reported("port")?.to_string();
    let mut writer = primary.client()?;
    writer.expect("TEST.CLOCK FREEZE", OK)?;

    let replica = Process::start(setup, &["--replicaof", "127.0.0.1", &port])?;
    let mut reader = replica.client()?;
    reader.await_field("master_link_status", "up")?;

    writer.expect("SET short 1 EX 60", OK)?;
    writer.expect("SET long 1", OK)?;
    for client in [&mut reader, &mut writer] {
        client.expect("TEST.CLOCK ADVANCE 86400000", OK)?;
        ensure!(client.say("TEST.RESET")?.is_error());
    }
    reader.await_field("db0", "keys=1,expires=0,avg_ttl=0,subexpiry=0")?;
    ensure!(writer.info()?.number("sync_full")? == 1);
    ensure!(writer.info()?.number("sync_partial_ok")? == 0);
    Ok(())
}

fn other_servers_have_no_test_commands(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = setup.start()?;
    let mut client = server.client()?;
    let error = client.say("TEST.RESET")?.text();
    ensure!(
        error.contains("unknown command") && error.contains("--test-server"),
        "{error}"
    );
    ensure!(
        client
            .say("CONFIG SET enable-test-commands yes")?
            .is_error()
    );
    Ok(())
}

fn test_commands_count_as_dangerous(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = Process::start(
        setup,
        &["--user", "app", "on", "nopass", "+@all", "-@dangerous"],
    )?;
    let mut app = server.client()?;
    app.expect("AUTH app any", OK)?;
    ensure!(app.say("TEST.CLOCK FREEZE")?.text().contains("NOPERM"));
    Ok(())
}

#[test]
fn test_servers_in_one_process_have_their_own_clocks() -> Result<()> {
    let first = TestServer::start()?;
    let second = TestServer::start_with(&["requirepass secret"])?;
    let time = UNIX_EPOCH + Duration::from_secs(1000);
    first.freeze_clock_at(time)?;
    second.freeze_clock_at(time)?;
    first.advance_clock(Duration::from_secs(5))?;
    ensure!(first.now()? == time + Duration::from_secs(5) && second.now()? == time);

    let port = first.address().port();
    ensure!(first.url() == format!("redis://127.0.0.1:{port}"));
    let mut client = Client::connect(&Address::local(port))?;
    client.expect("CLIENT KILL TYPE normal", ":1\r\n")?;
    client.await_clients(1)?;
    first.inject(Fault::error("boom").command("GET").times(2))?;
    client.expect("GET key", "-ERR boom\r\n")?;
    let injected = first.inject(Fault::disconnect().command("nosuch"));
    ensure!(injected.is_err_and(|error| error.kind() == ErrorKind::Invalid));

    second.reset()?;
    ensure!(second.now()? > time);
    for directive in ["dir /", "maxclients many", "daemonize yes"] {
        let started = TestServer::start_with(&[directive]);
        ensure!(
            started.is_err_and(|error| error.kind() == ErrorKind::Invalid),
            "{directive}"
        );
    }
    Ok(first.stop()?)
}

each_poller!(
    a_busy_test_server_ends_with_its_input_and_leaves_nothing,
    a_saving_child_ends_with_the_test_server,
    a_stopped_test_server_ends_with_its_parent,
    only_the_folders_of_dead_test_servers_are_removed,
    a_test_server_takes_only_harmless_directives_from_production,
    a_test_sentinel_does_not_join_the_sentinels_of_production,
    idle_times_follow_jumps_of_any_length,
    the_clock_refuses_to_overflow,
    blocked_clients_follow_the_clock,
    faults_keep_the_order_of_a_pipeline,
    a_reset_undoes_all_that_a_test_has_done,
    a_reset_keeps_the_connections_that_do_not_depend_on_the_data,
    a_reset_logs_nobody_in,
    a_moment_without_a_password_gives_no_lasting_control,
    an_outage_fails_every_request_and_keeps_the_data,
    replication_keeps_real_time,
    other_servers_have_no_test_commands,
    test_commands_count_as_dangerous,
);
