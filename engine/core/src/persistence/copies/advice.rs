//! Tells the operator why a start stops, with the command for each choice. No such command deletes a file.

use super::choice::{Findings, Stored};
use super::compare::OwnWrites;
use super::start::Survey;
use crate::persistence::state::{PersistenceState, folder};
use dovetail_config::{BackendName, Config};
use dovetail_seam::persistence::shell_word;
use std::path::Path;

impl PersistenceState {
    /// Why the server does not start without the writes of the `ignored` copy.
    pub(super) fn explain_choices(
        &self,
        ignored: Stored,
        survey: &Survey,
        config: &Config,
    ) -> String {
        let name = config.persistence.dbfilename.to_text();
        let move_snapshot = move_aside(
            &folder(config).join(&name),
            &survey.tag_of(Stored::Snapshot),
        );
        let move_aof = self.move_aof_aside(survey, config);

        let options = options_for_aof(survey, config);
        let load_aof = match (survey.findings.comparison.snapshot, options.as_str()) {
            (OwnWrites::Yes, "") => format!("run `{move_snapshot}`"),
            (OwnWrites::Yes, _) => format!("run `{move_snapshot}` and add `{options}`"),
            _ => format!("add `{options}`"),
        };

        if ignored == Stored::Snapshot {
            let problem = if survey.is_snapshot_from_outside {
                "was put here from outside, for example to restore it"
            } else {
                "has writes that the AOF lacks"
            };
            return format!(
                "{name} {problem}, but the server would ignore it and load the AOF, and the next save would replace it. To \
                 load it and set the AOF aside, run `{move_aof}`. To give up its data and load the AOF, {load_aof}"
            );
        }

        let problem = if survey.findings.needs_tiering {
            "the base file of the AOF is a checkpoint, which the server cannot load without tiering"
                .to_owned()
        } else if survey.snapshot.is_empty() {
            "the AOF has the only copy of the data, but appendonly no would ignore it".to_owned()
        } else {
            format!("the AOF has writes that {name} lacks, but appendonly no would ignore it")
        };
        format!(
            "{problem}. To start with the data of the AOF, {load_aof}. To give up its writes, run `{move_aof}`. If it belongs \
             to another server, start that first, or give this one its own directory with --dir"
        )
    }

    /// The command that moves the AOF away, with the cold values of its checkpoint.
    fn move_aof_aside(&self, survey: &Survey, config: &Config) -> String {
        let tag = survey.tag_of(Stored::Aof);
        let place = survey.place_of_aof(config);
        let files_in = |path: &Path| self.disk.borrow_mut().file_names(path).unwrap_or_default();

        let names = files_in(&place);
        let manifests = names
            .iter()
            .filter_map(|name| name.strip_suffix(".manifest"));
        let command = if manifests.count() > 1 {
            // The other AOFs in the directory must stay.
            let own = shell_word(&place.join(config.persistence.appendfilename.to_text()));
            let target = format!("{}.old-{tag}", shell_word(&place));
            format!("mkdir -p {target} && mv {own}.* {target}")
        } else {
            move_aside(&place, &tag)
        };

        let cold = folder(config).join(config.tiered.dir.to_text());
        if survey.is_checkpoint && !files_in(&cold).is_empty() {
            return format!("{command} && {}", move_aside(&cold, &tag));
        }
        command
    }
}

/// `tag` makes the new name unique.
fn move_aside(path: &Path, tag: &str) -> String {
    // A slash at the end would put the new name into the directory itself.
    let path = shell_word(path.components().as_path());
    format!("mv {path} {path}.old-{tag}")
}

/// The options that the server needs in addition, to load the AOF.
fn options_for_aof(survey: &Survey, config: &Config) -> String {
    let Findings { needs_tiering, .. } = survey.findings;
    let mut options = Vec::new();
    if needs_tiering {
        options.push("--tiering yes");
    }

    if !config.persistence.appendonly {
        options.push("--appendonly yes");
        if config.persistence.backend != BackendName::AUTO {
            options.push(if survey.is_checkpoint {
                "--persistence-backend checkpoint"
            } else {
                "--persistence-backend hybrid"
            });
        }
    }
    options.join(" ")
}
