//! Takes the files and the command of a container image from podman or docker. The program then runs in the same
//! sandbox as all others, so it has no network and ends with the node. A container of the engine would outlive it.

use std::fs::{self, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};

use crate::launch::{Launch, Program, TMP_DIR};

/// Longest answer of the engine, in bytes, other than the image's files.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// An image, and the engine that has it or can pull it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Container {
    pub(crate) engine: PathBuf,
    pub(crate) image: String,
    /// Arguments that replace the image's default arguments. If the list is empty, the defaults apply.
    pub(crate) args: Vec<String>,
    /// Directory of the host for the image's files.
    pub(crate) files: PathBuf,
}

/// Reads the output of a command.
pub(crate) type Reader<'r> = &'r mut dyn FnMut(&mut dyn Read) -> io::Result<()>;

/// How an image wants to be run (OCI image specification, `config`).
#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Defaults {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: String,
}

impl Container {
    /// Unpacks the image, and completes `launch` with its defaults. `run` runs a command of the engine.
    pub(crate) fn unpack(
        &self,
        launch: &mut Launch,
        run: impl Fn(&mut Command, Reader<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let ask = |arguments: &[&str]| {
            let mut answer = String::new();
            run(Command::new(&self.engine).args(arguments), &mut |out| {
                out.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).map(drop)
            })?;
            io::Result::Ok(answer.trim().to_owned())
        };
        // The container never starts, but the engine wants a command for it.
        let id = ask(&["create", "--network=none", "--", &self.image, "none"])?;
        let exported =
            run(Command::new(&self.engine).args(["export", &id]), &mut |tar| extract(tar, &self.files));
        // Remove the container without `run`. If the transformer is being stopped, `run` would kill this cleanup.
        Command::new(&self.engine).args(["rm", "--volumes", &id]).output()?;
        exported?;
        let defaults = ask(&["image", "inspect", "--format={{json .Config}}", "--", &self.image])?;
        let mut defaults: Defaults = serde_json::from_str(&defaults)?;
        if !self.args.is_empty() {
            defaults.cmd = Some(self.args.clone());
        }
        defaults.complete(launch)
    }
}

impl Defaults {
    fn complete(self, launch: &mut Launch) -> io::Result<()> {
        let pair =
            |text: &String| text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        // The image's variables go first, so that variables of the definition override them.
        launch.env.splice(0..0, self.env.iter().flatten().filter_map(pair));
        if launch.dir == Path::new(TMP_DIR) && !self.working_dir.is_empty() {
            launch.dir = self.working_dir.into();
        }
        if let Program::Stdio(command) | Program::Server { command, .. } = &mut launch.program
            && command.is_empty()
        {
            command.extend([self.entrypoint, self.cmd].into_iter().flatten().flatten());
            if command.is_empty() {
                return Err(io::Error::other("neither the image nor the definition has a command"));
            }
        }
        Ok(())
    }
}

/// Unpacks the files without their owners, devices and set-user-ID bits. The transformer's user may read all of them;
/// other users of the host cannot enter `to`.
fn extract(tar: &mut dyn Read, to: &Path) -> io::Result<()> {
    let _ = fs::remove_dir_all(to);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for entry in tar::Archive::new(&mut *tar).entries()? {
        let mut entry = entry?;
        let (kind, path) = (entry.header().entry_type(), entry.path()?.into_owned());
        let is_below = entry.unpack_in(to)? && path.is_relative() && path.file_name().is_some();
        if is_below && !to.join(&path).is_symlink() {
            let runs = kind.is_dir() || entry.header().mode()? & 0o111 != 0;
            fs::set_permissions(to.join(path), Permissions::from_mode(if runs { 0o755 } else { 0o644 }))?;
        }
    }
    io::copy(tar, &mut io::sink()).map(drop)
}
