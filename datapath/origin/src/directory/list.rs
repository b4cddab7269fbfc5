//! Lists a directory. Only the files of the page at hand get a `stat`, and those run in parallel.

use std::sync::Arc;

use futures_util::future::try_join_all;
use rustix::fs::{FileType, OFlags, RawDir};
use weir_types::CacheCounts;

use super::files::{Top, Version};
use super::root::Asking;
use crate::rest::Entry;
use crate::{ListEntry, ListPage, ListQuery, OriginError};

/// The `stat` calls of one listing that wait for the server at a time.
const WIDTH: usize = 64;
/// The names that one call looks up. Each call has the time limit of a request.
const NAMES_MAX: usize = 64;
/// The most entries of one directory, which are sorted in memory.
const ENTRIES_MAX: usize = 1 << 20;

/// The next page that is not empty, or the last one.
pub(super) async fn page(asking: &Arc<Asking>, query: &ListQuery) -> Result<ListPage, OriginError> {
    let _waiter = asking.admit(CacheCounts { origin_lists: 1, ..CacheCounts::default() })?;
    let (top, mut token) =
        (query.prefix.trim_end_matches(|letter| letter != '/'), query.continuation.clone());
    loop {
        let read = |directory, _| async { Ok((entries(asking, directory).await?, None)) };
        let mut page = asking.root.tree.page(asking.about(), top, (query, token.as_deref()), read).await?;
        page.entries = in_parallel(asking, page.entries, with_facts).await?;
        if !(page.more && page.entries.is_empty() && page.common_prefixes.is_empty()) {
            return Ok(page);
        }
        crate::quota::note_empty_page();
        token = page.continuation;
    }
}

/// The names in a directory, which is empty or ends with a slash.
async fn entries(of: &Asking, key: String) -> Result<Vec<Entry>, OriginError> {
    let asking = Arc::new(Asking { root: of.root.clone(), bucket: of.bucket.clone(), key });
    let (mut names, unknown) = asking.call(|asking| read_directory(asking)).await?;
    names.extend(in_parallel(&asking, unknown, followed).await?);
    Ok(names.into_iter().map(|name| Entry { name, ..Entry::default() }).collect())
}

/// The keys of the files and of the directories, and those of the entries that need a closer look.
fn read_directory(asking: &Asking) -> Result<(Vec<String>, Vec<String>), OriginError> {
    let path = asking.key.strip_suffix('/').unwrap_or_default();
    if path.is_empty() && !asking.key.is_empty() {
        return Ok(Default::default());
    }
    let dir = asking
        .open_root()?
        .open(path, OFlags::RDONLY | OFlags::DIRECTORY)
        .map_err(|error| asking.failure(&error))?;
    let (mut names, mut unknown, mut buffer) = (Vec::new(), Vec::new(), Vec::with_capacity(256 << 10));
    let mut entries = RawDir::new(&dir, buffer.spare_capacity_mut());
    while let Some(entry) = entries.next() {
        let entry = entry.map_err(|errno| asking.failure(&errno.into()))?;
        let Ok(name) = entry.file_name().to_str() else {
            tracing::warn!(
                "{}: {:?} is not listed, because it is not UTF-8",
                asking.about().place(),
                entry.file_name()
            );
            continue;
        };
        match entry.file_type() {
            _ if matches!(name, "." | "..") => {}
            FileType::RegularFile => names.push(format!("{}{name}", asking.key)),
            FileType::Directory => names.push(format!("{}{name}/", asking.key)),
            FileType::Symlink | FileType::Unknown => unknown.push(format!("{}{name}", asking.key)),
            _ => {}
        }
        if names.len() + unknown.len() > ENTRIES_MAX {
            return Err(asking
                .about()
                .unsupported(&format!("expected at most {ENTRIES_MAX} entries in one directory")));
        }
    }
    Ok((names, unknown))
}

/// The listed name of a symbolic link. A link to a directory above itself has none, because the listing would never end.
fn followed(_: &Asking, top: &Top<'_>, key: String) -> std::io::Result<Option<String>> {
    match top.look(&key)? {
        Some(Version { kind: FileType::RegularFile, .. }) => Ok(Some(key)),
        Some(Version { kind: FileType::Directory, id, .. }) => {
            for end in [0].into_iter().chain(key.match_indices('/').map(|(at, _)| at)) {
                if top.look(&key[..end])?.is_some_and(|above| above.id == id) {
                    return Ok(None);
                }
            }
            Ok(Some(key + "/"))
        }
        _ => Ok(None),
    }
}

fn with_facts(asking: &Asking, top: &Top<'_>, entry: ListEntry) -> std::io::Result<Option<ListEntry>> {
    let version = top.look(entry.name.as_str())?.filter(|version| version.kind == FileType::RegularFile);
    let facts = version.map(|version| asking.facts(&version));
    Ok(facts.map(|facts| ListEntry {
        size: facts.size,
        etag: facts.etag,
        last_modified: facts.last_modified,
        ..entry
    }))
}

/// Maps the items in their order, and leaves out those without a result.
async fn in_parallel<T: Send + 'static>(
    asking: &Arc<Asking>,
    items: Vec<T>,
    each: fn(&Asking, &Top<'_>, T) -> std::io::Result<Option<T>>,
) -> Result<Vec<T>, OriginError> {
    let (len, mut items, mut all) =
        (items.len().div_ceil(WIDTH).min(NAMES_MAX), items.into_iter(), Vec::new());
    while items.len() > 0 {
        let batches =
            (0..WIDTH).map(|_| Vec::from_iter(items.by_ref().take(len))).filter(|batch| !batch.is_empty());
        let calls = Vec::from_iter(batches.map(|batch| {
            asking.call(move |asking| {
                let top = asking.open_root()?;
                let mapped = batch.into_iter().filter_map(|item| each(asking, &top, item).transpose());
                mapped.collect::<Result<Vec<T>, _>>().map_err(|error| asking.failure(&error))
            })
        }));
        all.extend(try_join_all(calls).await?.into_iter().flatten());
    }
    Ok(all)
}
