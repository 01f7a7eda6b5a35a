//! SENTINEL subcommands that change something.

use super::{Call, error, named};
use crate::address::{Address, BAD_HOST};
use crate::config::{
    OPTIONS, PrimaryConfig, Settings, names_script, number, read_name, span, text, value_args,
};
use crate::failover::Cause;
use crate::group::{Occasion, UNSUPPORTED_MODE};
use crate::monitor::Monitor;
use dovetail_base::glob::{self, CaseFold};
use dovetail_command::{CmdError, Outcome};
use dovetail_config::Choice;
use dovetail_seam::log_event::{self, LogLevel};

const CONFIG_USAGE: &str =
    "Only SENTINEL CONFIG GET <option> / SET <option> <value> are supported.";
const SCRIPTS_DENIED: &str = "Reconfiguration of scripts path is denied for security reasons. Check \
                              the deny-scripts-reconfig configuration directive in your Sentinel \
                              configuration";

/// The name of the log level in SENTINEL CONFIG GET and SET. Unlike the other options, it is stored by
/// `SentinelHost`.
const LOGLEVEL: &str = "loglevel";

/// Writes the configuration file, then replies OK: a confirmed change survives a crash.
pub(super) fn confirm_saved(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    if !monitor.save_state() {
        return Err(error("Failed to save config file"));
    }
    call.reply.ok();
    Ok(())
}

/// `SENTINEL MONITOR name host port quorum`.
pub(super) fn monitor(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let arg = |index| call.args.get(index);
    number::<i64>(arg(5)).ok_or_else(|| error("Invalid quorum"))?;
    let settings = Settings::with_quorum(arg(5), &monitor.state.timers).map_err(error)?;
    let address = Address::read(arg(3), arg(4)).map_err(error)?;
    if !monitor.state.may_watch(&address) {
        return Err(error(BAD_HOST));
    }
    let name = read_name(arg(2)).map_err(error)?;
    if monitor.by_name(name.as_bytes()).is_some() {
        return Err(error("Duplicate master name."));
    }

    let primary = PrimaryConfig {
        // Assume a vote in the current epoch: SENTINEL REMOVE may have erased one for this primary, and a sentinel
        // must not vote twice in one epoch.
        leader_epoch: monitor.state.epoch(),
        ..PrimaryConfig::new(name, address, settings)
    };
    monitor.add_primary(&primary);
    confirm_saved(monitor, call)
}

pub(super) fn remove_primary(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    monitor.remove_primary(named(monitor, call)?.group.id);
    confirm_saved(monitor, call)
}

pub(super) fn reset_matching(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let pattern = call.args.get(2);
    let matches = |name: &str| glob::matches(pattern, name.as_bytes(), CaseFold::Insensitive);
    let matching = monitor
        .primaries()
        .filter(|watched| matches(&watched.group.name));
    let ids: Vec<_> = matching.map(|watched| watched.group.id).collect();
    for id in &ids {
        monitor.reset_primary(*id);
    }
    call.reply.count(ids.len());
    Ok(())
}

/// `SENTINEL FAILOVER name [COORDINATED]`.
pub(super) fn failover(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let cause = match (call.args.try_get(3), call.args.len()) {
        (None, _) => Cause::Request,
        (Some(arg), 4) if arg.eq_ignore_ascii_case(b"coordinated") => Cause::CoordinatedRequest,
        _ => return Err(error("Unknown failover option specified")),
    };

    let watched = named(monitor, call)?;
    let group = &watched.group;
    let id = watched.group.id;
    if group.has_unsupported_mode() {
        return Err(error(UNSUPPORTED_MODE));
    }
    if watched.attempt.is_some() {
        return Err(CmdError::fixed("INPROG Failover already in progress"));
    }
    if cause == Cause::CoordinatedRequest && !group.can_coordinate(&monitor.state) {
        return Err(error(
            "The master does not answer, so it cannot hand over. Without COORDINATED, a replica is promoted \
             anyway.",
        ));
    }
    let selection = group.select(Occasion::Request, &monitor.state);
    if selection.best.is_none() {
        monitor.log_passed_over(id, &selection);
        return Err(CmdError::fixed(
            "NOGOODSLAVE No suitable replica to promote",
        ));
    }

    let line = format!("Executing user requested FAILOVER of '{}'", group.name);
    let event = log_event::FAILOVER_REQUESTED.at(LogLevel::Warning);
    monitor.state.host.log(event, &line);
    if !monitor.request_failover(id, cause) {
        return Err(error(
            "the new epoch cannot be written to the configuration file",
        ));
    }
    call.reply.ok();
    Ok(())
}

/// SENTINEL SET: changes all given options, or none if one is refused.
pub(super) fn set(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let group = &named(monitor, call)?.group;
    let id = group.id;
    let mut settings = group.settings().clone();

    let all: Vec<&[u8]> = call.args.iter_from(3).collect();
    let mut rest = all.as_slice();
    let mut changes = Vec::new();
    let mut has_credentials = false;
    while let Some((option, after)) = rest.split_first() {
        let option = text(option);
        let name = option.to_ascii_lowercase();
        let split = value_args(&name).and_then(|count| after.split_at_checked(count));
        let Some((argv, after)) = split else {
            return Err(error(format!(
                "Unknown option or number of arguments for SENTINEL SET '{option}'"
            )));
        };
        if names_script(&name) && !monitor.state.options.allow_scripts_reconfig {
            return Err(error(SCRIPTS_DENIED));
        }
        let arg = text(argv[0]);
        let is_bad = names_script(&name) && !arg.is_empty() && !monitor.state.host.is_script(&arg);
        if is_bad || settings.set(&name, argv).is_err() {
            let line = format!("Invalid argument '{arg}' for SENTINEL SET '{option}'");
            return Err(error(line));
        }
        has_credentials |= matches!(name.as_str(), "auth-user" | "auth-pass");
        changes.push(match name.as_str() {
            "auth-pass" => format!(" {option} ******"),
            _ => format!(" {option} {}", text(&argv.join(&b' '))),
        });
        rest = after;
    }

    monitor.change_settings(id, settings, &changes);
    // Also for the same values, as in Redis: the servers may have refused them before, and accept them now.
    if has_credentials {
        monitor.log_in_to_servers(id);
    }
    confirm_saved(monitor, call)
}

