//! Lets mount(8) start a mount. For the type `fuse.weir` it calls `mount.fuse.weir SOURCE DIR [-sfnv] -o OPTIONS`.

use std::ffi::OsString;
use std::path::Path;

/// Options that are meant for mount(8) or systemd, or that every mount of Weir has.
const IGNORED: [&str; 16] = [
    "defaults", "rw", "ro", "auto", "noauto", "nofail", "_netdev", "user", "users", "nouser", "nosuid",
    "nodev", "noatime", "relatime", "noexec", "exec",
];

/// The arguments of `weir`, if this program was called under the name of that helper. Otherwise they stay as they are.
pub(crate) fn arguments(given: Vec<OsString>) -> Vec<OsString> {
    let name = given.first().and_then(|program| Path::new(program).file_name()?.to_str());
    if !matches!(name, Some("mount.fuse.weir" | "mount.weir")) {
        return given;
    }
    let (mut rest, mut arguments) =
        (given.into_iter().skip(1), Vec::from(["weir", "mount"].map(OsString::from)));
    let mut is_read_only = false;
    while let Some(word) = rest.next() {
        match word.to_str() {
            Some("-o") => {
                let options = rest.next().unwrap_or_default().to_string_lossy().into_owned();
                is_read_only |= options.split(',').any(|option| option == "ro");
                arguments.extend(options.split(',').filter_map(flag).map(OsString::from));
            }
            Some("-t") => drop(rest.next()),
            Some("-s" | "-n" | "-v") => {}
            _ => arguments.push(word),
        }
    }
    arguments.retain(|word| !(is_read_only && word == "--write"));
    arguments
}

/// mount(8) adds `rw` by itself, so only the option `write` makes a mount writable.
fn flag(option: &str) -> Option<String> {
    let (name, value) = option.split_at(option.find('=').unwrap_or(option.len()));
    let is_ignored = IGNORED.contains(&name) || name.starts_with("x-") || matches!(name, "" | "comment");
    (!is_ignored).then(|| format!("--{}{value}", name.replace('_', "-")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_become_flags() {
        let check = |line: &str, expected: &str| {
            let got = arguments(line.split(' ').map(OsString::from).collect());
            assert_eq!(got.join(" ".as_ref()), expected);
        };
        check("weir ls -o x", "weir ls -o x");
        check(
            "/sbin/mount.fuse.weir s3://b /m -n -o rw,_netdev,allow_other,credentials=/a_b,x-systemd.automount -t fuse.weir",
            "weir mount s3://b /m --allow-other --credentials=/a_b",
        );
        check("mount.weir s3://b /m -o rw,write", "weir mount s3://b /m --write");
        check("mount.weir s3://b /m -o ro,write", "weir mount s3://b /m");
    }
}
