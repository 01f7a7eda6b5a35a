//! Rewriting the log: a new increment starts, a new base is written, and both replace the old files.

use super::folder::{CommitError, PlacedBase};
use super::{AwaitingBase, Increment, Log, OpenLog};
use dovetail_aof::ManifestEntry;
use dovetail_base::Now;
use dovetail_seam::disk::Open;
use dovetail_seam::persistence::{PersistError, PersistResult, Save};

/// A base that is being written, by a child process or in place.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingBase {
    /// The base contains all changes before this offset.
    offset: u64,
    /// Generation and sequence number of the first increment that the base does not replace.
    generation: u64,
    first_kept: u64,
}

/// What the log does next with a base that a child process or the event loop has written. In each step, the log waits for
/// one or two syncs. Between the steps it writes the changes of clients, because their replies wait for that.
#[derive(Debug)]
pub(super) enum BaseStep {
    /// List the base in the manifest. With the number of the base.
    List(PlacedBase, PendingBase, u64),
    /// Remove the files that the base has replaced. With the number of the base.
    RemoveReplaced(u64),
}

impl Log {
    /// Prepares a new base. A failure is left in `begin_error`.
    pub(super) fn begin_base(&mut self, now: Now) {
        self.running_saves += 1;
        self.begin_error = self.prepare_base(now).err();
    }

    fn prepare_base(&mut self, now: Now) -> PersistResult<()> {
        let mut open_log = self.open_log.take().ok_or(PersistError::NoPersistence)?;
        let begun = self.prepare_increment(now, &mut open_log);
        self.open_log = Some(open_log);
        begun
    }

    /// Makes sure that changes from now on go to an increment that can follow the next base.
    fn prepare_increment(&mut self, now: Now, open_log: &mut OpenLog) -> PersistResult<()> {
        open_log.writer.process_finished_syncs(now);
        open_log.writer.write_now(now)?;
        if !open_log
            .awaiting_base
            .is_some_and(|awaiting_base| awaiting_base.is_unused)
        {
            // Sync first: only the last file of a log may have a torn end, and this one stops being
            // the last.
            open_log.writer.sync_now();
            match open_log.awaiting_base {
                Some(_) => self.renew_temporary_increment(open_log)?,
                None if open_log.writer.has_failed() => self.continue_apart(open_log)?,
                None => self.rotate(open_log)?,
            }
        }
        if let Some(awaiting_base) = &mut open_log.awaiting_base {
            awaiting_base.is_unused = false;
        }
        open_log.pending = Some(PendingBase {
            offset: open_log.writer.end(),
            generation: open_log.writer.target.generation,
            first_kept: open_log.seq,
        });
        Ok(())
    }

    /// Starts a new increment and lists it in the manifest. The old one is synced already.
    fn rotate(&mut self, open_log: &mut OpenLog) -> PersistResult<()> {
        let listed = self.folder.next_incr()?;
        let (seq, path) = (listed.seq, self.folder.at(&listed.name));
        let file = self.files.open(&path, Open::CreateNew)?;
        let mut manifest = self.folder.manifest.clone();
        if let Some(last) = manifest.incrs.last_mut() {
            // With the length in the manifest, a start notices if a power loss cut this file short.
            last.bytes = Some(open_log.writer.len());
        }
        manifest.incrs.push(listed);
        let synced = self.folder.sync_names().map_err(CommitError::NotReplaced);
        let not_durable = match synced.and_then(|()| self.folder.commit(manifest)) {
            Ok(()) => None,
            Err(CommitError::NotReplaced(error)) => {
                self.files.close(file);
                self.files.discard(&path);
                return Err(error.into());
            }
            Err(CommitError::NotDurable(error)) => Some(error),
        };
        let generation = open_log.writer.target.generation;
        open_log.older.push(Increment {
            seq: open_log.seq,
            len: open_log.writer.len(),
        });
        open_log.seq = seq;
        open_log.writer.switch_file(file, path);
        if let Some(error) = not_durable {
            // A power loss may bring back the old manifest, which does not list the new increment.
            open_log.writer.syncs.mark_not_durable(generation, error);
        }
        Ok(())
    }

    /// After a failed sync: continues in a temporary increment that no manifest lists. The synced log may
    /// have a gap at its end, and changes from after a gap must never be loaded. The stored log stays as
    /// it is. Replies to new changes wait for the next base, because a restart would not find them.
    fn continue_apart(&self, open_log: &mut OpenLog) -> PersistResult<()> {
        let (end, len) = (open_log.writer.end(), open_log.writer.len());
        self.renew_temporary_increment(open_log)?;
        open_log.older.push(Increment {
            seq: open_log.seq,
            len,
        });
        let synced = open_log.writer.syncs.synced();
        // An earlier value is lower and stays: it stands for a manifest that is not durable yet.
        open_log.durable_until.get_or_insert(synced);
        open_log.awaiting_base = Some(AwaitingBase {
            is_unused: false,
            release_limit: Some(end),
        });
        Ok(())
    }

    /// Replaces the temporary increment by an empty one. The next base contains the old one's changes.
    fn renew_temporary_increment(&self, open_log: &mut OpenLog) -> PersistResult<()> {
        let path = self.folder.temporary_increment();
        self.files.discard(&path);
        let file = self.files.open(&path, Open::CreateNew)?;
        open_log.writer.switch_file(file, path);
        Ok(())
    }

