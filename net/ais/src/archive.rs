//! The parameters that choose members of an archive, and those that add one.

use weir_types::ObjectName;

use crate::{AisError, Query};

/// The members of an archive that a request is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Pick {
    /// One member: `archpath`.
    One(String),
    /// All members that match: `archregx` and `archmode`, as the client sent them.
    Fitting {
        /// How to compare.
        mode: String,
        /// The text to compare with.
        text: String,
    },
}

/// A read of members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    /// The chosen members.
    pub pick: Pick,
    /// The archive's MIME type, if the client states one (`archmime`); otherwise empty.
    pub mime: String,
    /// Compare the archive with its origin first.
    pub latest: bool,
}

impl Members {
    /// The members of the archive `object` that a query selects; `None` if it selects none. Clients also send empty
    /// parameters, and `archregx` without `archmode`, which AIS ignores.
    pub(crate) fn read(query: &Query<'_>, object: &ObjectName) -> Result<Option<Self>, AisError> {
        let (path, mode) = (query.text("archpath"), query.get("archmode"));
        let pick = match (path, mode) {
            (Some(path), Some(_)) => {
                return Err(AisError::Bad(format!(
                    "archpath={path:?} (one member) and archmode (all that fit) exclude each other"
                )));
            }
            (Some(path), None) => Pick::One(member_path(&path, object)?.to_owned()),
            (None, Some(mode)) => {
                let text = query.get("archregx").unwrap_or_default().into_owned();
                Pick::Fitting { mode: mode.into_owned(), text }
            }
            (None, None) => return Ok(None),
        };
        let mime = query.get("archmime").unwrap_or_default().into_owned();
        Ok(Some(Self { pick, mime, latest: query.flag("latest-ver") }))
    }
}

/// The path of a member within the archive `object`. Clients also send it as listings show it, with the
/// archive's name in front.
pub(crate) fn member_path<'p>(path: &'p str, object: &ObjectName) -> Result<&'p str, AisError> {
    let plain = path.strip_prefix('/').unwrap_or(path);
    let is_directory = matches!(plain.rsplit('/').next(), Some("" | "."));
    if is_directory || plain.starts_with("~/") || plain.split('/').any(|part| part == "..") {
        return Err(AisError::Bad(format!("invalid archpath {path:?}: expected the path of a file")));
    }
    let within = plain.strip_prefix(object.as_str()).and_then(|rest| rest.strip_prefix('/'));
    Ok(within.filter(|rest| !rest.is_empty()).unwrap_or(plain))
}

/// How adding a member treats the existing archive (AIS: `Ais-Pine`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Append {
    /// Replace the archive with one that has only this member.
    Replace,
    /// Add the member. The archive must exist.
    Existing,
    /// Add the member, or create the archive.
    OrCreate,
}

impl Append {
    /// Reads the value of the header.
    pub fn read(header: Option<&str>, name: &str) -> Result<Self, AisError> {
        match header.unwrap_or_default().trim() {
            "" | "0" => Ok(Self::Replace),
            "1" => Ok(Self::Existing),
            "2" => Ok(Self::OrCreate),
            other => Err(AisError::Bad(format!(
                "failed to archive {name}: invalid flags {other:?}: expected 0, 1 or 2"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_members() {
        let check = |path: &str, expected: Option<&str>| {
            let object = ObjectName::new("d/a.tar").unwrap();
            assert_eq!(member_path(path, &object).ok(), expected, "{path}");
        };
        check("x/y", Some("x/y"));
        check("/x", Some("x"));
        check("d/a.tar/./x", Some("./x"));
        check("d/a.tar/x/y", Some("x/y"));
        check("d/a.tar", Some("d/a.tar"));
        check("d/a.tarx", Some("d/a.tarx"));
        for bad in ["x/", "../x", "x/.", "./", "~/x", "/", ".."] {
            check(bad, None);
        }
    }

    #[test]
    fn appends() {
        for (value, expected) in [
            (None, Some(Append::Replace)),
            (Some("0"), Some(Append::Replace)),
            (Some("1"), Some(Append::Existing)),
            (Some("2"), Some(Append::OrCreate)),
            (Some("9"), None),
        ] {
            assert_eq!(Append::read(value, "a.tar").ok(), expected, "{value:?}");
        }
        let error = Append::read(Some("9"), "a.tar").unwrap_err().to_string();
        assert!(error.starts_with("failed to archive a.tar: invalid flags \"9\""), "{error}");
    }
}
