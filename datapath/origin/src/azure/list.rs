//! Listings of blobs and containers.

use http::Method;
use weir_types::limits::{BUCKETS_MAX, S3_PAGE_MAX};
use weir_types::{BucketName, ObjectName};

use super::{Azure, answer, bucket_path};
use crate::rest::{About, Outgoing, Web, Words, plain_etag, words};
use crate::{ListEntry, ListPage, ListQuery, OriginBucket, OriginError, RemoteBucket};

fn of<'a>(row: &'a Words, name: &str) -> &'a str {
    row.get(name).map_or("", String::as_str)
}

/// Lists one page. Azure cannot start a listing after a given name. So without a continuation token, this function
/// reads the names up to `start_after` and drops them.
pub(super) async fn page(
    origin: &Azure,
    web: &Web,
    bucket: &RemoteBucket,
    query: &ListQuery,
    token: Option<&str>,
) -> Result<ListPage, OriginError> {
    let about = About::bucket(&origin.site, bucket);
    let (path, limit) = (bucket_path(bucket), query.limit.clamp(1, S3_PAGE_MAX).to_string());
    let mut pairs = vec![("restype", "container"), ("comp", "list"), ("maxresults", limit.as_str())];
    pairs.extend((!query.prefix.is_empty()).then_some(("prefix", query.prefix.as_str())));
    pairs.extend(query.delimiter.as_deref().map(|delimiter| ("delimiter", delimiter)));
    pairs.extend(token.map(|token| ("marker", token)));
    let build = || origin.request(Method::GET, &path, &pairs, &[], Outgoing::default());
    let answer = web.document(origin.asked(about), build).await?;
    let (outside, rows) = words(answer.body(), &["Blob", "BlobPrefix"])
        .map_err(|got| about.protocol("a page of blobs", got))?;
    let next = Some(of(&outside, "NextMarker").to_owned()).filter(|next| !next.is_empty());
    let after = if query.continuation.is_some() { "" } else { query.start_after.as_str() };
    read(about, &rows, after, next)
}

/// The containers of the account.
pub(super) async fn buckets(origin: &Azure, web: &Web) -> Result<Vec<OriginBucket>, OriginError> {
    let about = About::site(&origin.site);
    let (mut buckets, mut token) = (Vec::new(), String::new());
    while buckets.len() < BUCKETS_MAX {
        let mut pairs = vec![("comp", "list")];
        pairs.extend((!token.is_empty()).then_some(("marker", token.as_str())));
        let build = || origin.request(Method::GET, "/", &pairs, &[], Outgoing::default());
        let answer = web.document(origin.asked(about), build).await?;
        let (outside, rows) =
            words(answer.body(), &["Container"]).map_err(|got| about.protocol("containers", got))?;
        let names = rows.iter().filter_map(|row| BucketName::new(of(row, "Name")).ok());
        buckets.extend(names.map(|name| OriginBucket::at(&origin.site, name)));
        let next = of(&outside, "NextMarker").to_owned();
        if next.is_empty() || next == token {
            break;
        }
        token = next;
    }
    Ok(buckets)
}

fn read(
    about: About<'_>,
    rows: &[Words],
    after: &str,
    next: Option<String>,
) -> Result<ListPage, OriginError> {
    let mut page = ListPage { more: next.is_some(), continuation: next, ..ListPage::default() };
    for row in rows.iter().filter(|row| of(row, "Name") > after) {
        if of(row, "") == "BlobPrefix" {
            page.common_prefixes.push(of(row, "Name").to_owned());
            continue;
        }
        let size = of(row, "Content-Length").parse();
        let size =
            size.map_err(|_| about.protocol("a Content-Length in bytes", of(row, "Content-Length")))?;
        match ObjectName::new(of(row, "Name")) {
            Ok(name) => page.entries.push(ListEntry {
                name,
                size,
                etag: Some(plain_etag(of(row, "Etag"))).filter(|etag| !etag.is_empty()),
                last_modified: httpdate::parse_http_date(of(row, "Last-Modified")).ok(),
                storage_class: answer::class(of(row, "AccessTier")),
            }),
            Err(_) => page.refused += 1,
        }
    }
    Ok(page)
}
