//! Lists objects page by page.
//!
//! The server keeps no state between two pages. The continuation token says after which name the next page
//! starts, and the listing's UUID is only passed on from page to page.

use std::collections::HashSet;
use std::sync::Arc;

use weir_agreement::ControlError;
use weir_ais::{
    AisError, BucketQuery, CONTENT_JSON, CONTENT_MSGPACK, EntryFacts, EntryFlags, Location, LsoEntry,
    LsoFlags, LsoMsg, LsoRes, Shown, accepts_msgpack,
};
use weir_cache::written;
use weir_cluster::{ClusterView, JobId};
use weir_http::Method;
use weir_jobs::{Copies, Held};
use weir_store::{ListQuery, ListedObject, Rows, StoreError};
use weir_types::limits::S3_PAGE_MAX;
use weir_types::{Access, Bucket, CustomMeta, Error, Provider, RELAY_HEADER, RESERVED_META_PREFIX, reserved};
use weir_work::{KeyState, LocalPage, RemoteEntry, RemotePage};

use super::node::on_worker;
use super::{Answer, below, bucket, directory, error, on_mask, rename_prefix};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// Returns one page of a bucket.
pub(super) async fn objects(
    core: &Arc<ControlCore>,
    query: &BucketQuery,
    mut msg: LsoMsg,
    asked: &Asked<'_>,
) -> Answer {
    let bucket =
        query.bucket().ok_or_else(|| AisError::Bad("list-objects: expected a bucket name".into()))?;
    below(asked, Access::LIST_OBJECTS, &bucket, &msg.prefix)?;
    msg.check(&bucket)?;
    check_prefix(&msg.prefix)?;
    // A shard counts a large answer towards its caller's memory only for GET.
    if asked.head.method == Method::Post && msg.page_entries(&bucket) > S3_PAGE_MAX {
        return Err(AisError::Bad(format!("a listing by POST: expected a pagesize of 1 to {S3_PAGE_MAX}")));
    }
    let has = |flag| msg.flags.has(flag);
    if has(LsoFlags::DONT_HEAD_REMOTE) && bucket.is_remote() {
        // No HEAD request: the listing itself shows whether the origin has the bucket.
    } else {
        let cluster_only = has(LsoFlags::CACHED) || has(LsoFlags::BUCKET_PRESENT);
        let info =
            bucket::seen_with(core, (&bucket, &msg.prefix), has(LsoFlags::DONT_ADD_REMOTE), cluster_only)
                .await?;
        on_mask(asked, Access::LIST_OBJECTS, &bucket, &info, "LIST-OBJECTS")?;
    }
    if msg.uuid.is_empty() {
        msg.uuid = crate::sessions::job_id();
    }
    JobId::new(msg.uuid.as_str())?;
    let target = core.identity().target.to_string();
    // With `ARCH_DIR` the page must be JSON: the client's shard parses it to add the members of archives.
    let msgpack =
        !has(LsoFlags::ARCH_DIR) && accepts_msgpack(asked.head.header("accept").unwrap_or_default());
    let is_of_mount = asked.head.header(RELAY_HEADER) == Some(weir_ais::mount::MARK);
    let stamp = is_of_mount.then(|| rename_prefix::dir_stamp(core, &bucket)).flatten();
    let page = Box::pin(read(core, &bucket, &msg, asked));
    let page = rename_prefix::unless_renamed(core, (&bucket, &msg.prefix), asked, page).await?;
    let view = core.view().map_err(error::of)?;
    let limit = msg.page_entries(&bucket);
    let versions = speaks_s3(core, &bucket).map_err(error::of)?;
    let rendered = on_worker(move || {
        let shown = Shown { version: msg.shown().version && versions, ..msg.shown() };
        let entries = page.entries(&view, &bucket, &msg, &shown, &target, is_of_mount)?;
        let answer = answer(&msg, entries, page.next(), limit);
        Ok(stamp
            .into_iter()
            .flatten()
            .fold(encode(&answer, msgpack), |response, (name, value)| response.with(name, value)))
    });
    core.turns
        .run(weir_jobs::Stage::Response, Box::pin(rendered))
        .await?
        .map_err(|error: StoreError| AisError::of(error))
}

