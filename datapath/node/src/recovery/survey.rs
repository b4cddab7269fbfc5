//! Finds the buckets on the disks of a stopped target, and the signs of their protection. It reads each directory of
//! these buckets once. docs/FORMAT.md has the layout.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use weir_agreement::FoundBucket;
use weir_cluster::hrw;
use weir_ring::sys;
use weir_store::Record;
use weir_types::{Bucket, BucketName, Namespace, Provider, SlicesId};

use crate::NodeError;

/// Number of names in the sample of a bucket.
const SAMPLE_NAMES: usize = 64;
/// Number of stubs of a bucket whose slices are looked for. One is enough, unless its slice is missing.
const STUBS_MAX: usize = 64;

/// The buckets with objects on these disks, except the `known` ones.
pub(super) fn buckets(disks: &[PathBuf], known: &BTreeSet<Bucket>) -> Result<Vec<FoundBucket>, NodeError> {
    let mut dirs = BTreeMap::new();
    for disk in disks {
        for provider in [Provider::Ais].into_iter().chain(Provider::CLOUDS) {
            let dir = disk.join(format!("@{}", provider.as_str()));
            bucket_dirs(&dir, provider, "", &mut dirs).map_err(failed(&dir))?;
        }
    }
    let slices: Vec<(u64, &Vec<PathBuf>)> =
        dirs.iter().filter_map(|(bucket, dirs)| Some((bucket.slices_of()?, dirs))).collect();
    let is_wanted =
        |bucket: &Bucket| !known.contains(bucket) && bucket.slices_of().is_none() && !bucket.holds_blocks();
    let (mut found, mut stubs) = (Vec::new(), BTreeMap::new());
    for (bucket, dirs) in dirs.iter().filter(|(bucket, _)| is_wanted(bucket)) {
        let (one, ids) = look_into(bucket, dirs, !slices.is_empty())?;
        if !one.sample.is_empty() {
            stubs.extend(ids.into_iter().map(|id| (id.to_string(), found.len())));
            found.push(one);
        }
    }
    for (bid, dirs) in slices.into_iter().filter(|_| !stubs.is_empty()) {
        each_file(dirs, |_, file| {
            let of_stub = file.extension().and_then(|id| stubs.get(id.to_str()?));
            let Some(one) = of_stub.and_then(|at| found.get_mut(*at)) else {
                return ControlFlow::Continue(());
            };
            one.bid = Some(bid);
            ControlFlow::Break(())
        })?;
    }
    Ok(found)
}

/// Adds the directories of the buckets below `dir`, which stands for a provider and a namespace or a part of it.
fn bucket_dirs(
    dir: &Path,
    provider: Provider,
    namespace: &str,
    found: &mut BTreeMap<Bucket, Vec<PathBuf>>,
) -> io::Result<()> {
    let Some(parsed) = Namespace::parse(namespace) else { return Ok(()) };
    for entry in entries(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(['@', '#']) {
            bucket_dirs(&entry.path(), provider, &format!("{namespace}{name}"), found)?;
        } else if let Ok(name) = BucketName::new(name) {
            found.entry(Bucket { provider, namespace: parsed.clone(), name }).or_default().push(entry.path());
        }
    }
    Ok(())
}

/// Samples a bucket. Also returns the IDs of some stubs, if the target has slices.
fn look_into(
    bucket: &Bucket,
    dirs: &[PathBuf],
    has_slices: bool,
) -> Result<(FoundBucket, Vec<SlicesId>), NodeError> {
    let (mut sample, mut copies, mut stubs) = (BTreeSet::new(), None, Vec::new());
    each_file(dirs, |dir, file| {
        sample.insert(hrw::digest(file.strip_prefix(dir).unwrap_or(file).as_os_str().as_encoded_bytes()));
        if sample.len() > SAMPLE_NAMES {
            sample.pop_last();
        }
        if (copies.is_none() || has_slices && stubs.len() < STUBS_MAX)
            && let Some(record) = record(file)
        {
            copies.get_or_insert(record.copies);
            stubs.extend(record.slices());
        }
        // A remote bucket has no protection.
        if bucket.is_remote() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    let scheme = stubs.first().map(|id| (id.scheme.data, id.scheme.parity));
    Ok((
        FoundBucket { bucket: bucket.clone(), sample, copies: copies.unwrap_or(1), scheme, bid: None },
        stubs,
    ))
}

/// The record of a file; `None` if it is damaged. The other files of the bucket tell the same.
fn record(file: &Path) -> Option<Record> {
    Record::decode(&sys::fgetxattr(&File::open(file).ok()?, c"user.weir").ok()??).ok()
}

/// Calls `visit` with the directory of a bucket and each file of an object in it, until `visit` breaks.
fn each_file(
    dirs: &[PathBuf],
    mut visit: impl FnMut(&Path, &Path) -> ControlFlow<()>,
) -> Result<(), NodeError> {
    for (dir, objects) in dirs.iter().flat_map(|dir| [(dir, "%ob"), (dir, "%nm")]) {
        if walk(&dir.join(objects), &mut |file| visit(dir, file)).map_err(failed(dir))?.is_break() {
            break;
        }
    }
    Ok(())
}

/// Goes depth first, so the length of names bounds its memory.
fn walk(dir: &Path, visit: &mut dyn FnMut(&Path) -> ControlFlow<()>) -> io::Result<ControlFlow<()>> {
    for entry in entries(dir)? {
        let entry = entry?;
        let flow =
            if entry.file_type()?.is_dir() { walk(&entry.path(), visit)? } else { visit(&entry.path()) };
        if flow.is_break() {
            return Ok(flow);
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// The entries of a directory; none if it is missing.
fn entries(dir: &Path) -> io::Result<impl Iterator<Item = io::Result<fs::DirEntry>> + use<>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        entries => Some(entries?),
    };
    Ok(entries.into_iter().flatten())
}

fn failed(dir: &Path) -> impl FnOnce(io::Error) -> NodeError + use<> {
    let what = dir.display().to_string();
    |error| NodeError::Io { what, error }
}
