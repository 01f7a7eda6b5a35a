//! Test of the page on `metrics-port`, with an emulation of a browser's DOM.

use anyhow::{Result, ensure};
use dovetail_tests::process::free_port;
use dovetail_tests::programs::{node, run};
use dovetail_tests::{Setup, each_poller};

use super::libraries::script;

fn the_page_shows_the_state_of_the_server(setup: &Setup) -> Result<()> {
    let port = free_port()?;
    let launch = setup.launch().option("slowlog-log-slower-than", "-1");
    let server = launch.option("metrics-port", &port.to_string()).start()?;
    server.client()?.expect("SET a 1", "+OK\r\n")?;
    let mut command = node()?;
    command
        .arg(script("page.js"))
        .arg(format!("http://127.0.0.1:{port}/"))
        .arg(server.port().to_string());
    let text = run(&mut command, b"")?;
    ensure!(text.contains("all is well"), "{text}");
    Ok(())
}

each_poller!(the_page_shows_the_state_of_the_server);
