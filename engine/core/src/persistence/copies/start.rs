//! Looks at both copies before a start loads one, and protects the other one afterwards.

use super::IGNORED;
use super::choice::{Choice, Findings, Stored, choose, preferred_by_default};
use super::compare::{Comparison, Inspector, Origin, OwnWrites, total_len};
use super::mark::Stamp;
use super::record::Record;
use crate::dispatch::update_recording;
use crate::persistence::backend::{self, has_built_in_aof};
use crate::persistence::save::SaveContext;
use crate::persistence::state::{PersistenceState, aof_folder, folder};
use crate::persistence::store::Store;
use crate::server_state::ServerState;
use dovetail_config::Config;
use dovetail_dataset::keyspace::Db;
use dovetail_seam::error::ErrorKind;
use dovetail_seam::log_event;
use dovetail_seam::persistence::{
    AofEnd, AofStart, FileRole, PersistError, PersistResult, StoredFile, StoredFiles,
};
use std::path::PathBuf;

/// Whether the server has a store for cold values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::persistence) enum Tiering {
    On,
    Off,
}

/// The two copies in the directory, of which either may be missing.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) snapshot: Vec<StoredFile>,
    aof: Vec<StoredFile>,
    pub(super) snapshot_stamp: Option<Stamp>,
    aof_stamp: Option<Stamp>,
    pub(super) findings: Findings,
    pub(super) is_snapshot_from_outside: bool,
    /// Whether the AOF begins with a checkpoint.
    pub(super) is_checkpoint: bool,
}

impl Survey {
    /// The end of a second name for `copy`. It depends on the contents, so that repeated starts keep a copy only once.
    pub(super) fn tag_of(&self, copy: Stored) -> String {
        let (stamp, files) = match copy {
            Stored::Snapshot => (self.snapshot_stamp, &self.snapshot),
            Stored::Aof => (self.aof_stamp, &self.aof),
        };
        format!("{}-{}", stamp.unwrap_or_default(), total_len(files))
    }

    fn kept_suffix(&self, copy: Stored) -> String {
        format!("{IGNORED}{}", self.tag_of(copy))
    }

    /// The directory of the AOF, or its only file in the layout of Redis 6.
    pub(super) fn place_of_aof(&self, config: &Config) -> PathBuf {
        let single = folder(config).join(config.persistence.appendfilename.to_text());
        if self.aof.first().is_some_and(|file| file.path == single) {
            single
        } else {
            aof_folder(config)
        }
    }
}

/// What a start has found and chosen, until the dataset is loaded.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) survey: Survey,
    loaded: Stored,
    /// The default AOF begins after the snapshot is loaded, and replaces any older one.
    begins_default_aof: bool,
    /// Why the start stops, unless the ignored snapshot turns out to have just the loaded data.
    objection: Option<String>,
}

impl PersistenceState {
    /// The backend without an AOF, for which the AOF is the ignored copy.
    pub(super) fn snapshot_store(&self, config: &Config) -> Store {
        Store::open(
            backend::without_aof(self.backends),
            &self.disk,
            config,
            self.pid,
        )
    }

    /// The files of a start with the default AOF, if they are not those of the AOF. Changes no file.
    ///
    /// # Errors
    /// When the snapshot cannot be opened.
    pub(in crate::persistence) fn snapshot_before_default_aof(
        &mut self,
        inspector: &Inspector,
        tiering: Tiering,
        config: &Config,
    ) -> Result<Option<StoredFiles>, String> {
        let mut store = self.snapshot_store(config);
        let aof = store.find_ignored();
        let stored = store.find_files();
        // A server that has kept the AOF needs no snapshot, and must report any damage to the AOF.
        let is_recorded = Record::read(&mut *self.disk.borrow_mut(), config).is_some();
        if is_recorded && (aof.is_err() || stored.is_err()) {
            return Ok(None);
        }

        let stored = stored.map_err(|error| error.to_string())?;
        let aof = aof.unwrap_or_default();
        let survey = self.survey(stored.files.clone(), aof, inspector, tiering, config);
        if preferred_by_default(survey.findings) == Stored::Aof {
            return Ok(None);
        }

        self.copies.found = Some(Found {
            survey,
            loaded: Stored::Snapshot,
            begins_default_aof: true,
            objection: None,
        });
        Ok(Some(stored))
    }

