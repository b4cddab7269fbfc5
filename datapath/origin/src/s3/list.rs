//! Listings: ListObjectsV2 (S3 API reference, "ListObjectsV2") and ListBuckets.

use std::time::SystemTime;

use http::Method;
use percent_encoding::percent_decode_str;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use weir_types::limits::S3_PAGE_MAX;
use weir_types::{BucketName, ObjectName, Provider};
use weir_xml::Element;

use super::client::{Ask, Client, Rows};
use super::pages::Server;
use crate::backend::Listed;
use crate::endpoint::Endpoint;
use crate::rest::{About, Answer, plain_etag};
use crate::{ListEntry, ListPage, ListQuery, OriginBucket, OriginError, RemoteBucket};

impl Client {
    pub(crate) async fn list_page(
        &self,
        bucket: &RemoteBucket,
        query: &ListQuery,
    ) -> Result<ListPage, OriginError> {
        let endpoint = self.route_listing(bucket, &query.prefix).await?;
        let about = About::bucket(&endpoint, bucket);
        let list =
            |request| -> Answer<'_, ListPage> { Box::pin(self.list_objects(&endpoint, bucket, request)) };
        let rows_max = endpoint.page.unwrap_or(S3_PAGE_MAX);
        if crate::quota::is_limited() {
            let mut page = list(ListQuery { limit: query.limit.clamp(1, rows_max), ..query.clone() }).await?;
            page.entries.sort_by(|a, b| a.name.as_str().cmp(b.name.as_str()));
            return Ok(page);
        }
        Server { list: &list, order: &endpoint.list_order, rows_max, about }.page(query).await
    }

    /// Sends one ListObjectsV2 request. The rows are in the server's order.
    async fn list_objects(
        &self,
        endpoint: &Endpoint,
        bucket: &RemoteBucket,
        query: ListQuery,
    ) -> Result<ListPage, OriginError> {
        let (about, limit) = (About::bucket(endpoint, bucket), query.limit.to_string());
        let mut pairs = vec![("list-type", "2"), ("encoding-type", "url"), ("max-keys", &limit)];
        pairs.extend((!query.prefix.is_empty()).then_some(("prefix", query.prefix.as_str())));
        pairs.extend(query.delimiter.as_deref().map(|d| ("delimiter", d)));
        match &query.continuation {
            Some(token) => pairs.push(("continuation-token", token)),
            None if query.start_after.is_empty() => {}
            None => pairs.push(("start-after", &query.start_after)),
        }
        let ask = Ask::of_bucket(&bucket.name, &pairs);
        let document = self.document_with_rows(endpoint, about, &ask, "ListBucketResult").await;
        page(about, self.note(bucket, document)?)
    }

