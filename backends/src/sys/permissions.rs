//! Chooses the permissions of new files, so that they are closed to other users, a replaced file keeps its mode, and a copy
//! lets nobody read what its original does not.
//!
//! A file is protected by its own mode and by the directories above it. Those that are above its copy too protect both alike.
//! ACLs are not considered.

use dovetail_seam::disk::Access;
use rustix::fs::Mode;
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::Path;

/// The permission bits of one class of users.
const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;
/// The bits of a mode that are the permissions of all users, of the group, and of other users.
const ALL_USERS: u32 = 0o777;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
/// New files in a directory with this bit get its group.
const SET_GROUP_ID: u32 = 0o2000;

/// Who may read a file, or use a directory. Each includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Readers {
    Owner,
    Group,
    Everyone,
}

impl Readers {
    /// The readers of a new file or directory at `path`. If those of its original are unknown, it is private.
    pub(super) fn of_new(path: &Path, access: Access<'_>) -> Self {
        match access {
            Access::Umask => Self::Group,
            Access::Private => Self::Owner,
            Access::Like(original) if is_missing(original) => Self::Group,
            Access::Like(original) => of_copy(original, folder_of(path)).unwrap_or(Self::Owner),
        }
    }

    /// The mode of a new file, before the umask. Other users get no rights, even if they can read the original.
    pub(super) const fn file_mode(self) -> Mode {
        Mode::from_raw_mode(match self {
            Self::Owner => 0o600,
            Self::Group | Self::Everyone => 0o640,
        })
    }

    /// The mode of a new directory, before the umask.
    pub(super) const fn folder_mode(self) -> u32 {
        match self {
            Self::Owner => 0o700,
            Self::Group | Self::Everyone => 0o750,
        }
    }

    /// Who is sure to have the permissions `needed` for `file`. [`Self::Group`] means `group`, which may not be that of the file.
    fn at_least(file: &Metadata, needed: u32, group: u32) -> Self {
        match group_and_others(file, needed) {
            (true, true) => Self::Everyone,
            (true, false) if file.gid() == group => Self::Group,
            _ => Self::Owner,
        }
    }

    /// Like [`Self::at_least`], for all who may have them.
    fn at_most(file: &Metadata, needed: u32, group: u32) -> Self {
        match group_and_others(file, needed) {
            (false, false) => Self::Owner,
            (true, false) if file.gid() == group => Self::Group,
            _ => Self::Everyone,
        }
    }
}

/// Creates or empties the file at `path` for writing. It is going to take the place of the file `replaced`, so it gets the mode
/// and the group of that file, and is at no moment more open.
///
/// # Errors
/// Those of the system.
pub fn create_replacement(path: &Path, replaced: &Path) -> io::Result<File> {
    create_with_rights(path, replaced, ALL_USERS)
}

/// Like [`create_replacement`], for a text with passwords: other users lose their rights.
///
/// # Errors
/// Those of the system.
pub fn create_secret_replacement(path: &Path, replaced: &Path) -> io::Result<File> {
    create_with_rights(path, replaced, ALL_USERS & !OTHERS)
}

/// Takes all rights to `file` away from other users, as far as the system allows that.
pub fn close_to_others(file: &File) {
    if let Ok(about) = file.metadata() {
        let mode = about.mode() & ALL_USERS & !OTHERS;
        // Only the owner may do this, and some file systems have no modes.
        let _ignored = file.set_permissions(Permissions::from_mode(mode));
    }
}

/// Of the mode of `replaced`, the new file gets only the bits that are in `rights`.
fn create_with_rights(path: &Path, replaced: &Path, rights: u32) -> io::Result<File> {
    let first_mode = if is_missing(replaced) { 0o640 } else { 0o600 };
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(first_mode)
        .open(path)?;
    copy_rights(replaced, path, rights);
    Ok(file)
}

/// Gives the file `to` the mode and the group of the regular file `from`, if there is one.
pub(crate) fn copy_mode(from: &Path, to: &Path) {
    copy_rights(from, to, ALL_USERS);
}

fn copy_rights(from: &Path, to: &Path, rights: u32) {
    let (Ok(old), Ok(new)) = (fs::metadata(from), fs::metadata(to)) else {
        return;
    };
    if !old.is_file() || !new.is_file() {
        return;
    }

    let has_group = old.gid() == new.gid() || chown(to, None, Some(old.gid())).is_ok();
    let mode = if has_group {
        old.mode() & ALL_USERS
    } else {
        mode_for_another_group(old.mode())
    };
    // Some file systems have no modes, which is no reason to fail a save.
    let _ignored = fs::set_permissions(to, Permissions::from_mode(mode & rights));
}

/// The members of another group get only the permissions that they had under `mode`, as other users.
const fn mode_for_another_group(mode: u32) -> u32 {
    let of_group = mode & ((mode & OTHERS) << 3);
    (mode & ALL_USERS & !GROUP) | of_group
}

fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// Whether the group of `file` has the permissions `needed`, and whether other users have them.
fn group_and_others(file: &Metadata, needed: u32) -> (bool, bool) {
    let allows = |bits: u32| bits & needed == needed;
    (allows(file.mode() >> 3), allows(file.mode()))
}