pub(super) fn config(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let what = call.args.get(2).to_ascii_lowercase();
    match (&what[..], call.args.len()) {
        (b"get", 4..) => get_options(monitor, call),
        (b"set", len) if len >= 5 && len % 2 == 1 => set_options(monitor, call),
        _ => Err(error(CONFIG_USAGE)),
    }
}

fn get_options(monitor: &Monitor, call: &mut Call<'_>) -> Outcome {
    let is_wanted = |name: &&str| {
        let mut patterns = call.args.iter_from(3);
        patterns.any(|pattern| glob::matches(pattern, name.as_bytes(), CaseFold::Insensitive))
    };
    let names = OPTIONS.into_iter().chain([LOGLEVEL]);
    let names: Vec<&str> = names.filter(is_wanted).collect();

    call.reply.map(names.len());
    for name in names {
        let value = match name {
            LOGLEVEL => monitor.state.host.log_level().keyword().into(),
            _ => monitor.state.options.value_of(name),
        };
        call.reply.field(name).bulk(&value);
    }
    Ok(())
}

/// `SENTINEL CONFIG SET name value [name value ...]`: changes all options, or none.
fn set_options(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let mut options = monitor.state.options.clone();
    let mut log_level = monitor.state.host.log_level();
    let argv: Vec<&[u8]> = call.args.iter_from(3).collect();
    let refuse = |what: &str, arg: &[u8]| {
        let line = format!("{what} argument '{}' to SENTINEL CONFIG SET", text(arg));
        Err(error(line))
    };

    for (index, pair) in argv.chunks(2).enumerate() {
        let mut earlier = argv.chunks(2).take(index);
        if earlier.any(|other| other[0].eq_ignore_ascii_case(pair[0])) {
            return refuse("Duplicate", pair[0]);
        }
    }

    let mut has_credentials = false;
    for pair in argv.chunks(2) {
        let name = text(pair[0]).to_ascii_lowercase();
        has_credentials |= matches!(name.as_str(), "sentinel-user" | "sentinel-pass");
        let is_valid = match name.as_str() {
            LOGLEVEL => match Choice::from_keyword(pair[1]) {
                Some(level) => {
                    log_level = level;
                    true
                }
                None => false,
            },
            option if OPTIONS.contains(&option) => options.set(option, pair[1]).is_ok(),
            _ => return refuse("Invalid", pair[0]),
        };
        if !is_valid {
            let value = text(pair[1]);
            let name = text(pair[0]);
            return Err(error(format!(
                "Invalid value '{value}' to SENTINEL CONFIG SET '{name}'"
            )));
        }
    }

    monitor.state.host.set_log_level(log_level);
    monitor.state.options = options;
    if has_credentials {
        monitor.log_in_to_peers();
    }
    confirm_saved(monitor, call)
}

/// `SENTINEL DEBUG [timer milliseconds ...]`: shows the timers, or changes them.
pub(super) fn debug(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let argv: Vec<&[u8]> = call.args.iter_from(2).collect();
    if argv.is_empty() {
        let rows = monitor.state.timers.rows();
        call.reply.map(rows.len());
        for (name, span) in rows {
            call.reply
                .field(name)
                .bulk(span.as_millis().to_string().as_bytes());
        }
        return Ok(());
    }

    let mut timers = monitor.state.timers;
    for pair in argv.chunks(2) {
        let name = text(pair[0]);
        let mut rows = timers.rows().into_iter();
        let row = rows.find(|(timer_name, _)| timer_name.eq_ignore_ascii_case(&name));
        let (Some((_, timer)), Some(value)) = (row, pair.get(1)) else {
            return Err(error(format!(
                "Unknown option or number of arguments for SENTINEL DEBUG '{name}'"
            )));
        };
        let Some(span) = span(value).filter(|span| span.0 > 0) else {
            let value = text(value);
            let line = format!("Invalid argument '{value}' for SENTINEL DEBUG '{name}'");
            return Err(error(line));
        };
        *timer = span;
    }

    monitor.state.timers = timers;
    call.reply.ok();
    Ok(())
}

pub(super) fn simulate_failure(monitor: &mut Monitor, call: &mut Call<'_>) -> Outcome {
    let mut simulated = monitor.state.simulated;
    for arg in call.args.iter_from(2) {
        match arg.to_ascii_lowercase().as_slice() {
            b"crash-after-election" => simulated.crash_after_election = true,
            b"crash-after-promotion" => simulated.crash_after_promotion = true,
            b"help" => {
                call.reply
                    .bulks(["crash-after-election", "crash-after-promotion"]);
                return Ok(());
            }
            _ => return Err(error("Unknown failure simulation specified")),
        }
    }
    monitor.state.simulated = simulated;
    call.reply.ok();
    Ok(())
}
