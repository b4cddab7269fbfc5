//! The buckets, listings and objects of an attached cluster.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use http::{HeaderMap, Method};
use serde::Deserialize;
use serde_json::{Value, json};
use weir_types::{Checksum, ChecksumKind, ObjectName, RangeSpec};

use super::{Cluster, custom, identity, target};
use crate::backend::{Accepts, Object};
use crate::endpoint::Site;
use crate::rest::{self, About, Opened, Reads, Web};
use crate::{ListEntry, ListPage, ListQuery, OriginBucket, OriginError, OriginObject, RemoteBucket};

/// Keys of custom metadata that clusters write themselves.
const SYSTEM_KEYS: [&str; 7] =
    ["source", "ETag", "version", "LastModified", "Last-Modified", "md5", "crc32c"];
/// The flag of a directory in a listing.
const DIRECTORY: u16 = 1 << 8;

#[derive(Deserialize, Default)]
#[serde(default)]
struct Page {
    entries: Option<Vec<Row>>,
    continuation_token: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Row {
    name: String,
    /// A number as text, or missing if it is 0.
    size: String,
    checksum: Option<String>,
    version: Option<String>,
    flags: u16,
}

impl Reads for Cluster {
    fn site(&self) -> &Site {
        &self.site
    }

    fn candidates(configured: &[Arc<Self>], bucket: &RemoteBucket) -> Result<Vec<Arc<Self>>, OriginError> {
        let urls = bucket.endpoint.iter().flat_map(|urls| urls.split(','));
        urls.map(|url| Self::at(configured.iter().map(|cluster| &cluster.site.config), url).map(Arc::new))
            .collect()
    }

    /// Lists nothing, because the configuration does not say which clusters are attached. [`Cluster::own_buckets`]
    /// lists the buckets of an attached cluster.
    async fn buckets(&self, _: &Web) -> Result<Vec<OriginBucket>, OriginError> {
        Ok(Vec::new())
    }

    async fn look(&self, web: &Web, bucket: &RemoteBucket) -> Result<OriginBucket, OriginError> {
        let about = About::bucket(&self.site, bucket);
        let target = target(about)?;
        let response = web
            .ask(self.asked(about), || rest::for_bytes(self.site.request(Method::HEAD, &target), None))
            .await?;
        let props = response.headers().get("ais-bucket-props").map_or(&[][..], |props| props.as_bytes());
        let props: Value = about.json(props)?;
        // Refuse a bucket that is backed by a third cluster: a chain of clusters could form a cycle.
        match props["backend_bck"]["namespace"]["uuid"].as_str() {
            Some(next) if !next.is_empty() && weir_types::OriginKind::with_alias(next).is_none() => {
                Err(about.forbidden(format!(
                    "it stands for a bucket of the cluster @{next}, and requests could loop"
                )))
            }
            _ => Ok(OriginBucket::at(&self.site, bucket.name.clone())),
        }
    }

    /// This function computes the common prefixes itself. AIS sorts its directory entries differently than S3 sorts
    /// common prefixes, and gives the prefix another meaning.
    async fn page(
        &self,
        web: &Web,
        bucket: &RemoteBucket,
        query: &ListQuery,
        token: Option<&str>,
    ) -> Result<ListPage, OriginError> {
        let about = About::bucket(&self.site, bucket);
        let after = token.unwrap_or(&query.start_after);
        // Skip all names below a common prefix that was already listed.
        let start = query
            .common_prefix(after)
            .map_or_else(|| after.to_owned(), |common| format!("{common}{}", char::MAX));
        let size = if query.delimiter.is_some() { 1000 } else { query.limit.clamp(1, 1000) };
        let asked = json!({ "prefix": query.prefix, "continuation_token": start, "pagesize": size, "props": "name,size,checksum,version" });
        let found: Page = about.json(&self.list(web, about, &target(about)?, asked).await?)?;
        let mut page = ListPage { more: !found.continuation_token.is_empty(), ..ListPage::default() };
        let mut last = after.to_owned();
        for row in found.entries.into_iter().flatten() {
            let common = query.common_prefix(&row.name);
            if common.unwrap_or(&row.name) <= last.as_str() {
                continue;
            }
            if page.entries.len() + page.common_prefixes.len() >= query.limit.max(1) {
                page.more = true;
                break;
            }
            common.unwrap_or(&row.name).clone_into(&mut last);
            match ObjectName::new(last.as_str()) {
                _ if common.is_some() => page.common_prefixes.push(last.clone()),
                _ if row.flags & DIRECTORY != 0 => {}
                Ok(name) => {
                    let (size, etag) = (
                        row.size.parse().unwrap_or(0),
                        row.checksum.or(row.version.map(|v| format!("v{v}"))),
                    );
                    page.entries.push(ListEntry {
                        name,
                        size,
                        etag,
                        last_modified: None,
                        storage_class: None,
                    });
                }
                Err(_) => page.refused += 1,
            }
        }
        Ok(ListPage { continuation: page.more.then_some(last), ..page })
    }

    async fn head(&self, web: &Web, object: Object<'_>) -> Result<OriginObject, OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        let target = target(about)?;
        let response = web
            .ask(self.asked(about), || rest::for_bytes(self.site.request(Method::HEAD, &target), None))
            .await?;
        // AIS states no length for an empty object.
        Ok(facts(response.headers(), rest::size(&response).unwrap_or(0)))
    }

    async fn open(
        &self,
        web: &Web,
        object: Object<'_>,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> Result<Opened, OriginError> {
        let about =
            About { if_match: accepts.only(), ..About::object(&self.site, object.0, object.1.as_str()) };
        if accepts.except().is_some() {
            accepts.check(about, self.head(web, object).await?.etag.as_deref())?;
        }
        let target = target(about)?;
        let response = web
            .ask(self.asked(about), || rest::for_bytes(self.site.request(Method::GET, &target), range))
            .await?;
        let size = rest::size(&response).ok_or_else(|| about.protocol("the size of the object", "none"))?;
        Opened::new(about, range, facts(response.headers(), size), response)
    }
}

fn facts(head: &HeaderMap, size: u64) -> OriginObject {
    let kind = rest::text(head, "ais-checksum-type").and_then(|kind| ChecksumKind::parse(&kind));
    // Ignore sha256 checksums: older versions of AIS use that name for another hash.
    let kind = kind.filter(|kind| !matches!(kind, ChecksumKind::None | ChecksumKind::Sha256));
    let checksum = kind.and_then(|kind| Checksum::from_hex(kind, &rest::text(head, "ais-checksum-value")?));
    let time = rest::text(head, "ais-atime").and_then(|ns| ns.parse().ok());
    let mut facts = OriginObject {
        size,
        etag: identity(head),
        version: rest::text(head, "ais-version"),
        last_modified: time.map(|ns| UNIX_EPOCH + Duration::from_nanos(ns)),
        checksum,
        ..OriginObject::default()
    };
    for (name, value) in custom(head).filter(|(name, _)| !SYSTEM_KEYS.contains(&name.as_str())) {
        match super::write::fields(&mut facts.content).into_iter().find(|(field, _)| *field == name) {
            Some((_, field)) => *field = Some(value),
            None => facts.user.push((name, value)),
        }
    }
    facts
}