/// Whether clients see the versions of a bucket's objects. Remote objects always show the version of their
/// origin.
fn speaks_s3(core: &ControlCore, bucket: &Bucket) -> Result<bool, ControlError> {
    let view = core.view()?;
    let info = view.bmd.get(bucket).filter(|_| !bucket.is_remote());
    Ok(info.is_none_or(|info| info.props.versioning.enabled))
}

fn encode(page: &LsoRes, msgpack: bool) -> ControlResponse {
    let response = ControlResponse::new(200);
    if msgpack {
        response.body(CONTENT_MSGPACK, page.msgpack())
    } else {
        response.body(CONTENT_JSON, weir_ais::json(page))
    }
}

/// Refuses a prefix that is not a path within a bucket, as AIS does.
fn check_prefix(prefix: &str) -> Result<(), AisError> {
    if prefix.split('/').any(|part| matches!(part, "." | "..")) {
        return Err(AisError::Bad(format!("invalid prefix {prefix:?}: '.' and '..' are not allowed in it")));
    }
    Ok(())
}

fn list_query(bucket: &Bucket, msg: &LsoMsg) -> ListQuery {
    let no_recursion = msg.flags.has(LsoFlags::NO_RECURSION);
    ListQuery {
        prefix: msg.prefix.clone(),
        start_after: msg.after().to_owned(),
        delimiter: if no_recursion { "/".into() } else { String::new() },
        limit: msg.page_entries(bucket),
    }
}

/// Builds the response. A full page always has a continuation token, even if nothing follows, as in AIS.
fn answer(msg: &LsoMsg, entries: Vec<LsoEntry>, next: Option<&str>, limit: usize) -> LsoRes {
    let mut page = LsoRes::page(&msg.uuid, entries, limit);
    if let Some(next) = next {
        page.continuation_token = next.to_owned();
    }
    page
}

/// A page before it is converted into AIS's format.
enum Raw {
    Local(LocalPage),
    Remote { page: RemotePage, copies: Copies, next: Option<String> },
}

/// Reads the page from the source that the request chooses.
async fn read(
    core: &Arc<ControlCore>,
    bucket: &Bucket,
    msg: &LsoMsg,
    asked: &Asked<'_>,
) -> Result<Raw, AisError> {
    let (has, query) = (|flag| msg.flags.has(flag), list_query(bucket, msg));
    if has(LsoFlags::CACHED) || !bucket.is_listed_by_origin(&msg.prefix) {
        let whole = has(LsoFlags::CACHED) && !has(LsoFlags::PARTIAL);
        return local(core, bucket, query, whole).await.map(Raw::Local).map_err(error::of);
    }
    if has(LsoFlags::DIFF) {
        return compared(core, bucket, &query).await.map_err(error::of);
    }
    let name = asked.inventory().or(has(LsoFlags::INVENTORY).then_some(""));
    let saved = match name {
        Some(name) => core.inventory_page(bucket, name, &query).await.map_err(error::of)?,
        None => None,
    };
    let (page, copies) = match (saved, name) {
        (Some(page), _) => (page, None),
        (None, Some(name)) if has(LsoFlags::INVENTORY) => {
            return Err(AisError::InventoryNotFound { bucket: bucket.clone(), name: name.to_owned() });
        }
        (None, _) => {
            core.jobs.client_page(bucket, &query, asked.head.refuses_caches()).await.map_err(error::of)?
        }
    };
    let copies = match copies {
        Some(copies) => copies,
        None => core.copies_on(bucket, &query, &page).await.map_err(error::of)?,
    };
    Ok(Raw::Remote { next: page.last().filter(|_| page.more).map(str::to_owned), page, copies })
}

