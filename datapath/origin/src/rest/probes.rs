//! The requests that show whether a bucket exists, for credentials that may use only some of its keys.

use crate::OriginError;

/// Directories above a key whose listings are tried. Policies name prefixes near the top of a bucket.
const LEVELS_MAX: usize = 4;

/// The prefixes that a policy may allow to list, if it allows the use of this key or prefix. The likeliest comes first.
pub(crate) fn prefixes_around(name: &str) -> Vec<String> {
    let mut prefixes = vec![name.to_owned()];
    prefixes.extend((!name.ends_with('/')).then(|| format!("{name}/")));
    let above = name.match_indices('/').map(|(at, _)| &name[..=at]).filter(|above| *above != name);
    prefixes.extend(above.take(LEVELS_MAX).map(str::to_owned));
    prefixes
}

/// Whether the origin has allowed a probe. It reports a missing key only to callers who may use that key.
pub(crate) fn is_allowed<T>(answer: Result<T, OriginError>) -> Result<bool, OriginError> {
    match answer {
        Ok(_) | Err(OriginError::NotFound { .. }) => Ok(true),
        Err(OriginError::Denied { .. } | OriginError::BucketNotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_listed_as_itself_as_a_directory_and_from_above() {
        assert_eq!(prefixes_around("team"), ["team", "team/"]);
        assert_eq!(prefixes_around("team/a/"), ["team/a/", "team/"]);
        assert_eq!(prefixes_around("team/a/1"), ["team/a/1", "team/a/1/", "team/", "team/a/"]);
        assert_eq!(prefixes_around(&"a/".repeat(100)).len(), 1 + LEVELS_MAX);
    }
}
