//! Finds a poller by name, and says why others are unavailable.

use super::PollerEntry;
use dovetail_seam::poller::SystemError;
use std::fmt;

/// The name that selects the first available poller.
pub const AUTO: &str = dovetail_config::BackendName::AUTO;

/// A poller that this kernel does not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unavailable {
    /// The name of the poller.
    pub name: &'static str,
    /// The error with which it has failed to open.
    pub cause: SystemError,
}

fn describe(pollers: &[Unavailable]) -> String {
    let text = |poller: &Unavailable| format!("{} unavailable: {}", poller.name, poller.cause);
    pollers.iter().map(text).collect::<Vec<_>>().join("; ")
}

/// A selected poller.
#[derive(Clone, Debug)]
pub struct Chosen {
    /// The poller's row.
    pub entry: &'static PollerEntry,
    /// With [`AUTO`]: the pollers to try if this one cannot be opened after all, for lack of locked memory for example.
    pub fallbacks: &'static [PollerEntry],
    /// With [`AUTO`]: the preferred pollers that were skipped. `None` if the poller was
    /// chosen by its name.
    pub unavailable: Option<Vec<Unavailable>>,
}

impl fmt::Display for Chosen {
    /// Prints, for example, `epoll`, `io_uring (auto)`, or `epoll (auto: io_uring unavailable: ...)`.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.entry.name)?;
        match self.unavailable.as_deref() {
            None => Ok(()),
            Some([]) => out.write_str(" (auto)"),
            Some(skipped) => write!(out, " (auto: {})", describe(skipped)),
        }
    }
}

/// Why no poller was selected.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PollerError {
    /// No poller has this name.
    Unknown {
        /// The name that was asked for.
        name: String,
        /// The names of all pollers.
        known: Vec<&'static str>,
    },
    /// The kernel does not support the poller, or for [`AUTO`] any poller.
    Unavailable(Vec<Unavailable>),
}

impl fmt::Display for PollerError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { name, known } => {
                let known = known.join(", ");
                write!(
                    out,
                    "There is no poller '{name}'; choose one of {AUTO}, {known}"
                )
            }
            Self::Unavailable(tried) => out.write_str(&describe(tried)),
        }
    }
}

impl std::error::Error for PollerError {}

/// Returns the poller called `name` among `rows`, or for [`AUTO`] the first available one. An explicit name has no fallback.
///
/// # Errors
/// When the name is unknown or the kernel does not support the poller.
pub fn choose(rows: &'static [PollerEntry], name: &str) -> Result<Chosen, PollerError> {
    let is_auto = name == AUTO;
    let mut skipped = Vec::new();
    for (at, entry) in rows.iter().enumerate() {
        if !is_auto && entry.name != name {
            continue;
        }
        let Err(cause) = (entry.probe)() else {
            let unavailable = is_auto.then_some(skipped);
            let fallbacks = if is_auto { &rows[at + 1..] } else { &[] };
            return Ok(Chosen {
                entry,
                fallbacks,
                unavailable,
            });
        };
        skipped.push(Unavailable {
            name: entry.name,
            cause,
        });
    }

    if !skipped.is_empty() {
        return Err(PollerError::Unavailable(skipped));
    }
    Err(PollerError::Unknown {
        name: name.to_owned(),
        known: rows.iter().map(|entry| entry.name).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::poller::POLLERS;
    use dovetail_seam::event_loop::LoopEnd;

    const fn row(name: &'static str, probe: fn() -> Result<(), SystemError>) -> PollerEntry {
        PollerEntry {
            name,
            probe,
            parameters: &[],
            runs: [[|_, _, _, _, _| Ok(LoopEnd::Finished); 2]; 2],
        }
    }

    static ROWS: &[PollerEntry] = &[
        row("new", || Err(SystemError::new("new_setup", libc::ENOSYS))),
        row("old", || Ok(())),
    ];

    fn text(rows: &'static [PollerEntry], name: &str) -> String {
        match choose(rows, name) {
            Ok(chosen) => chosen.to_string(),
            Err(error) => format!("no: {error}"),
        }
    }

    #[test]
    fn auto_selects_the_first_available_poller_and_says_why_others_are_not() {
        let why = "new unavailable: new_setup: Function not implemented";
        assert_eq!(text(ROWS, AUTO), format!("old (auto: {why})"));
        assert_eq!(text(&ROWS[1..], AUTO), "old (auto)");
        assert_eq!(text(&ROWS[..1], AUTO), format!("no: {why}"));
    }

    #[test]
    fn given_name_is_accepted_or_refused_but_never_replaced() {
        assert_eq!(text(ROWS, "old"), "old");
        assert_eq!(
            text(ROWS, "new"),
            "no: new unavailable: new_setup: Function not implemented"
        );
        assert_eq!(
            text(ROWS, "odd"),
            "no: There is no poller 'odd'; choose one of auto, new, old"
        );
    }

    #[test]
    #[cfg(portable)]
    fn portable_build_chooses_poll_and_says_why() {
        let why = "io_uring unavailable: only Linux supports it";
        assert_eq!(text(POLLERS, "io_uring"), format!("no: {why}"));
        assert_eq!(
            text(POLLERS, AUTO),
            format!("poll (auto: {why}; epoll unavailable: only Linux supports it)")
        );
    }

    #[test]
    fn poller_names_are_unique_and_none_is_auto() {
        for (at, entry) in POLLERS.iter().enumerate() {
            assert_ne!(entry.name, AUTO);
            assert!(POLLERS[..at].iter().all(|other| other.name != entry.name));
        }
        assert_eq!(choose(POLLERS, "poll").unwrap().entry.name, "poll");
    }
}
