//! The data that the flags of a run name: a URI, or a path of this host. A directory becomes a bucket of the cache.

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use weir_types::limits::OBJECT_NAME_BYTES_MAX;
use weir_types::{Bucket, Provider, directory_name, hub};

use crate::uri::{Uri, expect_no_pattern};

const FORM: &str = "expected a bucket, directory or object at S3 or the Hugging Face Hub, as in s3://data/train/, or an existing path. \
     For a mount, name its source";

#[derive(Clone, Debug)]
pub(crate) enum Source {
    Remote(Uri),
    /// Absolute, and without symbolic links.
    Local(PathBuf),
}

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let path = text.strip_prefix("file://").unwrap_or(text);
        if !path.contains("://") {
            let path = expand_home(path).canonicalize().map_err(|error| format!("{error}; {FORM}"))?;
            return path.to_str().map(|_| Self::Local(path.clone())).ok_or("expected a path in UTF-8".into());
        }
        let uri: Uri =
            text.parse().map_err(|error| if text.starts_with("s3://") { error } else { FORM.into() })?;
        let is_of_hub = hub::KINDS.iter().any(|kind| uri.bucket.is_of_hub(kind));
        if !is_of_hub && uri.bucket != Bucket::global(Provider::Aws, uri.bucket.name.clone()) {
            return Err(FORM.into());
        }
        if uri.name.len() >= OBJECT_NAME_BYTES_MAX {
            return Err(format!(
                "expected a key of less than {OBJECT_NAME_BYTES_MAX} bytes, got {}",
                uri.name.len()
            ));
        }
        expect_no_pattern(&uri.name).map(|()| Self::Remote(uri))
    }
}

/// A shell leaves the tilde as it is after an equals sign.
pub(super) fn expand_home(path: &str) -> PathBuf {
    let in_home = path.strip_prefix("~/").and_then(|rest| Some(std::env::home_dir()?.join(rest)));
    in_home.unwrap_or_else(|| path.into())
}

pub(crate) fn bucket_of(directory: &Path) -> Bucket {
    Bucket::of_directory(directory_name(directory.as_os_str().as_bytes()))
}

/// The directories that a run reads: the mounted ones, and any other path that has none of those above or below it.
pub(super) fn directories<'s>(
    mounted: impl Iterator<Item = &'s Source>,
    others: impl Iterator<Item = &'s Source>,
) -> Vec<PathBuf> {
    let mut all = Vec::from_iter(mounted.filter_map(Source::path).map(Path::to_owned));
    let mut others = Vec::from_iter(others.filter_map(Source::path));
    others.sort();
    for path in others {
        if !all.iter().any(|directory| path.starts_with(directory) || directory.starts_with(path)) {
            all.push(path.parent().filter(|_| !path.is_dir()).unwrap_or(path).to_owned());
        }
    }
    all.sort();
    all.dedup();
    all
}

impl Source {
    pub(super) fn path(&self) -> Option<&Path> {
        if let Self::Local(path) = self { Some(path) } else { None }
    }

    /// Its names in a cache that has these directories.
    pub(super) fn uris(&self, directories: &[PathBuf]) -> Vec<Uri> {
        let path = match self {
            Self::Remote(uri) => return vec![uri.clone()],
            Self::Local(path) => path,
        };
        let within = |directory: &PathBuf| {
            let below =
                path.strip_prefix(directory).ok().or(directory.starts_with(path).then_some(Path::new("")))?;
            let slash = if below.as_os_str().is_empty() || !path.is_dir() { "" } else { "/" };
            Some(Uri { bucket: bucket_of(directory), name: format!("{}{slash}", below.display()) })
        };
        directories.iter().filter_map(within).collect()
    }
}

/// A URI of the cache as the user knows it: with the path of its directory, if it has one.
pub(super) fn shown(uri: &str, directories: &[PathBuf]) -> String {
    let as_path = |directory: &PathBuf| {
        let key = uri.strip_prefix(&format!("{}/", bucket_of(directory)))?;
        Some(format!("{}/{key}", directory.to_str()?.trim_end_matches('/')))
    };
    directories.iter().find_map(as_path).unwrap_or_else(|| uri.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_found_in_the_directories_above_and_below_it() {
        let top = tempfile::tempdir().unwrap();
        let at = |path: &str| top.path().canonicalize().unwrap().join(path);
        ["set/train", "other"].iter().for_each(|path| std::fs::create_dir_all(at(path)).unwrap());
        std::fs::write(at("other/model"), "").unwrap();
        let local = |path| Source::Local(at(path));
        let all = directories([local("set")].iter(), [local("set/train"), local("other/model")].iter());
        assert_eq!(all, [at("other"), at("set")]);
        for (path, expected) in
            [("set/train", &["set/train/"][..]), ("other/model", &["other/model"]), ("", &["other/", "set/"])]
        {
            let found = local(path)
                .uris(&all)
                .into_iter()
                .map(|uri| shown(&format!("{}/{}", uri.bucket, uri.name), &all));
            assert_eq!(
                Vec::from_iter(found),
                Vec::from_iter(expected.iter().map(|path| at(path).display().to_string()))
            );
        }
    }
}
