//! Finds a poller by name, and says why others are unavailable.

use super::{POLLERS, PollerEntry};
use dovetail_seam::poller::SystemError;
use std::fmt;

/// The name that selects the first available poller.
pub const AUTO: &str = "auto";

/// A selected poller.
#[derive(Clone, Debug)]
pub struct Chosen {
    /// The poller's row in [`POLLERS`].
    pub entry: &'static PollerEntry,
    /// With [`AUTO`]: the preferred pollers that were skipped as unavailable. `None` if a poller was named
    /// explicitly.
    pub unavailable: Option<Vec<Unavailable>>,
}

impl fmt::Display for Chosen {
    /// Prints, for example, `epoll`, `io_uring (auto)`, or `epoll (auto: io_uring unavailable: ...)`.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.entry.name)?;
        match self.unavailable.as_deref() {
            None => Ok(()),
            Some([]) => out.write_str(" (auto)"),
            Some(others) => write!(out, " (auto: {})", join(others)),
        }
    }
}

/// A poller that this kernel does not support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unavailable {
    /// The name of the poller.
    pub name: &'static str,
    /// The failed system call.
    pub fault: SystemError,
}

impl fmt::Display for Unavailable {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} unavailable: {}", self.name, self.fault)
    }
}

/// Why no poller was selected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PollerError {
    /// There is no poller with this name.
    Unknown {
        /// The requested name.
        name: String,
        /// All valid names but `auto`.
        known: Vec<&'static str>,
    },
    /// The kernel does not support this poller; with [`AUTO`], it supports none.
    Refused(Vec<Unavailable>),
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
            Self::Refused(tried) => out.write_str(&join(tried)),
        }
    }
}

impl std::error::Error for PollerError {}

fn join(members: &[Unavailable]) -> String {
    let texts: Vec<_> = members.iter().map(Unavailable::to_string).collect();
    texts.join("; ")
}

/// Returns the poller called `name`, or for [`AUTO`] the first available one. An explicit name has no fallback.
///
/// # Errors
/// When the name is unknown or the kernel does not support the poller.
pub fn choose(name: &str) -> Result<Chosen, PollerError> {
    choose_from(POLLERS, name)
}

fn choose_from(rows: &'static [PollerEntry], name: &str) -> Result<Chosen, PollerError> {
    if name == AUTO {
        return first_that_works(rows);
    }
    let Some(entry) = rows.iter().find(|entry| entry.name == name) else {
        return Err(PollerError::Unknown {
            name: name.to_owned(),
            known: rows.iter().map(|entry| entry.name).collect(),
        });
    };
    match (entry.probe)() {
        Ok(()) => Ok(Chosen {
            entry,
            unavailable: None,
        }),
        Err(fault) => Err(PollerError::Refused(vec![Unavailable {
            name: entry.name,
            fault,
        }])),
    }
}

fn first_that_works(rows: &'static [PollerEntry]) -> Result<Chosen, PollerError> {
    let mut tried = Vec::new();
    for entry in rows {
        match (entry.probe)() {
            Ok(()) => {
                return Ok(Chosen {
                    entry,
                    unavailable: Some(tried),
                });
            }
            Err(fault) => tried.push(Unavailable {
                name: entry.name,
                fault,
            }),
        }
    }
    Err(PollerError::Refused(tried))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_seam::event_loop::LoopEnd;

    const fn row(name: &'static str, probe: fn() -> Result<(), SystemError>) -> PollerEntry {
        PollerEntry {
            name,
            probe,
            run: |_, _, _, _| Ok(LoopEnd::Finished),
            run_with_tls: |_, _, _, _| Ok(LoopEnd::Finished),
            run_with_threads: |_, _, _, _| Ok(LoopEnd::Finished),
            run_with_threads_and_tls: |_, _, _, _| Ok(LoopEnd::Finished),
        }
    }

    static ROWS: &[PollerEntry] = &[
        row("new", || {
            Err(SystemError {
                op: "new_setup",
                errno: 38,
            })
        }),
        row("old", || Ok(())),
    ];

    fn text(rows: &'static [PollerEntry], name: &str) -> String {
        match choose_from(rows, name) {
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
    fn poller_names_are_unique_and_none_is_auto() {
        for (at, entry) in POLLERS.iter().enumerate() {
            assert_ne!(entry.name, AUTO);
            assert!(POLLERS[..at].iter().all(|other| other.name != entry.name));
        }
        assert_eq!(choose("poll").unwrap().entry.name, "poll");
    }
}
