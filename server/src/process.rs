//! Settings of the process: the pid file, the limit of open descriptors, the working directory, and kernel settings.

use crate::config_file::reason;
use crate::container;
use crate::logging::Log;
use anyhow::{Result, bail};
use dovetail_backends::sys::cpus::{self, CpuSet, Part};
use dovetail_backends::sys::{NEEDS_LINUX, process as system, socket};
use dovetail_config::Config;
use dovetail_seam::log_event::{self, LogLevel};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

/// Descriptors reserved for listeners, files, the poller, and operators (`maxclients-reserved`); clients get the others.
pub(crate) const RESERVED_DESCRIPTORS: u16 = 32;
/// The store `log` has about this many files, and one more for each of these bytes of a large `tiered-max-disk`.
const STORE_FILES: u64 = 256;
const STORE_FILE_BYTES: u64 = 64 << 20;
/// The pid file of a daemon, if the configuration names no other.
const DEFAULT_PID_FILE: &str = "/var/run/dovetail.pid";
/// The timer slack in nanoseconds. The kernel's default of 50 us is too coarse for the event loop's short sleeps.
const TIMER_SLACK_NANOS: u32 = 1;

/// The pid file. Dropping the value removes the file.
#[derive(Debug)]
pub(crate) struct PidFile(PathBuf);

impl PidFile {
    /// Writes the pid file, if `config` asks for one. A failure is only logged.
    pub(crate) fn write(config: &Config, log: &Log) -> Option<Self> {
        let name = config.process.pidfile.to_text();
        let name = match (name.is_empty(), config.process.daemonize) {
            (true, false) => return None,
            (true, true) => DEFAULT_PID_FILE.to_owned(),
            (false, _) => name,
        };
        // Keep an absolute path: the working directory may change before the file is removed.
        let path = std::path::absolute(&name).unwrap_or_else(|_| PathBuf::from(&name));
        match fs::write(&path, format!("{}\n", std::process::id())) {
            Ok(()) => Some(Self(path)),
            Err(error) => {
                let why = reason(&error);
                let line = format!("Can't write the pid file '{name}': {why}");
                log.line(log_event::PID_FILE_FAILED, &line);
                None
            }
        }
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        remove_own_file(&self.0);
    }
}

/// Removes the pid file or the unix socket at `path`. The server cannot have created anything else there, such as a
/// device, a pipe or a symbolic link like `/dev/stdout`, so that stays.
pub(crate) fn remove_own_file(path: &Path) {
    let about = fs::symlink_metadata(path);
    if about.is_ok_and(|about| about.is_file() || about.file_type().is_socket()) {
        // The server is ending, and can do nothing about an error.
        let _ignored = fs::remove_file(path);
    }
}

/// Raises the limit of open descriptors for `maxclients`. If the system allows fewer, lowers `maxclients`.
///
/// # Errors
/// When the limit is too low even for the reserved descriptors.
pub(crate) fn reserve_descriptors(config: &mut Config, log: &Log) -> Result<()> {
    let wanted = wanted_descriptors(config);
    let (before, _) = system::descriptor_limit();
    let granted = system::raise_descriptor_limit(wanted)?;
    if granted >= wanted {
        if before < wanted {
            let line = format!(
                "Increased maximum number of open files to {wanted} \
                 (it was originally set to {before})."
            );
            log.line(log_event::OPEN_FILES_RAISED, &line);
        }
        return Ok(());
    }

    if granted <= u64::from(RESERVED_DESCRIPTORS) {
        bail!(
            "Your current 'ulimit -n' of {granted} is not enough for the server to start. \
             Please increase your open file limit to at least {wanted}. Exiting."
        );
    }

    // The clients may still fit if the store for cold values gets fewer descriptors.
    let requested = config.limits.maxclients;
    if requested <= clients_within(granted, config) {
        return Ok(());
    }

    config.limits.maxclients = clients_within(granted, config);
    config.set_derived("maxclients", true);
    let possible = config.limits.maxclients;
    for line in [
        format!(
            "You requested maxclients of {requested} requiring at least {wanted} max file \
             descriptors."
        ),
        format!(
            "Server can't set maximum open files to {wanted} because of OS error: \
             Operation not permitted."
        ),
        format!(
            "Current maximum open files is {granted}. maxclients has been reduced to {possible} \
             to compensate for low ulimit. If you need higher maxclients increase 'ulimit -n'."
        ),
    ] {
        log.line(log_event::OPEN_FILES_LIMITED, &line);
    }
    Ok(())
}

