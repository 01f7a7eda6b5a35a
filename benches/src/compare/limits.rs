//! What a measurement leaves out although its command does not say so. Reports and exports state it.

use dovetail_backends::poller::{AUTO, PollerEntry, choose};

use super::Job;

use crate::parameters::values_of;
use crate::plugins;

const PARTIAL_CYCLES: &str = "persistence=rdb starts a snapshot one second after the last. The AOF is never rewritten \
    by itself unless the settings say so, and until then hybrid does the same work as aof-everysec. To compare them \
    over the same period, run `dovetail-bench persistence`.";

impl Job {
    pub(super) fn limits(&self) -> Vec<String> {
        let benchmark = self.invocation.benchmark;
        let of_servers = self.invocation.server_parameters();

        let mut limits = Vec::new();
        if self.has_dovetail() {
            let asked = values_of(&of_servers, "poller");
            limits.extend(skipped_pollers(plugins::backends().pollers(), asked));
        }
        if !values_of(&of_servers, "persistence").is_empty() && !benchmark.completes_saves {
            limits.push(PARTIAL_CYCLES.to_owned());
        }
        limits.extend((benchmark.limit)(&self.invocation.params).map(str::to_owned));
        limits
    }
}

/// A sentence for each poller that would have been measured if this machine allowed it. `asked` has the values of the
/// parameter `poller`.
fn skipped_pollers(pollers: &'static [PollerEntry], asked: &[String]) -> Vec<String> {
    let mut wanted = Vec::new();
    if asked.iter().any(|value| value == "all") {
        wanted.extend(pollers.iter().map(|entry| entry.name));
    } else if asked.is_empty()
        && let Ok(chosen) = choose(pollers, AUTO)
    {
        wanted.extend(
            chosen
                .unavailable
                .iter()
                .flatten()
                .map(|poller| poller.name),
        );
    }

    let errors = wanted.iter().filter_map(|name| choose(pollers, name).err());
    errors
        .map(|error| format!("A poller was skipped on this machine ({error})."))
        .collect()
}

#[cfg(test)]
mod tests {
    use dovetail_backends::poller::POLLERS;
    use dovetail_seam::poller::SystemError;

    use super::*;
    use crate::parameters::owned;

    #[test]
    fn denied_io_uring_is_named_unless_only_other_pollers_were_asked_for() {
        let pollers = POLLERS.to_vec().leak();
        pollers[0].probe = || {
            Err(SystemError {
                op: "io_uring_setup",
                errno: libc::EPERM,
            })
        };
        let pollers = &*pollers;

        for asked in [&[][..], &["all"]] {
            let skipped = skipped_pollers(pollers, &owned(asked)).concat();
            assert!(skipped.contains("io_uring unavailable"), "{skipped}");
        }
        assert!(skipped_pollers(pollers, &owned(&["poll"])).is_empty());
    }
}