/// One page of the cluster's objects. With `whole` it has those that can be read without the origin, which includes the pending
/// ones. Otherwise it has the copies that can be evicted, which includes the partial ones.
async fn local(
    core: &ControlCore,
    bucket: &Bucket,
    mut query: ListQuery,
    whole: bool,
) -> Result<LocalPage, ControlError> {
    loop {
        let mut page = directory::page(core, bucket, &query, whole).await?;
        if whole && bucket.is_remote() {
            let mut rows = Rows::default();
            let is_partial = |object: ListedObject| !object.is_complete();
            page.rows.iter().filter(|row| !row.object().is_ok_and(is_partial)).for_each(|row| rows.push(row));
            page.rows = rows;
        }
        match page.next.take_if(|_| page.rows.is_empty() && page.common_prefixes.is_empty()) {
            // Some clients take an empty page for the end.
            Some(next) => query.start_after = next,
            None => return Ok(page),
        }
    }
}

/// One page of a comparison (`DIFF`) with the origin. It needs every target, and it drops no copy, so that a job can
/// still update the copies that it reports.
async fn compared(core: &ControlCore, bucket: &Bucket, query: &ListQuery) -> Result<Raw, ControlError> {
    let mut page = core.compared_page(bucket, query).await?;
    let copies = core.copies_on(bucket, query, &page).await?;
    if let Some(target) = copies.unreached.any() {
        let why =
            format!("the cached objects of t[{target}] cannot be compared, because it does not respond");
        return Err(Error::busy(why).into());
    }
    let next = copies.cut.clone().or(page.last().filter(|_| page.more).map(str::to_owned));
    if let Some(cut) = &copies.cut {
        // The next page continues with the rest.
        page.entries.retain(|entry| entry.name.as_str() <= cut.as_str());
        page.common_prefixes.retain(|prefix| prefix <= cut);
    }
    Ok(Raw::Remote { page, copies, next })
}

/// Whether the origin lists another version than the cluster has.
pub(super) fn is_changed(here: &Held, there: &RemoteEntry) -> bool {
    let Some(remote) = &here.object.remote else { return true };
    let is_same = match (&remote.etag, &there.etag) {
        (Some(here), Some(there)) => here == there,
        _ => remote.modified_ns == there.modified_ns,
    };
    !is_same || here.object.size != there.size
}

fn written_ns(here: &Held) -> Option<u64> {
    written::time_ns(&here.object.custom, here.object.remote.as_ref())
}

fn created_ns(here: &Held) -> Option<u64> {
    reserved::created_ns(&here.object.custom)
}

/// The mtime of a listed object in a mount. A pending object is listed with its write time.
fn mtime_ns(here: Option<&Held>, there: &RemoteEntry) -> Option<u64> {
    let current = here.filter(|here| there.state != KeyState::Pending && !is_changed(here, there));
    current.and_then(written_ns).or(there.modified_ns).or_else(|| here?.object.remote.as_ref()?.modified_ns)
}

impl Raw {
    /// The name after which the next page starts, if there is one.
    fn next(&self) -> Option<&str> {
        match self {
            Self::Local(page) => page.next.as_deref(),
            Self::Remote { next, .. } => next.as_deref(),
        }
    }

