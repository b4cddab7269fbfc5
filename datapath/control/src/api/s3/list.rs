//! Listings of objects for S3 clients.

use std::borrow::Cow;
use std::sync::Arc;

use weir_agreement::{ControlError, runtime};
use weir_s3::listing::{Entry, ListObjects, ListVersion, ListVersions, Page, Scope};
use weir_s3::{S3Error, STORAGE_CLASS_KEY};
use weir_store::{ListQuery, Row, StoreError};
use weir_types::{Bucket, Error, VersionsPage};
use weir_work::{RemoteOrigin, RemotePage, RemoteQuery};

use super::{Answer, Asked, rendered};
use crate::core::ControlCore;

/// One object in an S3 listing.
struct Listed {
    key: String,
    size: u64,
    mtime_ns: u64,
    etag: String,
    storage_class: Option<String>,
}

/// One page. It owns its data, so that a worker can render it.
#[derive(Default)]
struct Found {
    entries: Vec<Listed>,
    prefixes: Vec<String>,
    truncated: bool,
    /// Whether the origin has sent only empty pages so far.
    is_unfinished: bool,
}

/// ListObjects, versions 1 and 2.
pub(super) async fn objects(
    core: &Arc<ControlCore>,
    (bucket, origin): (&Bucket, &RemoteOrigin),
    query: &ListObjects,
    asked: &Asked<'_>,
) -> Answer {
    // Only a token can continue after an empty page.
    let new_id = || u64::from_le_bytes(runtime::random());
    let has_tokens = query.version == ListVersion::V2 && bucket.is_remote();
    let wait = has_tokens.then(|| query.wait.map_or_else(new_id, |wait| wait.id));
    let found = find(core, (bucket, origin), (&query.scope, query.after()), wait, asked)
        .await
        .map_err(S3Error::of)?;
    let (query, name, owner) = (query.clone(), bucket.name.clone(), core.config.s3.owner.clone());
    rendered(core, move || match wait.filter(|_| found.is_unfinished) {
        Some(id) => query.render_empty(name.as_str(), id, &owner),
        None => query.render(name.as_str(), &found.page(), &owner),
    })
    .await
}

/// ListObjectVersions. Each object has one version, unless an origin lists more.
pub(super) async fn versions(
    core: &Arc<ControlCore>,
    (bucket, origin): (&Bucket, &RemoteOrigin),
    query: &ListVersions,
    asked: &Asked<'_>,
) -> Answer {
    if query.scope.max_keys > 0
        && bucket.origin_kind().is_some_and(|kind| kind.speaks_s3())
        && let Some(page) = core
            .overdue
            .limit(bucket, Box::pin(versions_at_origin(core, (bucket, origin), query)))
            .await
            .map_err(S3Error::of)?
    {
        let (query, name, owner) = (query.clone(), bucket.name.clone(), core.config.s3.owner.clone());
        return rendered(core, move || query.render_versions(name.as_str(), &page, &owner)).await;
    }
    let found = find(core, (bucket, origin), (&query.scope, query.after()), None, asked)
        .await
        .map_err(S3Error::of)?;
    let (query, name, owner) = (query.clone(), bucket.name.clone(), core.config.s3.owner.clone());
    rendered(core, move || query.render(name.as_str(), &found.page(), &owner)).await
}

/// `None` if the origin lists no versions. Only the origin can give a pending change its version ID, so the page waits for it.
async fn versions_at_origin(
    core: &ControlCore,
    (bucket, origin): (&Bucket, &RemoteOrigin),
    query: &ListVersions,
) -> Result<Option<VersionsPage>, ControlError> {
    let prefix = &query.scope.prefix;
    let mut changed = core.changed_keys(bucket, prefix).await?;
    changed.retain(|key| *key >= query.key_marker);
    let page = core.backend.remote()?.remote_versions(bucket, origin, query.query()).await?;
    if page.is_none() || changed.is_empty() {
        return Ok(page);
    }
    core.await_arrival(bucket, prefix, changed).await?;
    Ok(core.backend.remote()?.remote_versions(bucket, origin, query.query()).await?)
}

