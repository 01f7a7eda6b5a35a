//! Starts the server as Debian's packages, the official container images and common Helm charts start Redis and
//! Valkey, and as Dovetail's own package does. Their files are used as they are; only the folders lie in a temporary one, and the port is another.

use std::fs;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::{TempDir, exit_code, free_port};
use dovetail_tests::{Address, Client, Setup, Value, one_poller, uninterrupted, until};

/// A program that was started with these exact arguments. It is killed when this value is dropped.
struct Started {
    child: Child,
    port: u16,
    output: std::path::PathBuf,
}

impl Started {
    /// Starts the server in `root`, where `{root}` in an argument is that folder.
    fn new(setup: &Setup, root: &TempDir, arguments: &[&str]) -> Result<Self> {
        let port = free_port()?;
        let place = root.path().to_string_lossy().into_owned();
        let output = root.path().join(format!("output-{port}"));
        let file = fs::File::create(&output)?;
        let child = Command::new(&setup.program)
            .args(arguments.iter().map(|word| word.replace("{root}", &place)))
            .args(["--port", &port.to_string()])
            .current_dir(root.path())
            .env("NOTIFY_SOCKET", root.path().join("notify"))
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()?;
        Ok(Self {
            child,
            port,
            output,
        })
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap_or_default()
    }

    fn client(&mut self) -> Result<Client> {
        let address = Address::local(self.port);
        until("the server to accept clients", || {
            if let Some(status) = self.child.try_wait()? {
                anyhow::bail!("it ended with {status}:\n{}", self.output());
            }
            Ok(Client::connect(&address).ok())
        })
    }

    fn terminate(&mut self) -> Result<i32> {
        let kill = format!("kill -TERM {}", self.child.id());
        ensure!(Command::new("sh").args(["-c", &kill]).status()?.success());
        self.wait()
    }

    fn wait(&mut self) -> Result<i32> {
        until("the end of the server", || {
            Ok(self.child.try_wait()?.map(exit_code))
        })
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        self.child.kill().unwrap_or_default();
        self.child.wait().map(drop).unwrap_or_default();
    }
}

/// A file of a package, its place, and what the service unit adds to the command line.
struct Package {
    file: &'static str,
    text: &'static str,
    pid_file: &'static str,
    log_file: &'static str,
    is_sentinel: bool,
}

const PACKAGES: &[Package] = &[
    Package {
        file: "etc/dovetail/dovetail.conf",
        text: include_str!("../../../server/packaging/debian/dovetail.conf"),
        pid_file: "run/dovetail/dovetail-server.pid",
        log_file: "var/log/dovetail/dovetail-server.log",
        is_sentinel: false,
    },
    Package {
        file: "etc/dovetail/sentinel.conf",
        text: include_str!("../../../server/packaging/debian/sentinel.conf"),
        pid_file: "run/dovetail-sentinel/dovetail-sentinel.pid",
        log_file: "var/log/dovetail/dovetail-sentinel.log",
        is_sentinel: true,
    },
    Package {
        file: "etc/redis/redis.conf",
        text: include_str!("packaged/redis-7.0.conf"),
        pid_file: "run/redis/redis-server.pid",
        log_file: "var/log/redis/redis-server.log",
        is_sentinel: false,
    },
    Package {
        file: "etc/redis/redis.conf",
        text: include_str!("packaged/redis-8.0.conf"),
        pid_file: "run/redis/redis-server.pid",
        log_file: "var/log/redis/redis-server.log",
        is_sentinel: false,
    },
    Package {
        file: "etc/valkey/valkey.conf",
        text: include_str!("packaged/valkey-8.1.conf"),
        pid_file: "run/valkey/valkey-server.pid",
        log_file: "var/log/valkey/valkey-server.log",
        is_sentinel: false,
    },
    Package {
        file: "etc/redis/sentinel.conf",
        text: include_str!("packaged/redis-sentinel-7.0.conf"),
        pid_file: "run/sentinel/redis-sentinel.pid",
        log_file: "var/log/redis/redis-sentinel.log",
        is_sentinel: true,
    },
    Package {
        file: "etc/redis/sentinel.conf",
        text: include_str!("packaged/redis-sentinel-8.0.conf"),
        pid_file: "run/sentinel/redis-sentinel.pid",
        log_file: "var/log/redis/redis-sentinel.log",
        is_sentinel: true,
    },
    Package {
        file: "etc/valkey/sentinel.conf",
        text: include_str!("packaged/valkey-sentinel-8.1.conf"),
        pid_file: "run/sentinel/valkey-sentinel.pid",
        log_file: "var/log/valkey/valkey-sentinel.log",
        is_sentinel: true,
    },
];