    /// Objects and directories of the page in byte order, with the requested fields.
    fn entries(
        &self,
        view: &ClusterView,
        bucket: &Bucket,
        msg: &LsoMsg,
        shown: &Shown<'_>,
        target: &str,
        is_of_mount: bool,
    ) -> Result<Vec<LsoEntry>, StoreError> {
        // A mount gets the file's mtime in `atime`, the only field that has nanoseconds.
        let with_mtime = |entry: LsoEntry, mtime_ns: Option<u64>| match mtime_ns.filter(|_| is_of_mount) {
            Some(atime_ns) => {
                let facts = EntryFacts { atime_ns, ..EntryFacts::default() };
                LsoEntry { atime: LsoEntry::new(&facts, shown).atime, ..entry }
            }
            None => entry,
        };
        // It asks for no version, and gets the creation time of a rewritten file there.
        let shows_created = is_of_mount && !msg.shown().version;
        let with_created = |entry: LsoEntry, time_ns: Option<u64>| match time_ns.filter(|_| shows_created) {
            Some(time_ns) => LsoEntry { version: time_ns.to_string(), ..entry },
            None => entry,
        };
        let (objects, prefixes): (Vec<LsoEntry>, &[String]) = match self {
            // All objects of an AIS bucket are in the cluster.
            Self::Local(_) if msg.flags.has(LsoFlags::NOT_CACHED) => return Ok(Vec::new()),
            Self::Local(page) => {
                let mut entries = Vec::with_capacity(page.rows.len());
                for row in page.rows.iter() {
                    let here = Held { object: row.object()?, place: page.place(&row) };
                    let mtime_ns = written_ns(&here).or_else(|| here.object.remote.as_ref()?.modified_ns);
                    let entry = with_mtime(held((row.name, None), &here, bucket, shown, target), mtime_ns);
                    entries.push(with_created(entry, created_ns(&here)));
                }
                (entries, &page.common_prefixes)
            }
            Self::Remote { page, copies, .. } => {
                let local = &copies.held;
                let is_here = |e: &RemoteEntry| {
                    e.state == KeyState::Pending
                        || local.get(e.name.as_str()).map(Held::state) == Some(KeyState::Whole)
                };
                let wanted = |e: &&RemoteEntry| !(msg.flags.has(LsoFlags::NOT_CACHED) && is_here(e));
                let lacks_targets = copies.unreached.any().is_some();
                let is_unknown = |name: &str| {
                    lacks_targets
                        && view.owner(bucket, name).is_some_and(|owner| copies.unreached.contains(&owner.id))
                };
                let compares = msg.flags.has(LsoFlags::DIFF);
                let entry = |e: &RemoteEntry| match local.get(e.name.as_str()) {
                    here if e.state == KeyState::Pending
                        && here.is_none_or(|here| here.state() != KeyState::Whole || is_changed(here, e)) =>
                    {
                        LsoEntry { flags: EntryFlags::CACHED, ..outside(e, bucket.provider, shown) }
                    }
                    // A former owner may have a copy from before a pending change.
                    Some(here)
                        if !compares
                            && view.write_back.has_had(bucket, e.name.as_str())
                            && is_changed(here, e) =>
                    {
                        outside(e, bucket.provider, shown)
                    }
                    Some(here) => {
                        let differs = is_changed(here, e);
                        let listed_ns = e.modified_ns.filter(|_| !differs);
                        let mut entry = held((e.name.as_str(), listed_ns), here, bucket, shown, target);
                        if compares && differs {
                            entry.flags = entry.flags | EntryFlags::CHANGED;
                        }
                        entry
                    }
                    None if is_unknown(e.name.as_str()) => {
                        LsoEntry { flags: EntryFlags::UNKNOWN, ..outside(e, bucket.provider, shown) }
                    }
                    None => outside(e, bucket.provider, shown),
                };
                let entry = |e: &RemoteEntry| {
                    let here = local.get(e.name.as_str());
                    let created_ns = match e.state {
                        KeyState::Pending => e.created_ns,
                        _ => here.filter(|here| !is_changed(here, e)).and_then(created_ns),
                    };
                    let mut entry = with_created(with_mtime(entry(e), mtime_ns(here, e)), created_ns);
                    if is_of_mount && view.write_back.has_had(bucket, e.name.as_str()) {
                        entry.flags = entry.flags | EntryFlags::WRITE_BACK;
                    }
                    entry
                };
                let mut entries: Vec<_> = page.entries.iter().filter(wanted).map(entry).collect();
                if compares {
                    let there: HashSet<&str> = page.entries.iter().map(|e| e.name.as_str()).collect();
                    let gone = local.iter().filter(|(name, _)| !there.contains(name.as_str()));
                    entries.extend(gone.map(|(name, here)| {
                        let entry = held((name, None), here, bucket, shown, target);
                        LsoEntry { flags: entry.flags | EntryFlags::GONE, ..entry }
                    }));
                    entries.sort_by(|a, b| a.name.cmp(&b.name));
                }
                (entries, &page.common_prefixes)
            }
        };
        // As in AIS, `no-dirs` hides only the directories that an origin reports, never those of local
        // objects.
        let hidden = matches!(self, Self::Remote { .. }) && msg.flags.has(LsoFlags::NO_DIRS);
        if prefixes.is_empty() || hidden {
            return Ok(objects);
        }
        let mut all = objects;
        all.extend(prefixes.iter().map(|p| virtual_directory(p, shown)));
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }
}