    pub(crate) async fn list_buckets(
        &self,
        provider: Provider,
        listed: Listed,
    ) -> Result<Vec<OriginBucket>, OriginError> {
        let endpoints: Vec<_> =
            self.core.endpoints.iter().filter(|e| e.provider == provider).cloned().collect();
        let (mut buckets, mut failure, mut answers) = (Vec::<OriginBucket>::new(), None, 0);
        for endpoint in &endpoints {
            match self.buckets_of(endpoint).await {
                Ok(found) => {
                    answers += 1;
                    // If two origins have a bucket of the same name, only the first is ever used.
                    buckets.extend(found);
                }
                Err(error) if listed == Listed::ByAll => return Err(error),
                Err(error @ OriginError::Denied { status: 401 | 403, .. }) => {
                    tracing::debug!(%error, "buckets of an origin are not listed");
                    answers += 1;
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        match failure {
            Some(error) if answers == 0 => Err(error),
            _ => {
                buckets.sort_by(|a, b| a.name.cmp(&b.name));
                buckets.dedup_by(|b, a| a.name == b.name);
                Ok(buckets)
            }
        }
    }

    async fn buckets_of(&self, endpoint: &Endpoint) -> Result<Vec<OriginBucket>, OriginError> {
        let ask = Ask {
            method: Method::GET,
            bucket: None,
            key: "",
            query: &[],
            headers: vec![],
            accepts_gzip: false,
        };
        let about = About::site(endpoint);
        endpoint.ready(None, self.core.shared.config.throttled_max).await?;
        let root = self.document(endpoint, about, &ask, "ListAllMyBucketsResult").await?;
        let bucket = |b: &Element| {
            Some(OriginBucket {
                provider: endpoint.provider,
                // A bucket with a name that Weir does not allow could not be read either.
                name: BucketName::new(b.word_of("Name")).ok()?,
                endpoint: endpoint.url.clone(),
                region: match b.word_of("BucketRegion") {
                    "" => endpoint.region.clone(),
                    region => region.to_owned(),
                },
                created: instant(b.word_of("CreationDate")),
            })
        };
        Ok(root
            .child("Buckets")
            .map(|list| list.all("Bucket").filter_map(bucket).collect())
            .unwrap_or_default())
    }
}

/// An object of a page. Only the page's end tells whether its key is encoded.
struct Row {
    key: String,
    /// The error has the text that is no size.
    size: Result<u64, String>,
    etag: Option<String>,
    last_modified: Option<SystemTime>,
    storage_class: Option<String>,
}

impl Rows for Vec<Row> {
    fn take(&mut self, child: &Element) -> bool {
        if child.name != "Contents" {
            return false;
        }
        let size = child.word_of("Size");
        self.push(Row {
            key: child.text_of("Key").to_owned(),
            size: size.parse().map_err(|_| size.to_owned()),
            etag: Some(plain_etag(child.word_of("ETag"))).filter(|e| !e.is_empty()),
            last_modified: instant(child.word_of("LastModified")),
            storage_class: Some(child.word_of("StorageClass").to_owned()).filter(|c| !c.is_empty()),
        });
        true
    }
}

fn page(about: About<'_>, (root, rows): (Element, Vec<Row>)) -> Result<ListPage, OriginError> {
    let prefixes: Vec<_> = root.all("CommonPrefixes").map(|c| c.text_of("Prefix")).collect();
    // Some servers confirm `encoding-type=url` and then send names that are not encoded.
    let encoded = root.word_of("EncodingType") == "url"
        && rows.iter().map(|row| row.key.as_str()).chain(prefixes.iter().copied()).all(is_encoded);
    let has_escapes = |text: &str| encoded && text.bytes().any(|b| b == b'%' || b == b'+');
    let name = |text: String| if has_escapes(&text) { decode(&text) } else { Some(text) };

    let mut page =
        ListPage { more: root.word_of("IsTruncated").eq_ignore_ascii_case("true"), ..ListPage::default() };
    page.continuation = root.child("NextContinuationToken").map(|t| t.text.clone()).filter(|_| page.more);
    if page.more && page.continuation.is_none() {
        return Err(about.protocol("NextContinuationToken in a truncated page", "none"));
    }
    page.entries.reserve(rows.len());
    for Row { key, size, etag, last_modified, storage_class } in rows {
        let size = size.map_err(|text| about.protocol("a Size in bytes", text))?;
        match name(key).and_then(|key| ObjectName::new(key).ok()) {
            Some(name) => page.entries.push(ListEntry { name, size, etag, last_modified, storage_class }),
            None => page.refused += 1,
        }
    }
    page.common_prefixes = prefixes.into_iter().map(str::to_owned).filter_map(name).collect();
    Ok(page)
}

pub(super) fn is_encoded(text: &str) -> bool {
    let bytes = text.as_bytes();
    let hex = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_hexdigit);
    bytes.iter().enumerate().all(|(at, b)| b.is_ascii_graphic() && (*b != b'%' || hex(at + 1) && hex(at + 2)))
}

/// Decodes `encoding-type=url`, which is form encoding: a plus stands for a space.
pub(super) fn decode(text: &str) -> Option<String> {
    percent_decode_str(&text.replace('+', " ")).decode_utf8().ok().map(|s| s.into_owned())
}

pub(super) fn instant(text: &str) -> Option<SystemTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok().map(SystemTime::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &str) -> Result<ListPage, OriginError> {
        let xml = format!("<ListBucketResult>{body}</ListBucketResult>");
        let about = About { endpoint: "http://h", bucket: None, object: "", if_match: None };
        page(about, Rows::parse(xml.as_bytes()).unwrap())
    }

    fn check(body: &str, expected: Result<(&[&str], &[&str], bool), ()>) {
        let got = read(body);
        match (&got, expected) {
            (Ok(page), Ok((names, prefixes, more))) => {
                assert_eq!(page.entries.iter().map(|e| e.name.as_str()).collect::<Vec<_>>(), names);
                assert_eq!(
                    (page.common_prefixes.as_slice(), page.more),
                    (&*prefixes.iter().map(|p| (*p).to_owned()).collect::<Vec<_>>(), more)
                );
            }
            (Err(_), Err(())) => {}
            _ => panic!("{got:?} {body}"),
        }
    }

    #[test]
    fn pages_are_read() {
        let entry =
            |k: &str| format!("<Contents><Key>{k}</Key><Size>3</Size><ETag>&quot;e&quot;</ETag></Contents>");
        let dir = |p: &str| format!("<CommonPrefixes><Prefix>{p}</Prefix></CommonPrefixes>");
        let encoded = |b: &str| format!("<EncodingType>url</EncodingType>{b}");
        check("", Ok((&[], &[], false)));
        check(&entry("a+b%2f"), Ok((&["a+b%2f"], &[], false)));
        check(&encoded(&entry("a+b%2F%2B%01")), Ok((&["a b/+\u{1}"], &[], false)));
        check(&encoded(&(entry("a b") + &entry("c+d"))), Ok((&["a b", "c+d"], &[], false)));
        check(
            &(entry(" a") + &dir("d/") + &entry("e") + &dir("f/")),
            Ok((&[" a", "e"], &["d/", "f/"], false)),
        );
        let token = "<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>";
        check(&format!("{token}{}", entry("a//../b")), Ok((&["a//../b"], &[], true)));
        check("<IsTruncated>true</IsTruncated>", Err(()));
        check("<Contents><Key>a</Key><Size>x</Size></Contents>", Err(()));
    }

    #[test]
    fn entries_have_their_etag_and_storage_class() {
        let check = |fields: &str, etag: Option<&str>, class: Option<&str>| {
            let page = read(&format!("<Contents><Key>k</Key><Size> 1\n</Size>{fields}</Contents>")).unwrap();
            let entry = &page.entries[0];
            assert_eq!((entry.etag.as_deref(), entry.storage_class.as_deref()), (etag, class), "{fields}");
        };
        check("", None, None);
        check("<ETag/><StorageClass/>", None, None);
        check("<ETag>&#34;e-2&#34;</ETag><StorageClass>GLACIER</StorageClass>", Some("e-2"), Some("GLACIER"));
    }

    #[test]
    fn a_row_inherits_nothing_from_the_one_before() {
        let full = "<Contents><Key>a</Key><Owner><ID>o</ID></Owner><Size>1</Size><ETag>e</ETag></Contents>";
        let page = read(&format!("{full}<Contents><Size>2</Size><Key>b</Key></Contents>{full}")).unwrap();
        let rows = Vec::from_iter(page.entries.iter().map(|e| (e.name.as_str(), e.size, e.etag.as_deref())));
        assert_eq!(rows, [("a", 1, Some("e")), ("b", 2, None), ("a", 1, Some("e"))]);
    }

    #[test]
    fn invalid_names_are_counted() {
        let key = "k".repeat(1025);
        let page = read(&format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>")).unwrap();
        assert_eq!((page.entries.len(), page.refused), (0, 1));
    }
}