/// Raises the limit of open descriptors when `maxclients` is changed at runtime.
///
/// # Errors
/// When the system allows too few descriptors; the error is the highest possible `maxclients`.
pub(crate) fn raise_descriptors(config: &Config) -> Result<(), u32> {
    let wanted = wanted_descriptors(config);
    match system::raise_descriptor_limit(wanted) {
        Ok(granted) if clients_within(granted, config) >= config.limits.maxclients => Ok(()),
        Ok(granted) => Err(clients_within(granted, config)),
        Err(_) => Err(0),
    }
}

/// The descriptors that are left for the store for cold values when all clients are connected.
pub(crate) fn descriptors_for_store(config: &Config) -> usize {
    let (_, most) = system::descriptor_limit();
    let others = u64::from(RESERVED_DESCRIPTORS) + u64::from(config.limits.maxclients);
    usize::try_from(most.saturating_sub(others)).unwrap_or(usize::MAX)
}

/// The descriptors for the files of the store for cold values.
fn store_descriptors(config: &Config) -> u64 {
    match config.tiered.store.as_str() {
        "log" => STORE_FILES + config.tiered.max_disk / STORE_FILE_BYTES,
        _ => 0,
    }
}

fn wanted_descriptors(config: &Config) -> u64 {
    let own = u64::from(RESERVED_DESCRIPTORS) + store_descriptors(config);
    u64::from(config.limits.maxclients) + own
}

/// How many clients may connect if the process has these descriptors. The store gets half of them at most.
fn clients_within(descriptors: u64, config: &Config) -> u32 {
    let free = descriptors.saturating_sub(u64::from(RESERVED_DESCRIPTORS));
    let clients = free - store_descriptors(config).min(free / 2);
    u32::try_from(clients).unwrap_or(u32::MAX)
}

/// Sets the timer slack of this thread, and disables transparent huge pages if configured.
pub(crate) fn apply_kernel_settings(config: &Config) {
    system::set_timer_slack(TIMER_SLACK_NANOS);
    let huge_pages = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    let is_unasked = huge_pages.is_ok_and(|text| text.contains("[always]"));
    // Disable huge pages only if the system setting is `always`. With `madvise`, only the key table uses them, as
    // intended.
    if config.process.disable_thp && is_unasked {
        system::disable_transparent_huge_pages();
    }
}

/// Pins the parts of the server to the CPUs that the configuration names. Warns if that is impossible.
pub(crate) fn assign_cpus(config: &Config, log: &Log) {
    let process = &config.process;
    let lists = [
        ("server-cpulist", Part::Server, &process.server_cpulist),
        ("bio-cpulist", Part::Background, &process.bio_cpulist),
        ("bgsave-cpulist", Part::Save, &process.bgsave_cpulist),
        (
            "aof-rewrite-cpulist",
            Part::Rewrite,
            &process.aof_rewrite_cpulist,
        ),
    ];
    let warn = |name: &str, why: &str| {
        let line = format!("{name} has no effect: {why}");
        log.line(log_event::SETTING_IGNORED.at(LogLevel::Warning), &line);
    };

    let mut sets = Vec::new();
    for (name, part, list) in lists.iter().filter(|(_, _, list)| !list.is_empty()) {
        match CpuSet::parse(&list.to_text()) {
            Some(set) => sets.push((*part, set)),
            None => warn(name, "it is no list of CPUs such as 0,2-5,8-15:2"),
        }
    }

    // If the system refuses one list, try again without it.
    while !sets.is_empty()
        && let Err((part, error)) = cpus::assign(&sets)
    {
        let tried = sets.len();
        sets.retain(|(other, _)| *other != part);
        if sets.len() == tried {
            // The error is about none of the CPU lists: the system cannot report the usable CPUs, so pin nothing.
            sets.clear();
        }
        let name = lists.iter().find(|(_, other, _)| *other == part);
        let name = name.map_or("server-cpulist", |(name, ..)| name);
        let why = match error {
            NEEDS_LINUX => error.to_string(),
            _ => format!("this process may use none of them ({error})"),
        };
        warn(name, &why);
    }
}