/// A virtual directory. Its name ends with a slash, which distinguishes `d/` from an object `d` and puts it
/// in the right order.
fn virtual_directory(name: &str, shown: &Shown<'_>) -> LsoEntry {
    LsoEntry::new(&EntryFacts { name, flags: EntryFlags::DIR, ..EntryFacts::default() }, shown)
}

/// The entry of an object in the cluster. `target` is the ID of this node. To AIS's clients, a partial object looks
/// like one that only the origin has. `listed_ns` is the origin's time of this version: the copy of an upload has only an estimate.
fn held(
    (name, listed_ns): (&str, Option<u64>),
    here: &Held,
    bucket: &Bucket,
    shown: &Shown<'_>,
    target: &str,
) -> LsoEntry {
    let Held { object, place } = here;
    let version = match &object.remote {
        _ if !shown.version => String::new(),
        Some(remote) => remote.version.clone().unwrap_or_default(),
        None if object.version == 0 => String::new(),
        None => object.version.to_string(),
    };
    let custom =
        if shown.custom { custom_of(object, bucket.provider, listed_ns) } else { CustomMeta::default() };
    let node = if place.target.is_empty() { target } else { &*place.target };
    let chunked = if object.in_parts { EntryFlags::CHUNKED } else { EntryFlags::default() };
    if !object.is_complete() {
        let flags = EntryFlags::PARTIAL;
        let facts = EntryFacts {
            name,
            size: object.size,
            version: &version,
            custom: Some(&custom),
            flags,
            ..EntryFacts::default()
        };
        return LsoEntry::new(&facts, shown);
    }
    let facts = EntryFacts {
        name,
        size: object.size,
        checksum: object.checksum.as_ref(),
        atime_ns: object.modified_ns,
        version: &version,
        custom: Some(&custom),
        location: (here.state() != KeyState::Pending)
            .then_some(Location { node, mountpath: &place.mountpath }),
        copies: object.copies.into(),
        flags: EntryFlags::CACHED | chunked,
    };
    LsoEntry::new(&facts, shown)
}

/// The entry of an object that only the origin has.
fn outside(entry: &RemoteEntry, provider: Provider, shown: &Shown<'_>) -> LsoEntry {
    let version = entry.version.as_deref().unwrap_or_default();
    let mut custom = CustomMeta::default();
    if shown.custom {
        identity(&mut custom, provider, entry.etag.as_deref(), entry.version.as_deref(), entry.modified_ns);
    }
    let facts = EntryFacts {
        name: entry.name.as_str(),
        size: entry.size,
        version,
        custom: Some(&custom),
        ..EntryFacts::default()
    };
    LsoEntry::new(&facts, shown)
}

/// The custom metadata, together with the object's identity at the origin under AIS's keys.
fn custom_of(object: &ListedObject, provider: Provider, listed_ns: Option<u64>) -> CustomMeta {
    let mut custom = object.custom.clone();
    // Clients must not see the server's own keys.
    let own: Vec<String> = custom.iter().map(|(key, _)| key.to_owned()).collect();
    own.iter().filter(|key| key.starts_with(RESERVED_META_PREFIX)).for_each(|key| custom.remove(key));
    if let Some(remote) = &object.remote {
        let (etag, version) = (remote.etag.as_deref(), remote.version.as_deref());
        identity(&mut custom, provider, etag, version, listed_ns.or(remote.modified_ns));
    }
    custom
}

fn identity(
    custom: &mut CustomMeta,
    provider: Provider,
    etag: Option<&str>,
    version: Option<&str>,
    modified_ns: Option<u64>,
) {
    let modified = modified_ns.map(weir_s3::http_date);
    let pairs = [
        ("source", Some(provider.as_str())),
        ("ETag", etag),
        ("version", version),
        ("LastModified", modified.as_deref()),
    ];
    for (key, value) in pairs {
        // If the metadata is full, these values are left out, so that the user's own stay.
        if let Some(value) = value {
            let _ = custom.set(key, value);
        }
    }
}
