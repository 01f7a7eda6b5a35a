//! The title of the server's process (`set-proc-title`, `proc-title-template`).

use crate::container;
use crate::logging::Log;
use dovetail_backends::sys::title::ProcessTitle;
use dovetail_backends::sys::{IS_PORTABLE, NEEDS_LINUX};
use dovetail_config::{Config, Text};
use dovetail_seam::log_event;
use std::path::Path;

/// The title of the process, and the text for `{title}` in its template.
#[derive(Debug)]
pub(crate) struct Title {
    place: ProcessTitle,
    program: String,
}

impl Title {
    /// Takes over the memory of the command line for the title, if `config` allows that. Call it before the process
    /// has other threads. Returns `None` in a container, whose health check needs the arguments
    /// (see `secrets`).
    pub(crate) fn take_over(config: &Config, log: &Log) -> Option<Self> {
        // `set-proc-title` is on by default, so only a template shows that the operator cares about the title.
        Self::report_if_ignored(&Config::default(), config, log);
        if container::is_inside() {
            return None;
        }
        let program = std::env::args_os().next()?;
        let place = config
            .process
            .set_proc_title
            .then(ProcessTitle::take_over)??;
        Some(Self {
            place,
            program: program.to_string_lossy().into_owned(),
        })
    }

    /// Logs that a new template has no effect, in a build that cannot set titles.
    pub(crate) fn report_if_ignored(old: &Config, new: &Config, log: &Log) {
        if IS_PORTABLE && new.process.proc_title_template != old.process.proc_title_template {
            let line = format!("proc-title-template has no effect: {NEEDS_LINUX}");
            log.line(log_event::SETTING_IGNORED, &line);
        }
    }

    /// Sets the title from the template in `config`. `mode` is `[cluster]`, `[sentinel]` or empty.
    pub(crate) fn show(&mut self, config: &Config, file: Option<&Path>, mode: &str) {
        self.place.set(&render(config, &self.program, file, mode));
    }
}

/// Replaces the variables of the template, which was checked when it was configured.
fn render(config: &Config, program: &str, file: Option<&Path>, mode: &str) -> String {
    let template = config.process.proc_title_template.to_text();
    let network = &config.network;
    let tls_port = config.tls.tls_port;
    let value_of = |name: &str| match name {
        "title" => program.to_owned(),
        "listen-addr" => address(config),
        "server-mode" => mode.to_owned(),
        "port" => network.port.to_string(),
        "tls-port" => tls_port.to_string(),
        "unixsocket" => network.unixsocket.to_text(),
        "config-file" => file.map_or_else(String::new, |path| path.display().to_string()),
        _ => String::new(),
    };

    let mut title = String::new();
    let mut rest = template.as_str();
    while let Some((text, variable)) = rest.split_once('{') {
        title.push_str(text);
        // `{{` stands for one brace.
        if let Some(after) = variable.strip_prefix('{') {
            title.push('{');
            rest = after;
        } else {
            let (name, after) = variable.split_once('}').unwrap_or((variable, ""));
            title.push_str(&value_of(name));
            rest = after;
        }
    }
    title.push_str(rest);
    title.trim_end().to_owned()
}

/// The first address on which the server listens.
fn address(config: &Config) -> String {
    let network = &config.network;
    let port = match network.port {
        0 => config.tls.tls_port,
        port => port,
    };
    if port == 0 {
        return network.unixsocket.to_text();
    }
    let host = network.bind.0.first().map(Text::to_text);
    format!("{}:{port}", host.as_deref().unwrap_or("*"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn title_names_program_address_and_mode() {
        let mut config = Config::default();
        let title = |config: &Config, mode| render(config, "redis-server", None, mode);
        assert_eq!(title(&config, ""), "redis-server 127.0.0.1:6379");
        config.network.port = 0;
        config.tls.tls_port = 7000;
        assert_eq!(
            title(&config, "[cluster]"),
            "redis-server 127.0.0.1:7000 [cluster]"
        );
        config.process.proc_title_template = Text::from("{{x}} {port} {config-file}!");
        let file = Some(Path::new("/etc/redis.conf"));
        assert_eq!(render(&config, "", file, ""), "{x}} 0 /etc/redis.conf!");
    }
}
