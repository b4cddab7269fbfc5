//! Listings of objects and buckets.

use http::Method;
use serde::Deserialize;
use weir_types::limits::{BUCKETS_MAX, S3_PAGE_MAX};
use weir_types::{BucketName, ObjectName, Provider};

use super::answer::{Resource, instant};
use super::{Gcs, bucket_path};
use crate::endpoint::Site;
use crate::rest::{About, Outgoing, Web, from_json};
use crate::{ListEntry, ListPage, ListQuery, OriginBucket, OriginError, RemoteBucket};

/// The JSON fields of a page that this node requests. The other fields would make up most of the page's bytes.
const FIELDS: &str = "nextPageToken,prefixes,items(name,size,generation,updated,storageClass)";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Page<T> {
    next_page_token: Option<String>,
    prefixes: Vec<String>,
    items: Vec<T>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Bucket {
    name: String,
    location: String,
    time_created: String,
}

impl Bucket {
    /// `None` for a name that Weir does not allow. Such a bucket could not be read either.
    fn found(self, site: &Site) -> Option<OriginBucket> {
        Some(OriginBucket {
            provider: Provider::Gcp,
            name: BucketName::new(self.name).ok()?,
            endpoint: site.url.clone(),
            region: self.location.to_lowercase(),
            created: instant(&self.time_created),
        })
    }
}

/// The bucket that a resource describes.
pub(super) fn found(site: &Site, resource: &[u8]) -> Option<OriginBucket> {
    serde_json::from_slice::<Bucket>(resource).ok()?.found(site)
}

pub(super) async fn page(
    origin: &Gcs,
    web: &Web,
    bucket: &RemoteBucket,
    query: &ListQuery,
    token: Option<&str>,
) -> Result<ListPage, OriginError> {
    let about = About::bucket(&origin.site, bucket);
    let path = bucket_path(bucket) + "/o";
    let limit = query.limit.clamp(1, S3_PAGE_MAX).to_string();
    let mut pairs = vec![("fields", FIELDS), ("maxResults", &limit)];
    pairs.extend((!query.prefix.is_empty()).then_some(("prefix", query.prefix.as_str())));
    pairs.extend(query.delimiter.as_deref().map(|delimiter| ("delimiter", delimiter)));
    match token {
        Some(token) => pairs.push(("pageToken", token)),
        None if !query.start_after.is_empty() => pairs.push(("startOffset", &query.start_after)),
        None => {}
    }
    let build = || origin.request(Method::GET, &path, &pairs, &[], Outgoing::default());
    let answer = web.document(origin.asked(about), build).await?;
    let page: Page<Resource> =
        from_json(answer.body()).map_err(|error| about.protocol("a page of objects", error.to_string()))?;
    Ok(read(page, &query.start_after))
}

pub(super) async fn buckets(
    origin: &Gcs,
    web: &Web,
    project: &str,
) -> Result<Vec<OriginBucket>, OriginError> {
    let about = About::site(&origin.site);
    let (mut buckets, mut token) = (Vec::new(), None::<String>);
    while buckets.len() < BUCKETS_MAX {
        let mut pairs = vec![("project", project)];
        pairs.extend(token.as_deref().map(|token| ("pageToken", token)));
        let build = || origin.request(Method::GET, "/storage/v1/b", &pairs, &[], Outgoing::default());
        let answer = web.document(origin.asked(about), build).await?;
        let page: Page<Bucket> = from_json(answer.body())
            .map_err(|error| about.protocol("a page of buckets", error.to_string()))?;
        buckets.extend(page.items.into_iter().filter_map(|bucket| bucket.found(&origin.site)));
        match page.next_page_token {
            Some(next) if token.as_ref() != Some(&next) => token = Some(next),
            _ => break,
        }
    }
    Ok(buckets)
}

fn read(page: Page<Resource>, start_after: &str) -> ListPage {
    let mut out = ListPage {
        more: page.next_page_token.is_some(),
        continuation: page.next_page_token,
        ..ListPage::default()
    };
    for item in page.items {
        // Google includes the name in `startOffset` in the page, but the caller has seen that name already.
        if item.name == start_after {
            continue;
        }
        match ObjectName::new(item.name) {
            Ok(name) => out.entries.push(ListEntry {
                name,
                size: item.size.parse().unwrap_or(0),
                etag: item.generation,
                last_modified: instant(&item.updated),
                storage_class: item.storage_class,
            }),
            Err(_) => out.refused += 1,
        }
    }
    out.common_prefixes = page.prefixes;
    out.common_prefixes.retain(|prefix| prefix != start_after);
    out
}
