//! Files that are replaced atomically, such as those in the state directory.
//!
//! Another user may be able to write to the directory. Therefore, no symbolic link at the name of a file is followed.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Permissions of files that only their owner may read.
pub const PRIVATE: u32 = 0o600;

/// New content of a file. Readers see the old content until [`finish`](Self::finish). Dropping it earlier deletes it.
pub struct FileReplacement {
    file: File,
    temporary: PathBuf,
    target: PathBuf,
    is_finished: bool,
}

impl FileReplacement {
    /// Creates a draft beside `target`, with the permissions `mode`. Its name is hidden, so it is not read as a manifest.
    pub fn begin(target: &Path, mode: u32) -> io::Result<FileReplacement> {
        let target = std::path::absolute(target)?;
        let temporary = draft_path(&target);
        let file = match create_new(&temporary, mode) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                // A process that was killed has left the draft. In a container, the next process has the same ID.
                fs::remove_file(&temporary)?;
                create_new(&temporary, mode)?
            }
            created => created?,
        };
        Ok(FileReplacement { file, temporary, target, is_finished: false })
    }

    /// Returns the path of the new content before [`finish`](Self::finish).
    pub fn draft(&self) -> &Path {
        &self.temporary
    }

    /// Replaces the target. The new content survives a power failure from now on.
    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.temporary, &self.target)?;
        self.is_finished = true;
        // The new name is only durable once its directory is written.
        if let Some(directory) = self.target.parent() {
            File::open(directory)?.sync_all()?;
        }
        Ok(())
    }
}

impl Write for FileReplacement {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for FileReplacement {
    fn drop(&mut self) {
        if !self.is_finished {
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Replaces or creates the file `target`, with the permissions `mode`.
pub fn replace(target: &Path, mode: u32, content: &[u8]) -> io::Result<()> {
    let mut file = FileReplacement::begin(target, mode)?;
    file.write_all(content)?;
    file.finish()
}

/// Creates a file with the permissions `mode`. It neither follows a symbolic link nor opens an existing file.
fn create_new(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(mode).open(path)
}

/// Returns a name that no other running process uses.
fn draft_path(target: &Path) -> PathBuf {
    target.with_file_name(format!(".{}.{}.draft", target.file_name().unwrap_or_default().display(), std::process::id()))
}

/// Creates a directory that only its owner may use and that git ignores, and its missing parents. A directory that has
/// files stays as it is, because it can have other purposes.
pub fn create_private_directory(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    match fs::read_dir(directory)?.next() {
        None => ignore_pattern(directory, "*"),
        Some(_) => Ok(()),
    }
}

/// Makes git ignore a file with a secret. Call it before the file is written.
pub fn ignore_in_git(file: &Path) -> io::Result<()> {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    // Characters with a meaning in patterns are replaced by `?`, which matches any character.
    ignore_pattern(&file.with_file_name(""), &format!("/{}", name.replace(['[', '\\', '*', ' '], "?")))
}

/// Appends a line to the `.gitignore` of `directory`, unless that has the line or ignores everything.
fn ignore_pattern(directory: &Path, pattern: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    let mut file = options.open(directory.join(".gitignore"))?;
    let text = io::read_to_string(&file)?;
    if text.lines().any(|line| line == "*" || line == pattern) {
        return Ok(());
    }
    let separator = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    file.write_all(format!("{separator}{pattern}\n").as_bytes())
}

/// Opens a regular file for reading.
pub fn open(path: &Path) -> io::Result<File> {
    // Opening a named pipe would otherwise block until it has a writer.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    match OpenOptions::new().read(true).custom_flags(flags).open(path) {
        Err(error) if error.raw_os_error() == Some(libc::ELOOP) => Err(not_a_file("a symbolic link")),
        Ok(file) if !file.metadata()?.is_file() => Err(not_a_file("a directory or a device")),
        opened => opened,
    }
}

fn not_a_file(found: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("it is {found}, not a regular file"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn replace(directory: &Path, text: &str) -> io::Result<()> {
        super::replace(&directory.join("state"), PRIVATE, text.as_bytes())
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn only_the_owner_may_use_new_directories_and_files() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("parent/state");
        create_private_directory(&state).unwrap();
        create_private_directory(&state).unwrap();
        replace(&state, "new").unwrap();
        assert_eq!([mode(state.parent().unwrap()), mode(&state), mode(&state.join("state"))], [0o700, 0o700, 0o600]);
        assert_eq!(fs::read_dir(&state).unwrap().count(), 2);
        assert_eq!(fs::read_to_string(state.join(".gitignore")).unwrap(), "*\n");
    }

    /// Another user places links at the names of the temporary file and of the target.
    #[test]
    fn symbolic_links_are_replaced_and_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::write(path("victim"), "precious").unwrap();
        for link in [draft_path(&path("state")), path("state")] {
            symlink(path("victim"), link).unwrap();
        }
        let error = open(&path("state")).unwrap_err().to_string();
        assert_eq!(error, "it is a symbolic link, not a regular file");
        replace(directory.path(), "new").unwrap();
        assert_eq!(fs::read_to_string(path("victim")).unwrap(), "precious");
        assert_eq!(io::read_to_string(open(&path("state")).unwrap()).unwrap(), "new");
        assert!(fs::symlink_metadata(path("state")).unwrap().is_file());
    }

    #[test]
    fn an_unfinished_replacement_leaves_the_old_content() {
        let directory = tempfile::tempdir().unwrap();
        replace(directory.path(), "old").unwrap();
        let target = directory.path().join("state");
        let mut file = FileReplacement::begin(&target, PRIVATE).unwrap();
        file.write_all(b"new").unwrap();
        drop(file);
        assert_eq!(
            (fs::read_to_string(target).unwrap().as_str(), fs::read_dir(directory.path()).unwrap().count()),
            ("old", 1)
        );
    }

    #[test]
    fn only_regular_files_are_opened() {
        let directory = tempfile::tempdir().unwrap();
        for path in [directory.path(), Path::new("/dev/null")] {
            assert_eq!(open(path).unwrap_err().to_string(), "it is a directory or a device, not a regular file");
        }
        assert_eq!(open(&directory.path().join("missing")).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