    /// Begins to take over a finished base. The result will be in `finished_base`, after the steps that follow.
    pub(super) fn finish_base(&mut self, now: Now, save: &Save, number: u64) {
        match self.place_base(save) {
            Ok((base, pending)) => self.next_step = Some(BaseStep::List(base, pending, number)),
            Err(error) => self.end_base(now, number, Err(error)),
        }
    }

    /// Does the next step of taking over a base.
    pub(super) fn continue_base(&mut self, now: Now) {
        match self.next_step.take() {
            Some(BaseStep::List(base, pending, number)) => match self.replace_base(pending, base) {
                Ok(()) => self.next_step = Some(BaseStep::RemoveReplaced(number)),
                Err(error) => self.end_base(now, number, Err(error)),
            },
            Some(BaseStep::RemoveReplaced(number)) => {
                self.folder
                    .remove_replaced_files(self.settings.keeps_history);
                self.end_base(now, number, Ok(()));
            }
            None => {}
        }
    }

    fn end_base(&mut self, now: Now, number: u64, result: PersistResult<()>) {
        self.finished_base = Some((number, result));
        self.end_save(now);
    }

    /// Gives the base its final name.
    fn place_base(&mut self, save: &Save) -> PersistResult<(PlacedBase, PendingBase)> {
        let pending = self.open_log.as_mut().and_then(|log| log.pending.take());
        let Some(pending) = pending else {
            self.files.discard(&save.target);
            // If the base could not be prepared, that is the reason.
            return Err(self
                .begin_error
                .take()
                .unwrap_or(PersistError::NoPersistence));
        };
        Ok((self.folder.place_base(save)?, pending))
    }

    /// Skips the remaining steps. Removes a base that has its final name but is not listed yet. Files that a listed one has
    /// replaced are removed after the next base, or at the next start.
    pub(super) fn skip_steps(&mut self) {
        if let Some(BaseStep::List(base, ..)) = self.next_step.take() {
            self.files.start_removal(&self.folder.at(&base.listed.name));
        }
    }

    fn replace_base(&mut self, pending: PendingBase, base: PlacedBase) -> PersistResult<()> {
        let mut open_log = self.open_log.take().ok_or(PersistError::NoPersistence)?;
        let replaced = self.replace_base_of(&mut open_log, pending, base);
        self.open_log = Some(open_log);
        replaced
    }

    fn replace_base_of(
        &mut self,
        open_log: &mut OpenLog,
        pending: PendingBase,
        base: PlacedBase,
    ) -> PersistResult<()> {
        let base_path = self.folder.at(&base.listed.name);
        let (len, first_kept) = (base.len, pending.first_kept);
        let listed = match open_log.awaiting_base {
            None => self.list_base(base.listed, first_kept),
            Some(_) => self.list_first_base(open_log, base.listed),
        };
        if let Err(CommitError::NotReplaced(error)) = listed {
            self.files.discard(&base_path);
            return Err(error.into());
        }
        open_log
            .older
            .retain(|increment| increment.seq >= first_kept);
        open_log.base_len = len;
        open_log.size_after_rewrite = open_log.size();
        let syncs = &mut open_log.writer.syncs;
        match listed {
            Ok(()) => {
                syncs.on_new_base(pending.offset, pending.generation);
                open_log.durable_until = None;
                Ok(())
            }
            Err(error) => {
                // After a power loss either manifest may be there. The files of both still exist.
                let error = error.error();
                let generation = open_log.writer.target.generation;
                open_log
                    .writer
                    .syncs
                    .mark_not_durable(generation, error.clone());
                Err(error.into())
            }
        }
    }

    /// Lists a base instead of the old one and the increments before `first_kept`.
    fn list_base(&mut self, base: ManifestEntry, first_kept: u64) -> Result<(), CommitError> {
        let mut manifest = self.folder.manifest.clone();
        manifest.replace_base(base, first_kept);
        self.folder.commit(manifest)
    }

    /// Lists a base and the temporary increment after it, which gets its final name.
    fn list_first_base(
        &mut self,
        open_log: &mut OpenLog,
        base: ManifestEntry,
    ) -> Result<(), CommitError> {
        let incr = self.folder.next_incr().map_err(CommitError::NotReplaced)?;
        let (from, to) = (
            self.folder.temporary_increment(),
            self.folder.at(&incr.name),
        );
        let seq = incr.seq;
        self.files
            .rename(&from, &to)
            .map_err(CommitError::NotReplaced)?;
        let mut manifest = self.folder.manifest.clone();
        manifest.replace_base(base, u64::MAX);
        manifest.incrs.push(incr);
        let synced = self.folder.sync_names().map_err(CommitError::NotReplaced);
        let listed = synced.and_then(|()| self.folder.commit(manifest));
        if let Err(CommitError::NotReplaced(_)) = &listed {
            // Undo the rename. If that fails too, no harm: the next attempt starts a new increment.
            drop(self.files.rename(&to, &from));
            return listed;
        }
        open_log.awaiting_base = None;
        open_log.older.clear();
        open_log.seq = seq;
        open_log.writer.target.path = to;
        listed
    }
}