/// Writes a file and the folders above it. Absolute paths in it lead into `root`.
fn write(root: &TempDir, name: &str, text: &str) -> Result<()> {
    let path = root.path().join(name);
    fs::create_dir_all(path.parent().context("a folder")?)?;
    let text = text.replace(" /", &format!(" {}/", root.path().display()));
    fs::write(&path, text).context("writing a configuration")
}

fn wait_ready(socket: &UnixDatagram, started: &Started) -> Result<()> {
    socket.set_read_timeout(Some(Duration::from_secs(60)))?;
    let mut message = [0; 256];
    let len = uninterrupted(|| socket.recv(&mut message))
        .with_context(|| format!("no notification; output:\n{}", started.output()))?;
    let text = String::from_utf8_lossy(&message[..len]).into_owned();
    ensure!(text.contains("READY=1"), "{text:?}");
    Ok(())
}

fn packaged_files_start_as_a_systemd_service(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    for package in PACKAGES {
        let root = TempDir::new()?;
        write(&root, package.file, package.text)?;
        for folder in ["var/lib/dovetail", "var/lib/redis", "var/lib/valkey"] {
            fs::create_dir_all(root.path().join(folder))?;
        }
        for file in [package.pid_file, package.log_file] {
            fs::create_dir_all(root.path().join(file).parent().unwrap_or(Path::new(".")))?;
        }
        let socket = UnixDatagram::bind(root.path().join("notify"))?;
        let config = format!("{{root}}/{}", package.file);
        let mut arguments = vec![&*config, "--supervised", "systemd", "--daemonize", "no"];
        if package.is_sentinel {
            arguments.push("--sentinel");
        }
        let mut started = Started::new(setup, &root, &arguments)?;
        wait_ready(&socket, &started).context(package.file)?;
        let pid = fs::read_to_string(root.path().join(package.pid_file))
            .context("the pid file exists when the service is ready")?;
        ensure!(pid.trim() == started.child.id().to_string(), "{pid}");
        let rewrite = if package.is_sentinel {
            "SENTINEL FLUSHCONFIG"
        } else {
            "CONFIG REWRITE"
        };
        started.client()?.expect(rewrite, "+OK\r\n")?;
        ensure!(started.terminate()? == 0, "{}", started.output());
        let log = fs::read_to_string(root.path().join(package.log_file))?;
        ensure!(log.contains("ready to exit, bye bye"), "{log}");
        ensure!(!log.contains("no effect"), "{log}");
    }
    Ok(())
}

fn systemd_learns_how_far_loading_has_come(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let root = TempDir::new()?;
    // A snapshot is loaded in one step, and an AOF file by file.
    let arguments = [
        "--dir",
        "{root}",
        "--supervised",
        "systemd",
        "--appendonly",
        "no",
    ];
    let mut first = Started::new(setup, &root, &arguments)?;
    first.client()?.expect("SET k v", "+OK\r\n")?;
    ensure!(first.terminate()? == 0, "{}", first.output());
    let socket = UnixDatagram::bind(root.path().join("notify"))?;
    socket.set_read_timeout(Some(Duration::from_secs(60)))?;
    let second = Started::new(setup, &root, &arguments)?;
    let mut message = [0; 256];
    let len = uninterrupted(|| socket.recv(&mut message)).with_context(|| second.output())?;
    let text = String::from_utf8_lossy(&message[..len]).into_owned();
    ensure!(
        text == "STATUS=Loading the data: 100%\nEXTEND_TIMEOUT_USEC=60000000\n",
        "{text:?}"
    );
    wait_ready(&socket, &second)
}