    /// Compares the files that are about to be loaded with those that the start ignores. Changes no file.
    ///
    /// # Errors
    /// When the ignored copy has writes that the other one lacks.
    pub(in crate::persistence) fn compare_copies(
        &mut self,
        files: &[StoredFile],
        inspector: &Inspector,
        tiering: Tiering,
        config: &Config,
    ) -> Result<(), String> {
        // A server must start beside files that it neither needs nor could load, and beside the AOF of a running server.
        let mut ignored = self.store.find_ignored().unwrap_or_default();
        if !self.keeps_aof() && !ignored.is_empty() && self.is_aof_in_use(config) {
            ignored.clear();
        }

        let (loaded, snapshot, aof) = match files.first() {
            Some(file) if file.role != FileRole::Snapshot => (Stored::Aof, ignored, files.to_vec()),
            _ => (Stored::Snapshot, files.to_vec(), ignored),
        };
        let survey = self.survey(snapshot, aof, inspector, tiering, config);

        let mut objection = None;
        if let Choice::StopFor(ignored) = choose(loaded, survey.findings) {
            let why = self.explain_choices(ignored, &survey, config);
            // Redis leaves no trace in the AOF if it runs with these files, gets no write, and saves.
            let origin = survey
                .snapshot
                .first()
                .and_then(|file| inspector.origin(file));
            let needs_data = loaded == Stored::Aof && origin == Some(Origin::Other);
            if !needs_data || survey.findings.needs_tiering {
                return Err(why);
            }
            objection = Some(why);
        }

        self.copies.found = Some(Found {
            survey,
            loaded,
            begins_default_aof: false,
            objection,
        });
        Ok(())
    }

    fn survey(
        &self,
        snapshot: Vec<StoredFile>,
        aof: Vec<StoredFile>,
        inspector: &Inspector,
        tiering: Tiering,
        config: &Config,
    ) -> Survey {
        let record = if aof.is_empty() {
            None
        } else {
            Record::read(&mut *self.disk.borrow_mut(), config)
        };
        let is_snapshot_from_outside = (record.as_ref().zip(snapshot.first()))
            .is_some_and(|(record, file)| record.is_from_outside(file, &aof, inspector, config));

        // Only the files of the built-in backends can be moved away as a whole.
        let is_built_in = has_built_in_aof(self.name()) || !self.keeps_aof();
        let is_checkpoint = is_built_in
            && aof
                .first()
                .is_some_and(|base| inspector.is_checkpoint(base));

        let stamp_of = |files: &[StoredFile]| Some(inspector.header(files.first()?)?.stamp());
        let by_marks = inspector.compare(&snapshot, &aof);
        let mut survey = Survey {
            snapshot_stamp: stamp_of(&snapshot),
            aof_stamp: stamp_of(&aof),
            snapshot,
            aof,
            findings: Findings {
                comparison: by_marks.unwrap_or(Comparison::UNKNOWN),
                is_aof_recorded: record.is_some(),
                needs_tiering: is_checkpoint && tiering == Tiering::Off,
            },
            is_snapshot_from_outside,
            is_checkpoint,
        };

        if survey.snapshot.is_empty() && !survey.aof.is_empty() {
            survey.findings.comparison = Comparison {
                snapshot: OwnWrites::No,
                aof: self.writes_of_unrelated_aof(&survey, inspector, config),
            };
        } else if is_snapshot_from_outside && by_marks != Some(Comparison::EQUAL) {
            survey.findings.comparison = Comparison {
                snapshot: OwnWrites::Yes,
                aof: self.writes_of_unrelated_aof(&survey, inspector, config),
            };
        }
        survey
    }

    /// Whether an AOF has writes that may be wanted, if no snapshot has any of them.
    fn writes_of_unrelated_aof(
        &self,
        survey: &Survey,
        inspector: &Inspector,
        config: &Config,
    ) -> OwnWrites {
        let writes = inspector.writes_in(&survey.aof);
        let mut kept = aof_folder(config).into_os_string();
        kept.push(survey.kept_suffix(Stored::Aof));
        let kept_files = self.disk.borrow_mut().file_names(kept.as_ref());

        // A server has run beside this AOF already, and has warned about it.
        let is_kept = !kept_files.unwrap_or_default().is_empty();
        // BGREWRITEAOF with `appendonly no` must not prevent a restart with the same configuration.
        let is_export = !self.keeps_aof()
            && survey.place_of_aof(config) == aof_folder(config)
            && survey.aof.iter().all(|file| file.role == FileRole::Base);

        if writes == OwnWrites::Yes && (is_kept || is_export) {
            OwnWrites::Maybe
        } else {
            writes
        }
    }

