//! The operator's settings: which transformers a node runs, and with which limits.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_types::limits::{ETL_RESULT_BYTES_MAX, ETL_WORKERS_MAX};

use crate::egress::{self, Destination};

/// The section `[etl]` of a node's configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EtlConfig {
    /// Whether administrators may run transformers on this node.
    pub enable: bool,
    /// Whether a transformer may be any program that the sandbox shows (image `local/command`).
    pub commands: bool,
    /// The user that transformers run as, if the node runs as root. It must own no files of the node.
    pub user: String,
    /// Objects that one transformer works on at a time. 0 means one per core, and at most three for each
    /// GiB of `memory_mib`, or 6 if that is more.
    pub workers: usize,
    /// Memory of one transformer, in MiB. Its largest process is stopped when all together use more.
    pub memory_mib: u64,
    /// A control group in which the node may create one for each transformer. Empty if there is none.
    pub cgroup: PathBuf,
    /// Size of a transformer's `/tmp`, in MiB. It is in memory.
    pub tmp_mib: u64,
    /// Longest result of one object, in MiB.
    pub result_mib: u64,
    /// Servers that all transformers may connect to, as `HOST:PORT`.
    pub egress: Vec<String>,
    /// Files and directories that transformers may read, besides the host's programs and libraries.
    pub paths: Vec<PathBuf>,
    /// Directory with the wheels of Python packages that classes may ask for.
    pub wheels: PathBuf,
    /// Python interpreters for classes of AIStore's SDK, by version, as in `"3.12"`. Each needs the package
    /// `aistore[etl]`.
    pub python: BTreeMap<String, PathBuf>,
    /// The runtime of WebAssembly programs: `wasmtime`, or another one with the same arguments. Empty if there is
    /// none.
    pub wasm: PathBuf,
    /// The programs that come with an operating system's package, for classes that ask for it.
    pub packages: BTreeMap<String, Vec<PathBuf>>,
    /// The programs that run instead of container images.
    pub images: Vec<ImageConfig>,
}

/// The program that runs instead of a container image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ImageConfig {
    /// Name of the image. Without a tag it stands for all tags, and `*` at its end for any rest.
    pub name: String,
    /// The command, unless the transformer's definition has one.
    pub command: Vec<String>,
    /// Working directory of the command. Transformers may read all of it.
    pub dir: PathBuf,
    /// Directories in which the command is looked for, before those of the system.
    pub path: Vec<PathBuf>,
    /// Whether the command is run for each object, which it reads from standard input. Otherwise it is an
    /// HTTP server that runs all the time.
    pub stdio: bool,
    /// The program `podman` or `docker`. If it is set, the files and the default command are those of the image itself.
    pub engine: PathBuf,
    /// More servers that transformers of this image may connect to.
    pub egress: Vec<String>,
}

impl Default for EtlConfig {
    fn default() -> Self {
        Self {
            enable: false,
            commands: false,
            user: "nobody".into(),
            workers: 0,
            memory_mib: 2048,
            cgroup: PathBuf::new(),
            tmp_mib: 1024,
            result_mib: ETL_RESULT_BYTES_MAX >> 20,
            egress: Vec::new(),
            paths: Vec::new(),
            wheels: PathBuf::new(),
            python: BTreeMap::new(),
            wasm: PathBuf::new(),
            packages: BTreeMap::new(),
            images: Vec::new(),
        }
    }
}

impl Default for ImageConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            command: Vec::new(),
            dir: "/tmp".into(),
            path: Vec::new(),
            stdio: false,
            engine: PathBuf::new(),
            egress: Vec::new(),
        }
    }
}

impl EtlConfig {
    /// Refuses settings that cannot work, or that would show the node's own files to transformers. `is_own` tells
    /// whether a path overlaps the directories of the node. Returns the setting and what is wrong with it.
    pub fn check(&self, is_own: &dyn Fn(&Path) -> bool) -> Result<(), (&'static str, String)> {
        if self.workers > ETL_WORKERS_MAX {
            return Err(("etl.workers", format!("{}; expected at most {ETL_WORKERS_MAX}", self.workers)));
        }
        if self.memory_mib < 64 || self.tmp_mib == 0 {
            let got = format!(
                "{} MiB, and {} MiB of /tmp; expected at least 64 and 1",
                self.memory_mib, self.tmp_mib
            );
            return Err(("etl.memory_mib", got));
        }
        if let Some(image) = self.images.iter().find(|image| image.name.is_empty()) {
            return Err(("etl.images", format!("no name for {:?}; expected one for each", image.command)));
        }
        if self.result_mib == 0 {
            return Err(("etl.result_mib", "0; expected at least 1".into()));
        }
        for image in self.images.iter().map(Some).chain([None]) {
            self.destinations(image).map_err(|why| ("etl.egress", why))?;
        }
        let is_plain =
            |path: &Path| path.is_absolute() && !path.components().any(|part| part == Component::ParentDir);
        for path in self.shown() {
            if !is_plain(path) {
                return Err(("etl.paths", format!("{}; expected absolute paths without ..", path.display())));
            }
            if is_own(path) {
                let got = format!(
                    "{}; expected a directory that neither contains the node's own directories nor lies in one",
                    path.display()
                );
                return Err(("etl.paths", got));
            }
        }
        Ok(())
    }

