//! Paths within a mount. They have no slash at either end, and the root is the empty path.

/// The longest name of a file that Linux allows, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// Begins the path of an open file that a rename has moved out of the prefix. Its whole key follows.
pub const OUTSIDE: &str = "../";

/// Whether a file can have this name.
pub fn is_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.len() <= NAME_BYTES_MAX && !name.contains(['\0', '/'])
}

/// The path of a name in a directory.
pub fn join(dir: &str, name: &str) -> String {
    if dir.is_empty() { name.to_owned() } else { [dir, name].join("/") }
}

/// The directory and the name of a path.
pub fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// The directories above a path, without the root.
pub fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..at])
}

/// Whether a path is `dir`, or below it. `dir` is not the root.
pub(crate) fn is_within(path: &str, dir: &str) -> bool {
    path.strip_prefix(dir).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether the name is a usual one for a log: of Python's `logging`, Slurm, `nohup` or TensorBoard.
pub(crate) fn is_log_name(path: &str) -> bool {
    [".log", ".out", ".err"].iter().any(|suffix| path.ends_with(suffix))
        || split(path).1.starts_with("events.out.tfevents.")
}

/// Whether the name is that of a text file with one record on each line.
pub(crate) fn is_table_name(path: &str) -> bool {
    [".csv", ".tsv", ".jsonl", ".ndjson"].iter().any(|suffix| path.ends_with(suffix))
}

/// Whether the file `old` may belong to the checkpoint that the file `new` is to succeed. It does if both are in one directory,
/// or if their paths branch into two directories that differ only in digits or have a file at the same place.
pub(crate) fn may_precede(old: &str, new: &str, exists: impl FnOnce(&str) -> bool) -> bool {
    let common = ancestors(old)
        .zip(ancestors(new))
        .take_while(|(a, b)| a == b)
        .last()
        .map_or(0, |(dir, _)| dir.len() + 1);
    let letters = |name: &str| name.replace(|c: char| c.is_ascii_digit(), "");
    match (old[common..].split_once('/'), new[common..].split_once('/')) {
        (None, None) => true,
        (Some((dir, _)), Some((other, rest))) => {
            letters(dir) == letters(other) || exists(&format!("{}{dir}/{rest}", &old[..common]))
        }
        _ => false,
    }
}

/// The key of a directory's marker, with which all its keys begin.
pub fn marker(dir: &str) -> String {
    format!("{dir}/")
}

/// A text just before `key` in byte order. A listing that starts after it begins at `key`, or very close to it.
pub(crate) fn before(key: &str) -> String {
    let mut chars = key.chars();
    let last = chars.next_back();
    // An origin's XML cannot carry control characters.
    let earlier =
        last.and_then(|last| char::from_u32(u32::from(last).checked_sub(1)?)).filter(|c| !c.is_control());
    let tail = earlier.map(|earlier| [earlier, '\u{FFFD}']);
    chars.chain(tail.into_iter().flatten()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_succeeds_its_neighbours_and_not_the_files_of_other_jobs() {
        for (old, new, expected) in [
            ("run/old.pt", "run/new.pt", true),
            ("run/step-9/config", "run/step-10/global_step10/weights", true),
            ("run/final/config", "run/tmp/weights", true),
            ("run/logs/events", "run/tmp/weights", false),
            ("other/step-1/weights", "run/step-2/weights", false),
            ("other/step-1", "features.bin", false),
            ("notes.txt", "run/weights", false),
        ] {
            assert_eq!(may_precede(old, new, |path| path == "run/final/weights"), expected, "{old} {new}");
        }
    }

    #[test]
    fn a_listing_can_start_just_before_any_name() {
        for (earlier, key) in
            [("", "a"), ("a1z", "a2"), ("a.b", "a/"), ("a", "a "), ("ä", "å"), ("a", "a\u{E000}")]
        {
            assert!(earlier <= before(key).as_str() && before(key).as_str() < key, "{key:?}");
        }
    }
}