/// A warning for the log, if the kernel limits the queue of waiting clients to less than `tcp-backlog`.
pub(crate) fn backlog_warning(config: &Config) -> Option<String> {
    let backlog = config.network.tcp_backlog;
    let (name, limit) = socket::backlog_limit()?;
    (limit < backlog).then(|| {
        format!(
            "WARNING: The TCP backlog setting of {backlog} cannot be enforced because {name} \
             is set to the lower value of {limit}."
        )
    })
}

/// Warns if the server is to save, but cannot create files in its working directory. Returns false after that warning.
///
/// # Errors
/// In a container, instead of the warning. A container that cannot save is killed at its next stop, with all its data.
pub(crate) fn check_folder(config: &Config, log: &Log) -> Result<bool> {
    if !config.persistence.appendonly && config.persistence.save.0.is_empty() {
        return Ok(true);
    }
    let Err(error) = tempfile::tempfile_in(".") else {
        return Ok(true);
    };
    // A server on a full disk still serves reads, and recovers when there is room.
    if matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    ) {
        return Ok(true);
    }

    let folder = std::env::current_dir().unwrap_or_default();
    let problem = format!(
        "Can't save in the folder '{}': {}",
        folder.display(),
        reason(&error)
    );
    let alternative = "To run without saving, pass --save '' --appendonly no";
    if container::is_inside() {
        bail!(
            "{problem}. Mount a writable volume there, and give it to the container's user, which is 999 by default: \
             with chown on the host, or with fsGroup in Kubernetes. {alternative}"
        );
    }
    let line =
        format!("WARNING: {problem}. Let the server write there, or change dir. {alternative}");
    log.line(log_event::SAVE_FAILED, &line);
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_config::Text;

    fn quiet(config: &mut Config) -> Log {
        config.logging.loglevel = dovetail_config::LogLevel::Nothing;
        Log::open(config).unwrap()
    }

    #[test]
    fn pid_file_is_removed_when_its_value_is_dropped() {
        let mut config = Config::default();
        let log = quiet(&mut config);
        assert!(PidFile::write(&config, &log).is_none());
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pid");
        config.process.pidfile = Text::from(path.to_str().unwrap());
        let file = PidFile::write(&config, &log).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(text, format!("{}\n", std::process::id()));
        drop(file);
        assert!(!path.exists());
    }

    #[test]
    fn clients_get_the_descriptors_that_are_not_reserved() {
        let config = Config::default();
        assert_eq!(clients_within(500, &config), 468);
        assert_eq!(clients_within(31, &config), 0);
        assert_eq!(clients_within(u64::MAX, &config), u32::MAX);
    }

    #[test]
    fn clients_leave_descriptors_for_the_files_of_cold_values() {
        let mut config = Config::default();
        config.tiered.store = "log".into();
        assert_eq!(clients_within(1024, &config), 1024 - 32 - 256);
        assert_eq!(clients_within(132, &config), 50);
        config.tiered.max_disk = 64 << 30;
        assert_eq!(clients_within(4096, &config), 4096 - 32 - 256 - 1024);
    }
}