    /// The servers that a transformer of this image may connect to.
    pub(crate) fn destinations(&self, image: Option<&ImageConfig>) -> Result<Vec<Destination>, String> {
        egress::destinations(self.egress.iter().chain(image.into_iter().flat_map(|image| &image.egress)))
    }

    /// All paths that the configuration shows to transformers.
    fn shown(&self) -> impl Iterator<Item = &Path> {
        let images = self.images.iter().flat_map(|image| image.path.iter().chain([&image.dir]));
        let all = self.paths.iter().chain(images).chain(self.python.values());
        let single = [&self.wheels, &self.wasm].into_iter().filter(|path| !path.as_os_str().is_empty());
        // The sandbox has a `/tmp` of its own.
        all.chain(single).map(PathBuf::as_path).filter(|path| *path != Path::new("/tmp"))
    }

    /// Objects that one transformer works on at a time, unless its definition says otherwise.
    pub(crate) fn worker_count(&self) -> usize {
        if self.workers > 0 {
            return self.workers;
        }
        // A worker of Python with its libraries takes about a third of a GiB.
        let fitting = usize::try_from(self.memory_mib * 3 / 1024).unwrap_or(usize::MAX);
        weir_threads::cores().min(fitting.clamp(6, weir_types::limits::ETL_WORKERS_MAX))
    }

    /// The newest Python interpreter.
    pub(crate) fn newest_python(&self) -> Option<&str> {
        let minor = |version: &&str| version.rsplit('.').next().and_then(|minor| minor.parse::<u32>().ok());
        self.python.keys().map(String::as_str).max_by_key(minor)
    }

    /// The first entry that matches an image's name.
    pub(crate) fn image(&self, name: &str) -> Option<&ImageConfig> {
        self.images.iter().find(|image| image.fits(name))
    }
}

impl ImageConfig {
    fn fits(&self, image: &str) -> bool {
        match self.name.strip_suffix('*') {
            Some(start) => image.starts_with(start),
            None => image == self.name || untagged(image) == self.name,
        }
    }
}

/// An image's name without its tag. A colon before a registry's port does not start a tag.
fn untagged(image: &str) -> &str {
    match image.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => name,
        _ => image,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_found_by_name() {
        let check = |entry: &str, image: &str, fits: bool| {
            let config = ImageConfig { name: entry.into(), ..ImageConfig::default() };
            assert_eq!(config.fits(image), fits, "{entry} {image}");
        };
        check("a/md5", "a/md5:latest", true);
        check("a/md5", "a/md5", true);
        check("a/md5", "a/md5x", false);
        check("a/md5:v1", "a/md5:v1", true);
        check("a/md5:v1", "a/md5:v2", false);
        check("h:5000/md5", "h:5000/md5", true);
        check("h:5000/*", "h:5000/md5:v1", true);
    }

    #[test]
    fn files_of_the_node_are_never_shown() {
        let dirs = [Path::new("/weir/node"), Path::new("/disks/1")];
        let own = |path: &Path| dirs.iter().any(|dir| dir.starts_with(path) || path.starts_with(dir));
        let check = |path: &str, good: bool| {
            let config = EtlConfig { paths: vec![path.into()], ..EtlConfig::default() };
            assert_eq!(config.check(&own).is_ok(), good, "{path}");
        };
        check("/opt/etl", true);
        check("/disks", false);
        check("/disks/1/x", false);
        check("/", false);
        check("opt", false);
        check("/opt/../disks/1", false);
        let image = ImageConfig { name: "i".into(), dir: "/weir".into(), ..ImageConfig::default() };
        assert!(EtlConfig { images: vec![image], ..EtlConfig::default() }.check(&own).is_err());
        assert!(EtlConfig::default().check(&own).is_ok());
    }
}
