//! A page in a headless Chromium, driven over the DevTools protocol.
//!
//! With `--remote-debugging-pipe`, Chromium reads requests from descriptor 3 and writes replies to descriptor 4. Each is a
//! JSON text that ends with a zero byte. So the tests need no driver and no port.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::deadline::TIMEOUT;
use dovetail_tests::process::TempDir;
use dovetail_tests::until;
use serde_json::{Value, json};

/// Most of these keep Chromium from contacting anything but the page's server.
const OPTIONS: &[&str] = &[
    "--headless",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
];

/// The page changes only once a second, so asking more often would waste CPU time.
const PAUSE: Duration = Duration::from_millis(100);

/// A browser with one tab.
pub(crate) struct Page {
    chromium: Child,
    pipe: BufReader<UnixStream>,
    profile: TempDir,
    /// Addresses a request to the tab. Without it, the browser itself answers.
    session: Option<Value>,
    last_id: u64,
}

impl Page {
    /// Opens the status page on a port of this machine, in a window that is `width` pixels wide.
    pub(crate) fn open(port: u16, width: u32) -> Result<Self> {
        let mut page = Self::start_browser()?;
        let tab = page.call("Target.createTarget", &json!({ "url": "about:blank" }))?;
        let target = json!({ "targetId": tab["targetId"], "flatten": true });
        page.session = Some(page.call("Target.attachToTarget", &target)?["sessionId"].take());

        let screen =
            json!({ "width": width, "height": 667, "deviceScaleFactor": 1, "mobile": false });
        page.call("Emulation.setDeviceMetricsOverride", &screen)?;
        // From now on, the tab reports uncaught exceptions.
        page.call("Runtime.enable", &json!({}))?;
        let url = format!("http://127.0.0.1:{port}/");
        page.call("Page.navigate", &json!({ "url": url }))?;
        Ok(page)
    }

    fn start_browser() -> Result<Self> {
        let profile = TempDir::new()?;
        let log = File::create(profile.path().join("log"))?;
        let is_root = log.metadata()?.uid() == 0;
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(TIMEOUT))?;

        let chromium = Command::new("sh")
            .args(["-c", r#"exec chromium "$@" 3<&0 4<&0"#, "sh"])
            .args(OPTIONS)
            .arg(format!("--user-data-dir={}", profile.path().display()))
            // As root, Chromium refuses to start with its sandbox.
            .args(is_root.then_some("--no-sandbox"))
            .stdin(OwnedFd::from(theirs))
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        Ok(Self {
            chromium,
            pipe: BufReader::new(ours),
            profile,
            session: None,
            last_id: 0,
        })
    }

    /// Returns the value of a JavaScript expression.
    pub(crate) fn evaluate(&mut self, expression: &str) -> Result<Value> {
        let parameters = json!({ "expression": expression, "returnByValue": true });
        let mut reply = self.call("Runtime.evaluate", &parameters)?;
        ensure!(reply["exceptionDetails"].is_null(), "{expression}: {reply}");
        Ok(reply["result"]["value"].take())
    }

    /// Waits until a JavaScript expression is true.
    pub(crate) fn await_true(&mut self, expression: &str) -> Result<()> {
        let outcome = until(expression, || {
            thread::sleep(PAUSE);
            Ok((self.evaluate(expression)? == true).then_some(()))
        });
        outcome.with_context(|| format!("the page shows {:?}", self.text("body")))
    }

    /// Waits until the first element that `selector` finds shows `text`.
    pub(crate) fn await_text(&mut self, selector: &str, text: &str) -> Result<()> {
        self.await_true(&format!(
            "document.querySelector({selector:?})?.innerText.includes({text:?})"
        ))
    }

    /// The text that the first element that `selector` finds shows.
    pub(crate) fn text(&mut self, selector: &str) -> Result<String> {
        let text = self.evaluate(&format!("document.querySelector({selector:?}).innerText"))?;
        Ok(serde_json::from_value(text)?)
    }

    /// Sends a request, and returns its result. Fails if the page's script has thrown an exception meanwhile.
    fn call(&mut self, method: &str, parameters: &Value) -> Result<Value> {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        write!(self.pipe.get_mut(), "{request}\0").with_context(|| self.log())?;

        loop {
            let mut message = self.receive().with_context(|| self.log())?;
            ensure!(message["method"] != "Runtime.exceptionThrown", "{message}");
            if message["id"] == self.last_id {
                ensure!(message["error"].is_null(), "{method}: {message}");
                return Ok(message["result"].take());
            }
        }
    }

    fn receive(&mut self) -> Result<Value> {
        let mut bytes = Vec::new();
        self.pipe.read_until(0, &mut bytes)?;
        let text = bytes.strip_suffix(&[0]).context("the pipe is closed")?;
        Ok(serde_json::from_slice(text)?)
    }

    fn log(&self) -> String {
        let log = fs::read_to_string(self.profile.path().join("log"));
        format!("Chromium's output: {}", log.unwrap_or_default())
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        // After an orderly exit, no child process still writes to the profile while that is being removed.
        self.session = None;
        if self.call("Browser.close", &json!({})).is_err() {
            let _ignored = self.chromium.kill();
        }
        let _ignored = self.chromium.wait();
    }
}
