//! Keeps root from leaving files that the node's own account cannot open: `weir serve` continues as that account.

use std::convert::Infallible;
use std::ffi::CString;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};
use nix::unistd::{Gid, Uid, User, initgroups, setgid, setgroups, setuid};
use weir_node::NodeConfig;

use crate::error::ToolError;
use crate::output::shell_word;

/// Runs this command again as the node's owner, if root has started the node of another account. Returns otherwise.
pub(crate) fn become_owner(config: &NodeConfig) -> Result<(), ToolError> {
    let Some(owned) = Uid::effective().is_root().then(|| foreign_dir(config)).flatten() else {
        return Ok(());
    };
    let user = User::from_uid(owned.uid().into()).ok().flatten();
    let name = user.as_ref().map_or_else(|| owned.uid().to_string(), |user| user.name.clone());
    let dir = shell_word(&config.dir.to_string_lossy());
    eprintln!("{dir} belongs to {name}: the node runs as that user");
    let Err(error) = exec_as(&owned, user.as_ref());
    Err(ToolError::Node(format!(
        "cannot run this program as {name} ({error}): start it as that user, who must be able to execute it, or give the \
         node to root with `chown -R root: {dir}`"
    )))
}

/// The node's directory, unless the node is root's. A directory of another account may hold root's node, as a
/// container's volume does. Then root owns the state, or before the first start a disk.
fn foreign_dir(config: &NodeConfig) -> Option<Metadata> {
    let dir = config.dir.metadata().ok().filter(|dir| dir.uid() != 0)?;
    let is_roots = match config.dir.join(weir_node::STATE_DIR).metadata() {
        Ok(state) => state.uid() == 0,
        Err(_) => {
            let mut disks = config
                .mountpaths
                .iter()
                .filter_map(|path| path.ancestors().find_map(|at| at.metadata().ok()));
            disks.any(|disk| disk.uid() == 0)
        }
    };
    (!is_roots).then_some(dir)
}

/// Only a new program can get another `HOME`, where the node looks for the credentials of origins.
fn exec_as(owned: &Metadata, user: Option<&User>) -> io::Result<Infallible> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1)).env_remove("HOME").envs(user.map(|user| ("HOME", &user.dir)));
    // Root is exempt from this limit, and so is the service. The node also works within it.
    let _ = setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY);
    match user {
        Some(user) => initgroups(&CString::new(user.name.as_str())?, user.gid)?,
        None => setgroups(&[])?,
    }
    setgid(user.map_or(Gid::from_raw(owned.gid()), |user| user.gid))?;
    setuid(owned.uid().into())?;
    Err(command.exec())
}