/// Whether a hard link at `to` could let somebody read the file `from` whom its directories keep out.
pub(super) fn would_link_expose(from: &Path, to: &Path) -> bool {
    let destination = folder_of(to);
    let (Ok(file), Ok(folder)) = (fs::metadata(from), fs::metadata(destination)) else {
        // The attempt to link reports the error.
        return false;
    };

    let group = folder.gid();
    let through_link =
        Readers::at_most(&file, READ, group).min(Readers::at_most(&folder, SEARCH, group));
    through_link > who_reaches(from, destination, group).unwrap_or(Readers::Owner)
}

/// Who may read a copy of `original` in the directory `destination`.
fn of_copy(original: &Path, destination: &Path) -> io::Result<Readers> {
    let group = group_of_new_files(&fs::metadata(destination)?);
    let file = fs::metadata(original)?;
    let needed = if file.is_dir() { READ | SEARCH } else { READ };
    Ok(Readers::at_least(&file, needed, group).min(who_reaches(original, destination, group)?))
}

/// Who can pass the directories that lead to `original`, apart from those that also lead to `destination`.
fn who_reaches(original: &Path, destination: &Path, group: u32) -> io::Result<Readers> {
    let (original, destination) = (original.canonicalize()?, destination.canonicalize()?);
    let folders = original.ancestors().skip(1);
    let mut readers = Readers::Everyone;
    for folder in folders.take_while(|folder| !destination.starts_with(folder)) {
        readers = readers.min(Readers::at_least(&fs::metadata(folder)?, SEARCH, group));
    }
    Ok(readers)
}

fn group_of_new_files(folder: &Metadata) -> u32 {
    if folder.mode() & SET_GROUP_ID != 0 || cfg!(target_os = "macos") {
        folder.gid()
    } else {
        rustix::process::getegid().as_raw()
    }
}

fn folder_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;
    use tempfile::TempDir;

    /// A private directory with the file `from/file` and the directory `to`, which have these modes. Also returns the
    /// paths of that file and of its copy.
    fn tree(from: u32, file: u32, to: u32) -> (TempDir, PathBuf, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let at = |name| root.path().join(name);
        fs::create_dir(at("from")).unwrap();
        fs::create_dir(at("to")).unwrap();
        fs::write(at("from/file"), "data").unwrap();
        for (name, mode) in [("", 0o700), ("from", from), ("from/file", file), ("to", to)] {
            fs::set_permissions(at(name), Permissions::from_mode(mode)).unwrap();
        }
        let (original, copy) = (at("from/file"), at("to/file"));
        (root, original, copy)
    }

    #[test]
    fn a_copy_has_the_readers_of_its_original_but_for_other_users() {
        for (folder, file, expected) in [
            (0o755, 0o644, 0o640),
            (0o711, 0o666, 0o640),
            (0o755, 0o640, 0o640),
            (0o750, 0o644, 0o640),
            (0o755, 0o600, 0o600),
            (0o700, 0o644, 0o600),
            (0o755, 0o604, 0o600),
        ] {
            let (_root, original, copy) = tree(folder, file, 0o755);
            let mode = Readers::of_new(&copy, Access::Like(&original)).file_mode();
            assert_eq!(mode.as_raw_mode(), expected, "{file:o} in {folder:o}");
        }
    }

    #[test]
    fn a_replacement_has_the_mode_of_the_old_file_whatever_the_umask() {
        for mode in [0o400, 0o600, 0o640, 0o660, 0o666] {
            let (_root, old, new) = tree(0o700, mode, 0o755);
            let file = create_replacement(&new, &old).unwrap();
            assert_eq!(file.metadata().unwrap().mode() & ALL_USERS, mode);
        }
    }

    #[test]
    fn a_replacement_with_another_group_admits_nobody_new() {
        let modes = [0o640, 0o664, 0o666, 0o604].map(mode_for_another_group);
        assert_eq!(modes, [0o600, 0o644, 0o666, 0o604]);
    }

    #[test]
    fn the_rights_of_a_group_do_not_pass_to_another() {
        let (_root, original, _) = tree(0o755, 0o640, 0o755);
        let file = fs::metadata(original).unwrap();
        let other = file.gid() ^ 1;
        assert_eq!(Readers::at_least(&file, READ, other), Readers::Owner);
        assert_eq!(Readers::at_most(&file, READ, other), Readers::Everyone);
    }

    #[test]
    fn a_link_exposes_a_file_that_only_its_directory_protects() {
        for (from, file, to, expected) in [
            (0o755, 0o644, 0o755, false),
            (0o700, 0o644, 0o700, false),
            (0o750, 0o644, 0o750, false),
            (0o700, 0o600, 0o755, false),
            (0o700, 0o644, 0o755, true),
            (0o700, 0o644, 0o710, true),
            (0o750, 0o644, 0o755, true),
        ] {
            let (_root, original, link) = tree(from, file, to);
            let exposes = would_link_expose(&original, &link);
            assert_eq!(exposes, expected, "{file:o} from {from:o} to {to:o}");
        }
    }
}
