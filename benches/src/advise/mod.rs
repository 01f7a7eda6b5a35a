//! `dovetail-bench advise`: predicts how many values an application must recompute if its cache gets another size or policy.
//!
//! It observes all uses of a sample of the keys, and replays them through caches that are smaller by the same factor. These
//! are the miniature simulations of Waldspurger et al. (USENIX ATC 2017). See `docs/internals/decisions/0067-advice.md`.
//!
//! The sample is the keys whose hash falls into a certain range, so that 8,000 to 16,000 of them are in the cache. The
//! simulations use the policy code of the server, and the real sizes and TTLs. For Dovetail, each policy pays for the memory
//! of its own queues. For the sizes that the first half of the observation has not filled, the figures come from the idle
//! times of 16,000 random keys, which are read before and after it (`idle`).

mod cache;
pub(crate) mod forecast;
mod idle;
mod monitor;
mod observation;
mod peer_policies;
pub(crate) mod recorder;
mod recording;
mod survivors;
#[cfg(test)]
mod tests;
mod traffic;
mod watch;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use dovetail_backends::sys::eventfd::Waker;
use dovetail_backends::sys::signal;
use dovetail_config::parse_memory;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use crate::report::{advice, print_text, write_text};
use crate::server::{Remote, TlsFiles};

const DEFAULT_MINUTES: f64 = 2.0;
/// What `advise` and `record` need. `docs/benchmarks/recording.md` has the same list.
const ACL_RIGHTS: &str = "%R~* +info +config|get +select +randomkey +scan +dump +memory +pttl +object|idletime \
    +client|id +client|list +echo +monitor";

/// The options of `advise`.
#[derive(clap::Args)]
pub(crate) struct AdviseArgs {
    /// A server, given as redis://USER:PASSWORD@HOST:PORT, or rediss://... for TLS. Only HOST is required. You can also put
    /// the password in the variable DOVETAIL_PASSWORD. Or a file with the output of `redis-cli MONITOR`
    #[arg(value_name = "URL|FILE")]
    source: String,
    /// Watch the server for this many minutes. Ctrl-C ends the observation early [default: 2]
    #[arg(long)]
    minutes: Option<f64>,
    /// For a recording: the server's maxmemory, such as 4gb
    #[arg(long, value_name = "SIZE")]
    maxmemory: Option<String>,
    /// For a recording: the server's maxmemory-policy [default: allkeys-lru]
    #[arg(long)]
    policy: Option<String>,
    /// Write the chart to this SVG file
    #[arg(long, value_name = "FILE", default_value = "advice.svg")]
    chart: PathBuf,
    #[command(flatten)]
    tls: TlsFiles,
}

impl std::fmt::Debug for AdviseArgs {
    /// Leaves out the URL, which may have a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdviseArgs").finish_non_exhaustive()
    }
}

/// Observes a server or reads a recording, prints the advice, and writes its chart.
pub(crate) fn run(args: &AdviseArgs) -> Result<()> {
    // An hour of observation must not end with an error about the chart.
    let folder = args
        .chart
        .parent()
        .filter(|folder| *folder != Path::new(""));
    ensure!(
        folder.is_none_or(Path::is_dir),
        "--chart: there is no folder for {}",
        args.chart.display()
    );

    let (cache, observation) = if args.source.contains("://") {
        ensure!(
            args.maxmemory.is_none() && args.policy.is_none(),
            "--maxmemory and --policy are for recordings: a server reports its own settings"
        );
        let remote = remote_of(&args.source, &args.tls)?;
        watch::run(
            &remote,
            observation_time(args.minutes.unwrap_or(DEFAULT_MINUTES))?,
        )
        .map_err(with_remedy)?
    } else {
        let path = Path::new(&args.source);
        ensure!(
            path.exists(),
            "there is no such file. To watch a server, write redis://HOST:PORT"
        );
        ensure!(
            args.minutes.is_none() && args.tls == TlsFiles::default(),
            "--minutes and the options for TLS are for servers, not for recordings"
        );

        let maxmemory = args.maxmemory.as_ref().context(
            "a recording does not show how much memory the server had: pass it, as in --maxmemory 4gb",
        )?;
        let maxmemory = parse_memory(maxmemory.as_bytes());
        let maxmemory = maxmemory.context("--maxmemory must be a size, such as 4gb")?;
        let policy = args.policy.as_deref().unwrap_or("allkeys-lru");
        recording::read(path, maxmemory, policy).with_context(|| path.display().to_string())?
    };

    let forecast = forecast::of(cache, &observation)?;
    let chart = advice::chart(&forecast);
    let written = chart.map(|svg| write_text(&args.chart, &svg)).transpose();
    let chart_path = matches!(written, Ok(Some(()))).then_some(args.chart.as_path());
    print_text(&advice::text(&forecast, chart_path));
    written.map(drop)
}

fn remote_of(url: &str, tls: &TlsFiles) -> Result<Remote> {
    let remote = Remote::of_url(url, "DOVETAIL_PASSWORD", tls)?;
    ensure!(
        *tls == TlsFiles::default() || remote.is_tls,
        "the options for TLS would have no effect: they need a URL that begins with rediss://"
    );
    Ok(remote)
}

/// Adds what the user can do if the server has refused a command, or its certificate was not accepted.
fn with_remedy(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    let remedy = if text.contains("NOPERM") {
        let after = text.split_once("to run the '").map(|(_, after)| after);
        let right = match after.and_then(|after| after.split_once('\'')) {
            Some((command, _)) => format!("the right +{command}"),
            None if text.contains("access") => "the right %R~*".to_owned(),
            None => "a right".to_owned(),
        };
        format!("The ACL user lacks {right}. These rights are enough: {ACL_RIGHTS}")
    } else if text.contains("MONITOR: ERR unknown command") {
        "This server does not offer MONITOR, which shows its traffic. Enable it, or run the application on a test server that has it."
            .to_owned()
    } else if text.contains("not valid for name") {
        "Put that name into the URL, or add --skip-hostname-check.".to_owned()
    } else if text.contains("UnknownIssuer") || text.contains("CaUsedAsEndEntity") {
        "The server's certificate is not trusted. Pass it, or that of its CA, with --cacert."
            .to_owned()
    } else {
        return error;
    };
    anyhow!("{text}\n{remedy}")
}

fn observation_time(minutes: f64) -> Result<Duration> {
    let time = Duration::try_from_secs_f64(60.0 * minutes).ok();
    time.filter(|time| !time.is_zero())
        .context("--minutes must be a positive number")
}

/// Shows a progress bar. The result returns true until `time` is over, or a signal arrives.
fn countdown(time: Duration) -> Result<impl FnMut() -> bool> {
    signal::install_respecting_nohup(&Arc::new(Waker::new()?))?;
    let style = ProgressStyle::with_template("[{elapsed_precise}] {bar:30} {eta} left")?;
    let bar = ProgressBar::new(time.as_secs())
        .with_style(style)
        .with_finish(ProgressFinish::AndClear);
    let began = Instant::now();
    Ok(move || {
        bar.set_position(began.elapsed().as_secs());
        began.elapsed() < time && signal::arrived() == signal::Arrived::default()
    })
}