impl Listed {
    fn entry(&self) -> Entry<'_> {
        Entry {
            key: &self.key,
            size: self.size,
            mtime_ns: self.mtime_ns,
            etag: Cow::Borrowed(&self.etag),
            storage_class: self.storage_class.as_deref(),
        }
    }
}

impl Found {
    fn page(&self) -> Page<'_> {
        Page {
            entries: self.entries.iter().map(Listed::entry).collect(),
            prefixes: self.prefixes.iter().map(String::as_str).collect(),
            truncated: self.truncated,
        }
    }
}

/// `wait` is the ID of the search for this page, if the client may get an empty page meanwhile.
async fn find(
    core: &Arc<ControlCore>,
    (bucket, origin): (&Bucket, &RemoteOrigin),
    (scope, after): (&Scope, Option<&str>),
    wait: Option<u64>,
    asked: &Asked<'_>,
) -> Result<Found, ControlError> {
    let query = ListQuery {
        prefix: scope.prefix.clone(),
        start_after: after.unwrap_or_default().to_owned(),
        delimiter: scope.delimiter.clone().unwrap_or_default(),
        limit: scope.max_keys.max(1),
    };
    // The origin judges the client's headers, so neither a stored page nor another client's request will do.
    let mut own_page = None;
    if !origin.passed.is_empty() {
        let query = RemoteQuery { origin: origin.clone(), list: query.clone(), ..RemoteQuery::default() };
        let page = async { Ok::<_, ControlError>(core.backend.remote()?.remote_page(bucket, &query).await?) };
        own_page = Some(core.overdue.limit(bucket, Box::pin(page)).await?);
    }
    if scope.max_keys == 0 {
        return Ok(Found::default());
    }
    let is_complete = asked.inventory().is_none() && core.view()?.write_back.rules(bucket).is_empty();
    if let Some(page) = own_page.filter(|_| is_complete) {
        return Ok(page.into());
    }
    if bucket.is_listed_by_origin(&query.prefix) {
        return remote(core, bucket, &query, wait, asked).await;
    }
    let page = core.list_page(bucket, &query).await?;
    let entry = |row: Row<'_>| {
        let object = row.object()?;
        Ok(Listed {
            size: object.size,
            mtime_ns: object.last_modified_ns(),
            storage_class: object.custom.get(STORAGE_CLASS_KEY).map(str::to_owned),
            etag: object.etag.as_ref().map(ToString::to_string).unwrap_or_default(),
            key: row.name.to_owned(),
        })
    };
    let entries = page.rows.iter().map(entry).collect::<Result<_, StoreError>>().map_err(Error::from)?;
    Ok(Found {
        entries,
        prefixes: page.common_prefixes,
        truncated: page.next.is_some(),
        is_unfinished: false,
    })
}

/// Lists a remote bucket: from its inventory if the client asks for that and there is one.
async fn remote(
    core: &Arc<ControlCore>,
    bucket: &Bucket,
    query: &ListQuery,
    wait: Option<u64>,
    asked: &Asked<'_>,
) -> Result<Found, ControlError> {
    let saved = match asked.inventory() {
        Some(name) => core.inventory_page(bucket, name, query).await?,
        None => None,
    };
    let is_fresh = asked.head.refuses_caches();
    let page = match (saved, wait) {
        (Some(page), _) => page,
        (None, None) => core.jobs.client_page(bucket, query, is_fresh).await?.0,
        (None, Some(id)) => match core.jobs.page_unless_empty(bucket, query, is_fresh, id).await? {
            Some(page) => page,
            None => return Ok(Found { is_unfinished: true, ..Found::default() }),
        },
    };
    Ok(page.into())
}

impl From<RemotePage> for Found {
    fn from(page: RemotePage) -> Self {
        let entries = page.entries.into_iter().map(|e| Listed {
            size: e.size,
            mtime_ns: e.modified_ns.unwrap_or(0),
            etag: e.etag.unwrap_or_default(),
            storage_class: e.storage_class,
            key: e.name.into(),
        });
        Self {
            entries: entries.collect(),
            prefixes: page.common_prefixes,
            truncated: page.more,
            is_unfinished: false,
        }
    }
}
