//! ListObjectVersions (S3 API reference, "ListObjectVersions").

use std::collections::BTreeSet;

use weir_types::limits::S3_PAGE_MAX;
use weir_types::{NULL_VERSION, VersionEntry, VersionsPage, VersionsQuery};

use super::client::{Ask, Client};
use super::list::{decode, instant, is_encoded};
use super::xml::Element;
use crate::rest::{About, plain_etag};
use crate::{ListQuery, OriginError, RemoteBucket};

/// Requests for one page of an origin that leaves gaps. Each has a longer prefix than the one before, or passes an empty directory.
const ATTEMPTS_MAX: usize = 64;

impl Client {
    /// One page. `None` if the origin does not have this call.
    pub(crate) async fn list_versions(
        &self,
        bucket: &RemoteBucket,
        query: &VersionsQuery,
    ) -> Result<Option<VersionsPage>, OriginError> {
        let Some(first) = self.request_versions(bucket, query).await? else { return Ok(None) };
        let endpoint = self.route(bucket, "").await?;
        if !endpoint.list_order.walks_directories() {
            return Ok(Some(first));
        }
        // SeaweedFS fills a page in directory order, but continues in byte order. The current keys show where that leaves a gap.
        let current = ListQuery {
            prefix: query.prefix.clone(),
            start_after: query.key_marker.clone(),
            delimiter: Some(query.delimiter.clone()).filter(|text| !text.is_empty()),
            limit: S3_PAGE_MAX,
            continuation: None,
        };
        let current = self.list_page(bucket, &current).await?;
        let objects = current.entries.iter().map(|entry| entry.name.as_str());
        let mut expected =
            BTreeSet::from_iter(objects.chain(current.common_prefixes.iter().map(String::as_str)));
        let checked_until = expected.last().copied().filter(|_| current.more);
        let mut page = first.clone();
        for _ in 0..ATTEMPTS_MAX {
            let Some(prefix) = cut_at_gap(&mut page, &expected) else {
                // Nothing shows a gap behind the last of the current keys.
                if let Some(last) =
                    checked_until.filter(|last| keys(&page).first().is_some_and(|first| first <= last))
                    && page.next.as_ref().is_none_or(|(next, _)| next.as_str() > last)
                {
                    truncate(&mut page, |key| key <= last);
                }
                return Ok(Some(page));
            };
            // A prefix with its delimiter would list the directory's content.
            let stem = prefix.strip_suffix(&query.delimiter).filter(|stem| stem.len() >= query.prefix.len());
            let narrow = VersionsQuery { prefix: stem.unwrap_or(prefix).to_owned(), ..query.clone() };
            page = self.request_versions(bucket, &narrow).await?.unwrap_or_default();
            if page.next.is_none() {
                // The keys that even a complete response lacks have no versions, like an empty directory.
                let listed = keys(&page);
                expected.retain(|key| !key.starts_with(&narrow.prefix) || listed.contains(key));
                page.next = last_marker(&page);
            }
            if page.next.is_none() {
                page = first.clone();
            }
        }
        let got = format!("pages that skip keys after {:?}", query.key_marker);
        Err(About::bucket(&endpoint, bucket).protocol("the versions of every key", got))
    }

