//! The names that objects get as members of a new archive.

use std::borrow::Cow;

/// Escapes the parts of a name that would lead out of the directory of an extraction: a leading slash, and `..`.
/// Backslashes count as separators, as they do on Windows.
pub fn contained(name: &str) -> Cow<'_, str> {
    const SEPARATORS: [char; 2] = ['/', '\\'];
    if !name.starts_with(SEPARATORS) && !name.split(SEPARATORS).any(|part| part == "..") {
        return name.into();
    }
    let escaped = name.split_inclusive(SEPARATORS).enumerate().map(|(number, part)| match part {
        "/" if number == 0 => "%2F",
        "\\" if number == 0 => "%5C",
        ".." => "%2E%2E",
        "../" => "%2E%2E/",
        "..\\" => "%2E%2E\\",
        part => part,
    });
    escaped.collect::<String>().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_leads_upward() {
        for (name, expected) in [
            ("d/a..b/...", "d/a..b/..."),
            ("./a//b", "./a//b"),
            ("/abs", "%2Fabs"),
            ("//abs", "%2F/abs"),
            ("../up", "%2E%2E/up"),
            ("b/../../up/..", "b/%2E%2E/%2E%2E/up/%2E%2E"),
            ("\\d\\..\\up", "%5Cd\\%2E%2E\\up"),
        ] {
            assert_eq!(contained(name), expected);
        }
    }
}
