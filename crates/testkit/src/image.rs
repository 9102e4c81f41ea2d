//! Container images, built with buildah. No registry is contacted.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::process::run_to_end;
use crate::repository;

/// Image in a storage of its own.
pub struct Image {
    /// Repository and tag.
    pub name: String,
    directory: TempDir,
}

impl Image {
    /// Builds the project's Dockerfile as `make image` does, with the program under test. That program must be static.
    pub fn signpost(name: &str) -> Image {
        let image = Image::empty(name);
        for file in ["Dockerfile", ".dockerignore"] {
            image.add_to_context(&repository().join(file), file);
        }
        image.add_to_context(Path::new(crate::signpost::program()), "target/image/signpost");
        image.buildah(&["build", "--target", "ready", "--tag", name, "context"]);
        image
    }

    /// Builds an image with one static program. The first word of `entrypoint` is its path in the image.
    pub fn with_program(name: &str, program: &Path, entrypoint: &[&str]) -> Image {
        let image = Image::empty(name);
        image.add_to_context(program, "program");
        let dockerfile = format!("FROM scratch\nCOPY program {}\nENTRYPOINT {entrypoint:?}\n", entrypoint[0]);
        fs::write(image.directory.path().join("context/Dockerfile"), dockerfile).expect("the directory is writable");
        image.buildah(&["build", "--tag", name, "context"]);
        image
    }

    /// Runs buildah with the storage of this image, and returns its output. Panics if it fails.
    pub fn buildah(&self, arguments: &[&str]) -> String {
        let directory = self.directory.path();
        let mut command = Command::new("buildah");
        command.current_dir(directory);
        command.arg("--root").arg(directory.join("images"));
        command.arg("--runroot").arg(directory.join("run"));
        // Unlike overlay, this driver leaves no mount behind.
        command.args(["--storage-driver", "vfs"]).args(arguments);
        run_to_end(&mut command, "").unwrap_or_else(|error| panic!("buildah {}: {error}", arguments.join(" ")))
    }

    /// Writes the image to a file in the format of `docker save`, unless that file exists. Returns its path.
    pub fn save(&self) -> PathBuf {
        let archive = self.directory.path().join("image.tar");
        if !archive.exists() {
            self.buildah(&["push", &self.name, &format!("docker-archive:image.tar:{}", self.name)]);
        }
        archive
    }

    fn empty(name: &str) -> Image {
        Image { name: name.to_owned(), directory: tempfile::tempdir().expect("the temporary directory is writable") }
    }

    fn add_to_context(&self, file: &Path, path: &str) {
        let copy = self.directory.path().join("context").join(path);
        fs::create_dir_all(copy.parent().expect("the context is a directory")).expect("the directory is writable");
        fs::copy(file, copy).unwrap_or_else(|error| panic!("cannot copy {}: {error}", file.display()));
    }
}