    async fn request_versions(
        &self,
        bucket: &RemoteBucket,
        query: &VersionsQuery,
    ) -> Result<Option<VersionsPage>, OriginError> {
        let endpoint = self.route(bucket, "").await?;
        let about = About::bucket(&endpoint, bucket);
        let limit = query.limit.clamp(1, endpoint.page.unwrap_or(S3_PAGE_MAX)).to_string();
        let texts = [
            ("prefix", &query.prefix),
            ("delimiter", &query.delimiter),
            ("key-marker", &query.key_marker),
            ("version-id-marker", &query.version_marker),
        ];
        let mut pairs = vec![("versions", ""), ("encoding-type", "url"), ("max-keys", &limit)];
        pairs.extend(
            texts.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name, text.as_str())),
        );
        let root = self
            .document(&endpoint, about, &Ask::of_bucket(&bucket.name, &pairs), "ListVersionsResult")
            .await;
        match self.note(bucket, root) {
            Ok(root) => match page(about, &root)? {
                VersionsPage { next: Some((key, version)), .. }
                    if key == query.key_marker && version == query.version_marker =>
                {
                    Err(about.protocol("a page that advances", format!("the key marker {key:?} again")))
                }
                page => Ok(Some(page)),
            },
            Err(OriginError::Denied { status: 405 | 501, .. }) => Ok(None),
            // A server that ignores the query sends a plain listing.
            Err(error) if error.to_string().contains("<ListBucketResult>") => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn keys(page: &VersionsPage) -> BTreeSet<&str> {
    page.entries.iter().map(|entry| &entry.name).chain(&page.prefixes).map(String::as_str).collect()
}

/// The markers that continue after the last row.
fn last_marker(page: &VersionsPage) -> Option<(String, String)> {
    let entry = page.entries.last().map(|entry| (entry.name.clone(), entry.version.clone()));
    entry.max(page.prefixes.iter().max().map(|prefix| (prefix.clone(), String::new())))
}

/// Ends a page before the first expected key that it skips. If no row is left, returns the shortest prefix that has this key
/// and none of the rows that took its place.
fn cut_at_gap<'k>(page: &mut VersionsPage, expected: &BTreeSet<&'k str>) -> Option<&'k str> {
    let listed = keys(page);
    let is_covered = |key: &&str| page.next.as_ref().is_none_or(|(last, _)| *key < last.as_str());
    let skipped = expected.iter().copied().take_while(is_covered).find(|key| !listed.contains(key))?;
    let Some(first) = listed.first() else { return Some(skipped) };
    if *first > skipped {
        let mut prefixes = skipped.char_indices().map(|(at, _)| &skipped[..at]);
        return Some(prefixes.find(|prefix| !first.starts_with(prefix)).unwrap_or(skipped));
    }
    truncate(page, |key| key < skipped);
    None
}

fn truncate(page: &mut VersionsPage, is_kept: impl Fn(&str) -> bool) {
    page.entries.retain(|entry| is_kept(&entry.name));
    page.prefixes.retain(|prefix| is_kept(prefix));
    page.next = last_marker(page);
}

fn page(about: About<'_>, root: &Element) -> Result<VersionsPage, OriginError> {
    let rows = || root.children.iter().filter(|row| matches!(row.name.as_str(), "Version" | "DeleteMarker"));
    let prefixes = || root.all("CommonPrefixes").map(|row| row.text_of("Prefix"));
    let encoded = root.word_of("EncodingType") == "url"
        && rows().map(|row| row.text_of("Key")).chain(prefixes()).all(is_encoded);
    let name = |text: &str| match encoded {
        true => decode(text).ok_or_else(|| about.protocol("names in UTF-8", text)),
        false => Ok(text.to_owned()),
    };
    let entry = |row: &Element| {
        let is_marker = row.name == "DeleteMarker";
        let size = if is_marker { Ok(0) } else { row.word_of("Size").parse() };
        let modified = instant(row.word_of("LastModified"))
            .and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        Ok(VersionEntry {
            name: name(row.text_of("Key"))?,
            version: Some(row.word_of("VersionId"))
                .filter(|id| !id.is_empty())
                .unwrap_or(NULL_VERSION)
                .to_owned(),
            is_latest: row.word_of("IsLatest").eq_ignore_ascii_case("true"),
            is_marker,
            size: size.map_err(|_| about.protocol("a Size in bytes", row.word_of("Size")))?,
            etag: plain_etag(row.word_of("ETag")),
            modified_ns: modified.map_or(0, |since| since.as_nanos() as u64),
            storage_class: Some(row.word_of("StorageClass").to_owned()).filter(|class| !class.is_empty()),
        })
    };
    let next = match (root.word_of("IsTruncated").eq_ignore_ascii_case("true"), root.text_of("NextKeyMarker"))
    {
        (false, _) => None,
        (true, "") => return Err(about.protocol("NextKeyMarker in a truncated page", "none")),
        (true, marker) => Some((name(marker)?, root.word_of("NextVersionIdMarker").to_owned())),
    };
    Ok(VersionsPage {
        entries: rows().map(entry).collect::<Result<_, _>>()?,
        prefixes: prefixes().map(name).collect::<Result<_, _>>()?,
        next,
    })
}