    /// After loading at the start, and before any file changes: gives the ignored copy a second name if it is in doubt.
    ///
    /// # Errors
    /// When that fails, so that a later save could replace the only copy of some writes. Also when the ignored snapshot is
    /// wanted.
    pub(in crate::persistence) fn keep_ignored(
        &mut self,
        context: &mut SaveContext<'_>,
    ) -> Result<(), String> {
        let Some(found) = &self.copies.found else {
            return Ok(());
        };
        let (survey, config) = (&found.survey, context.config);
        let inspector = self.inspector(context);
        if let Some((why, snapshot)) = found.objection.as_ref().zip(survey.snapshot.first()) {
            let is_same = inspector.has_same_keys(snapshot, context.keyspace);
            return if is_same { Ok(()) } else { Err(why.clone()) };
        }

        let aof = survey.place_of_aof(config);
        let aof = aof.file_name().unwrap_or_default().display().to_string();
        let (ignored, name, directive, how_to_load) = match found.loaded {
            Stored::Aof if is_snapshot_in_doubt(survey, &inspector, context) => (
                Stored::Snapshot,
                config.persistence.dbfilename.to_text(),
                "dbfilename",
                format!("move {aof} away"),
            ),
            Stored::Snapshot
                if survey.findings.comparison.aof == OwnWrites::Maybe
                    && total_len(&survey.aof) > 0 =>
            {
                let how_to_load = "set appendonly yes".to_owned();
                (Stored::Aof, aof, "appenddirname", how_to_load)
            }
            _ => return Ok(()),
        };

        let suffix = survey.kept_suffix(ignored);
        let (reason, kept) = match ignored {
            Stored::Snapshot => ("appendonly is yes", self.store.keep_ignored(&suffix)),
            Stored::Aof if found.begins_default_aof => (
                "appendonly is not given",
                self.snapshot_store(config).keep_ignored(&suffix),
            ),
            Stored::Aof => ("appendonly is no", self.store.keep_ignored(&suffix)),
        };
        let doubt = format!(
            "{name} is ignored because {reason}, and the server cannot tell whether it has writes that the loaded data lack"
        );
        if let Err(error) = kept {
            return Err(format!(
                "{doubt}. It cannot be kept under another name: {error}. Remove the cause, move {name} away, or set \
                 {directive} to an unused name"
            ));
        }

        let line = format!(
            "{doubt}. It is kept as {name}{suffix}. Remove that if no data are missing. To load it instead, stop the \
             server, put it in the place of {name}, and {how_to_load}"
        );
        context.log(log_event::LOAD_NOTE, &line);
        Ok(())
    }
}

/// Whether the snapshot beside the loaded AOF needs a second name.
fn is_snapshot_in_doubt(survey: &Survey, inspector: &Inspector, context: &SaveContext<'_>) -> bool {
    let Some(snapshot) = survey.snapshot.first().filter(|file| file.len > 0) else {
        return false;
    };
    if survey.findings.comparison.snapshot != OwnWrites::Maybe {
        return false;
    }

    match inspector.origin(snapshot) {
        // Redis ignores its snapshot beside its AOF too. Beside an empty AOF, or one of an earlier Dovetail, it is probably
        // a backup that someone wants to restore.
        Some(Origin::Other) => {
            let is_ours = inspector.ends_with_checksum(&survey.aof) == Some(true);
            context.keyspace.iter().all(Db::is_empty)
                || (is_ours && !survey.findings.is_aof_recorded)
        }
        Some(Origin::OtherWithoutData) => false,
        Some(Origin::Dovetail) | None => true,
    }
}

/// Opens or creates the files for the changes after the loaded dataset. The last loaded file ends at `end`.
///
/// # Errors
/// Those of the backend. A server that cannot have the default AOF goes on with snapshots instead.
pub(in crate::persistence) fn begin_storing(
    server: &mut ServerState,
    end: AofEnd,
) -> PersistResult<()> {
    let begin = |server: &mut ServerState| {
        let (offset, start) = (server.propagation.end_offset(), AofStart::Loaded(end));
        let (keyspace, config) = (&server.keyspace, &server.config);
        (server.persistence).begin(server.now, offset, start, keyspace, config)
    };
    let Err(error) = set_older_aof_aside(server).and_then(|()| begin(server)) else {
        return Ok(());
    };

    let (persistence, config) = (&mut server.persistence, &mut server.config);
    let is_new = (persistence.copies.found.as_ref()).is_some_and(|found| found.begins_default_aof);
    let is_optional =
        is_new || (config.has_default_aof() && !persistence.is_folder_writable(config));
    if !is_optional || error.kind() == ErrorKind::Locked {
        return Err(error);
    }

    let line = format!(
        "WARNING: the server runs without an AOF, so a crash loses the writes since the last snapshot: {error}. Remove the \
         cause, and restart the server"
    );
    server.host.log(log_event::AOF_SWITCH_FAILED, &line);
    config.persistence.appendonly = false;
    persistence.store = persistence.snapshot_store(config);
    persistence.confirm_selection(config);
    persistence.release_aof_lock(config);
    update_recording(&mut server.ctx());
    begin(server)
}

/// If the default AOF begins now, clears its directory. A kill meanwhile leaves the snapshot, and the older AOF under one name or two.
fn set_older_aof_aside(server: &mut ServerState) -> PersistResult<()> {
    let (persistence, config) = (&mut server.persistence, &server.config);
    let found = persistence.copies.found.as_ref();
    let Some(Found { survey, .. }) = found.filter(|found| found.begins_default_aof) else {
        return Ok(());
    };

    if !survey.aof.is_empty() {
        let mut store = persistence.snapshot_store(config);
        // One that is in doubt has its second name already.
        if survey.findings.comparison.aof == OwnWrites::No {
            let suffix = survey.kept_suffix(Stored::Aof);
            store.keep_ignored(&suffix)?;
            let line = format!(
                "An older AOF has no writes that the loaded data lack. It is kept as {}{suffix}, which you can remove",
                survey.place_of_aof(config).display()
            );
            server.host.log(log_event::LOAD_NOTE, &line);
        }
        store.discard_ignored()?;
    }

    let loaded = survey.snapshot.clone();
    persistence.remove_backend_marker(config)?;
    if persistence.stored()?.files != loaded {
        return Err(PersistError::Changed(folder(config)));
    }
    Ok(())
}