fn official_images_start_with_their_usual_arguments(setup: &Setup) -> Result<()> {
    for (arguments, setting, value) in [
        (&[][..], "save", "3600 1 300 100 60 10000"),
        (
            &["--save", "60", "1", "--loglevel", "warning"],
            "save",
            "60 1",
        ),
        (&["--appendonly", "yes"], "appendonly", "yes"),
        (
            &["--maxmemory 100mb", "--maxmemory-policy allkeys-lru"],
            "maxmemory-policy",
            "allkeys-lru",
        ),
        (
            &["{root}/usr/local/etc/redis/redis.conf"],
            "maxmemory",
            "1048576",
        ),
    ] {
        let root = TempDir::new()?;
        write(&root, "usr/local/etc/redis/redis.conf", "maxmemory 1mb\n")?;
        let mut started = Started::new(setup, &root, arguments)?;
        let reply = started.client()?.say(&format!("CONFIG GET {setting}"))?;
        let found = reply.items().context("a list")?[1].text();
        ensure!(found == value, "{arguments:?}: {setting} is {found}");
        ensure!(started.terminate()? == 0, "{}", started.output());
    }
    Ok(())
}

/// The charts mount parts of the configuration and include them from the command line. They rely on the servers
/// listening on all addresses.
fn charts_start_a_primary_and_a_replica_that_reach_each_other(setup: &Setup) -> Result<()> {
    let root = TempDir::new()?;
    write(&root, "etc/redis.conf", "appendonly yes\nsave \"\"\n")?;
    let names = "rename-command FLUSHDB \"\"\nrename-command FLUSHALL \"\"\n";
    for role in ["master", "replica"] {
        fs::create_dir_all(root.path().join(role))?;
        write(
            &root,
            &format!("etc/{role}.conf"),
            &format!("dir /{role}\n{names}"),
        )?;
    }
    let common = ["--include", "{root}/etc/redis.conf"];
    let password = ["--requirepass", "secret", "--masterauth", "secret"];
    let own = ["--include", "{root}/etc/master.conf"];
    let mut primary = Started::new(setup, &root, &[&password[..], &common, &own].concat())?;
    primary.client()?.expect("AUTH secret", "+OK\r\n")?;
    // Another address of this machine stands for that of the pod.
    TcpStream::connect(("127.0.0.2", primary.port)).context("from another address")?;
    let port = primary.port.to_string();
    let follow = ["--replicaof", "127.0.0.2", &port];
    let own = ["--include", "{root}/etc/replica.conf"];
    let arguments = [&follow[..], &password, &common, &own].concat();
    let mut replica = Started::new(setup, &root, &arguments)?;
    let mut client = replica.client()?;
    client.expect("AUTH secret", "+OK\r\n")?;
    client.await_field("master_link_status", "up")?;
    let reply = client.say("FLUSHALL")?;
    ensure!(reply.text().contains("unknown command"), "{reply}");
    Ok(())
}

fn usual_modules_are_skipped_and_others_refused_with_advice(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let root = TempDir::new()?;
    let usual = "--loadmodule /modules/redisearch.so MAXSEARCHRESULTS 10 NOGC --search-workers 2 \
        --loadmodule /modules/redisbloom.so ERROR_RATE 0.5";
    let usual: Vec<&str> = usual.split(' ').collect();
    let mut started = Started::new(setup, &root, &usual)?;
    let rate = "*2\r\n$13\r\nbf-error-rate\r\n$3\r\n0.5\r\n";
    started.client()?.expect("CONFIG GET bf-error-rate", rate)?;
    let results = "*1\r\n*2\r\n+MAXSEARCHRESULTS\r\n$2\r\n10\r\n";
    started
        .client()?
        .expect("FT.CONFIG GET MAXSEARCHRESULTS", results)?;
    let output = started.output();
    ensure!(
        output.contains("no effect in this version: search-workers, redisearch.so\n"),
        "{output}"
    );
    let module = ["--loadmodule", "/usr/lib/valkey/libvalkey_ldap.so"];
    let mut started = Started::new(setup, &root, &module)?;
    ensure!(started.wait()? == 1, "{}", started.output());
    let output = started.output();
    for part in [
        "libvalkey_ldap.so",
        "cannot load modules",
        "remove this line",
    ] {
        ensure!(output.contains(part), "no {part:?} in\n{output}");
    }
    Ok(())
}

