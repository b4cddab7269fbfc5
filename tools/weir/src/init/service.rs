//! The service as which the node will run: its account, its environment, and its disks.

use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use nix::unistd::{User, geteuid};

use crate::error::ToolError;
use crate::output::Output;

/// The directory of the configuration that the unit names.
pub(super) const CONFIG_DIR: &str = "/etc/weir";
/// The drop-in with the disks. systemd reads those of `systemctl edit` after it.
const DROP_IN: &str = "/etc/systemd/system/weir.service.d/disks.conf";
/// The unit hides these directories from the node.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];
/// Variables that name credentials which the service will not have, and which do not go into the configuration.
const NOT_INHERITED: [&str; 3] = ["AWS_SESSION_TOKEN", "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"];

/// The account of the node. `None` if it is that of this process.
pub(super) fn account(owner: Option<&str>) -> Result<Option<User>, ToolError> {
    let user = User::from_name(owner.unwrap_or("weir")).ok().flatten();
    if let Some(name) = owner.filter(|_| user.is_none()) {
        return Err(ToolError::Usage(format!(
            "--owner {name}: this host has no such account in /etc/passwd"
        )));
    }
    Ok(user.filter(|user| user.uid != geteuid() && (owner.is_some() || geteuid().is_root())))
}

/// Begins this command again with the environment of the service, so that the check of the origin finds the same
/// credentials as the node will. Returns if the environment is that already.
pub(super) fn take_environment(account: &User) -> Result<(), ToolError> {
    let is_set = |name: &&str| env::var_os(name).is_some();
    if env::var_os("HOME").is_some_and(|home| home == account.dir.as_os_str())
        && !NOT_INHERITED.iter().any(is_set)
    {
        return Ok(());
    }
    let program = env::current_exe().map_err(ToolError::file("this program"))?;
    let mut again = Command::new(&program);
    again.args(env::args_os().skip(1)).env("HOME", &account.dir);
    let of_session =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].into_iter().filter(|_| is_set(&"AWS_SESSION_TOKEN"));
    for name in NOT_INHERITED.into_iter().chain(of_session) {
        again.env_remove(name);
    }
    Err(ToolError::file(program)(again.exec()))
}

/// Lets the service write to these directories, and wait for their mounts. Does nothing on a host without systemd.
pub(super) fn allow(account: &User, directories: &[PathBuf], output: Output) -> Result<(), ToolError> {
    if !Path::new("/etc/systemd/system").is_dir() {
        return Ok(());
    }
    if let Some(hidden) = directories.iter().find(|path| HIDDEN.iter().any(|top| path.starts_with(top))) {
        output
            .note(&format!("warning: the service cannot see {}: mount the disk elsewhere", hidden.display()));
    }
    let with_mounts =
        Vec::from_iter(directories.iter().map(|path| (path.as_path(), weir_node::point_of(path))));
    let (file, text) = (Path::new(DROP_IN), drop_in(&account.name, &with_mounts));
    let written = fs::create_dir_all(file.parent().unwrap_or(file)).and_then(|()| fs::write(file, text));
    written.map_err(ToolError::file(file))?;
    let runs = Path::new("/run/systemd/system").is_dir();
    if runs && !Command::new("systemctl").arg("daemon-reload").status().is_ok_and(|status| status.success()) {
        output.note("warning: run `systemctl daemon-reload` before you start the service");
    }
    Ok(())
}

/// The text for these directories and their mount points.
fn drop_in(owner: &str, directories: &[(&Path, Option<PathBuf>)]) -> String {
    let mut unit = String::from("# The disks of this node, as `weir init` has found them.\n[Unit]\n");
    let mut service = String::from(
        "\n[Service]\n# A cloud may give the host new, empty file systems, which belong to root.\n",
    );
    for (path, point) in directories {
        // Not RequiresMountsFor: one dead disk would keep the node from serving the others.
        if let Some(name) = point.as_deref().and_then(mount_unit) {
            unit += &format!("Wants={name}\nAfter={name}\n");
        }
        // The node could put a link in the place of any other directory.
        let is_mount = point.as_deref() == Some(path);
        let path = path.to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%");
        service += &format!("ReadWritePaths=\"-{path}\"\n");
        if is_mount {
            service += &format!("ExecStartPre=-+:chown --no-dereference {owner}: \"{path}\"\n");
        }
    }
    unit + &service
}

/// The name of the unit of a mount point (systemd.unit(5)). `None` for the root directory, which is always there.
fn mount_unit(point: &Path) -> Option<String> {
    let bytes =
        Some(point.strip_prefix("/").ok()?.as_os_str().as_bytes()).filter(|bytes| !bytes.is_empty())?;
    let escaped = bytes.iter().enumerate().map(|(at, byte)| match byte {
        b'/' => "-".to_owned(),
        b'.' if at > 0 => ".".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b":_".contains(byte) => char::from(*byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    Some(escaped.collect::<String>() + ".mount")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_paths_in_the_drop_in() {
        let path = Path::new("/mnt/nvme-0 \"a\"/100%");
        let text = drop_in(
            "weir",
            &[(path, path.parent().map(Path::to_owned)), (Path::new("/srv"), Some("/".into()))],
        );
        let lines = Vec::from_iter(text.lines().filter(|line| line.starts_with(['W', 'R'])));
        let expected = [
            r"Wants=mnt-nvme\x2d0\x20\x22a\x22.mount",
            r#"ReadWritePaths="-/mnt/nvme-0 \"a\"/100%%""#,
            r#"ReadWritePaths="-/srv""#,
        ];
        assert_eq!(lines, expected);
    }
}
