//! A server that was built without the cargo feature `tls`.

use anyhow::{Result, ensure};
use dovetail_tests::Launch;
use dovetail_tests::process::free_port;
use dovetail_tests::setup::subject;

const ADVICE: &str = "build it with `cargo build --release --features tls`";

#[test]
fn server_and_sentinel_do_not_start_with_tls_and_name_the_feature() -> Result<()> {
    let server = Launch::new(&subject()?);
    let sentinel = server.clone().config("").flag("sentinel");
    let port = free_port()?.to_string();
    for launch in [server, sentinel] {
        for (name, value) in [
            ("tls-port", port.as_str()),
            ("tls-replication", "yes"),
            ("tls-cluster", "yes"),
        ] {
            let mut process = launch.clone().option(name, value).spawn(free_port()?)?;
            let code = process.wait_exit()?;
            let log = process.log();
            ensure!(code == 1 && log.contains(ADVICE), "{name}: {log}");
        }
    }
    Ok(())
}

#[test]
fn config_set_does_not_turn_tls_on_and_names_the_feature() -> Result<()> {
    let server = Launch::new(&subject()?).start()?;
    let mut client = server.client()?;
    let port = format!("tls-port {}", free_port()?);
    for setting in [port.as_str(), "tls-replication yes"] {
        let reply = client.say(&format!("CONFIG SET {setting}"))?;
        ensure!(reply.text().contains(ADVICE), "{setting}: {reply}");
    }
    let unchanged = "*2\r\n$8\r\ntls-port\r\n$1\r\n0\r\n";
    client.expect("CONFIG GET tls-port", unchanged)
}