fn a_daemon_accepts_clients_when_its_command_has_ended(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let root = TempDir::new()?;
    let mut started = Started::new(setup, &root, &["--daemonize", "yes"])?;
    ensure!(started.wait()? == 0, "{}", started.output());
    let address = Address::local(started.port);
    // Without a second attempt.
    let mut client = Client::connect(&address).context("the daemon accepts clients")?;
    client.send(&["SHUTDOWN", "NOSAVE"])?;
    until("the end of the daemon", || {
        Ok(Client::connect(&address).is_err().then_some(()))
    })
}

/// These threads return freed memory to the kernel while the server is idle.
fn a_daemon_keeps_the_threads_of_the_allocator(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let has_threads = |client: &mut Client| -> Result<bool> {
        // INFO refreshes the statistics. Another allocator than jemalloc replies with an error.
        client.info()?;
        let threads = client.say("DEBUG MALLCTL stats.background_thread.num_threads")?;
        Ok(matches!(threads, Value::Integer(1..)))
    };
    let in_foreground = has_threads(&mut setup.start()?.client()?)?;

    let root = TempDir::new()?;
    let options = ["--daemonize", "yes", "--enable-debug-command", "yes"];
    let mut started = Started::new(setup, &root, &options)?;
    ensure!(started.wait()? == 0, "{}", started.output());
    let mut client = Client::connect(&Address::local(started.port))?;
    let in_background = has_threads(&mut client);
    client.send(&["SHUTDOWN", "NOSAVE"])?;

    ensure!(in_background? == in_foreground);
    Ok(())
}

fn a_daemon_that_cannot_start_says_why(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let root = TempDir::new()?;
    // 192.0.2.0/24 is reserved for documentation, so this machine cannot have the address.
    for role in [&[][..], &["--sentinel"]] {
        let arguments = [&["--daemonize", "yes", "--bind", "192.0.2.1"], role].concat();
        write(&root, "sentinel.conf", "")?;
        let file = ["{root}/sentinel.conf"];
        let mut started = Started::new(setup, &root, &[&file[..], &arguments].concat())?;
        ensure!(started.wait()? == 1, "{}", started.output());
        ensure!(
            started.output().contains("Failed listening on port"),
            "{}",
            started.output()
        );
    }
    Ok(())
}

fn a_daemon_that_refuses_its_files_says_why(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let root = TempDir::new()?;
    let mut first = Started::new(setup, &root, &["--dir", "{root}"])?;
    let mut client = first.client()?;
    until("the server to take a write", || {
        Ok(client.expect("SET key value", "+OK\r\n").ok())
    })?;
    drop(first);

    let arguments = [
        "--daemonize",
        "yes",
        "--dir",
        "{root}",
        "--appendonly",
        "no",
    ];
    let mut started = Started::new(setup, &root, &arguments)?;
    let (code, output) = (started.wait()?, started.output());
    ensure!(code == 1 && output.contains("would ignore it"), "{output}");
    Ok(())
}

one_poller!(
    a_daemon_that_refuses_its_files_says_why,
    a_daemon_accepts_clients_when_its_command_has_ended,
    a_daemon_keeps_the_threads_of_the_allocator,
    a_daemon_that_cannot_start_says_why,
    packaged_files_start_as_a_systemd_service,
    systemd_learns_how_far_loading_has_come,
    official_images_start_with_their_usual_arguments,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    charts_start_a_primary_and_a_replica_that_reach_each_other,
    usual_modules_are_skipped_and_others_refused_with_advice,
);
