//! ListObjectVersions (S3 API reference, "ListObjectVersions").

use weir_types::limits::S3_PAGE_MAX;
use weir_types::{NULL_VERSION, VersionEntry, VersionsPage, VersionsQuery};
use weir_xml::Element;

use super::client::{Ask, Client};
use super::list::{decode, instant, is_encoded};
use super::pages;
use crate::rest::{About, Answer, plain_etag};
use crate::{OriginError, RemoteBucket};

impl Client {
    /// One page. `None` if the origin does not have this call.
    pub(crate) async fn list_versions(
        &self,
        bucket: &RemoteBucket,
        query: &VersionsQuery,
    ) -> Result<Option<VersionsPage>, OriginError> {
        let endpoint = self.route_listing(bucket, &query.prefix).await?;
        let limit = query.limit.clamp(1, endpoint.page.unwrap_or(S3_PAGE_MAX));
        let query = VersionsQuery { limit, ..query.clone() };
        // The response also shows which server this is.
        let Some(first) = self.request_versions(bucket, &query).await? else { return Ok(None) };
        if !endpoint.list_order.walks_directories() {
            return Ok(Some(first));
        }
        let (about, query, first) = (About::bucket(&endpoint, bucket), &query, &first);
        let list = |request: VersionsQuery| -> Answer<'_, VersionsPage> {
            Box::pin(async move {
                if request == *query {
                    return Ok(first.clone());
                }
                let response = self.request_versions(bucket, &request).await?;
                response.ok_or_else(|| about.protocol("a listing of versions", "none"))
            })
        };
        pages::versions::page(&list, about, query).await.map(Some)
    }

    async fn request_versions(
        &self,
        bucket: &RemoteBucket,
        query: &VersionsQuery,
    ) -> Result<Option<VersionsPage>, OriginError> {
        let endpoint = self.route_listing(bucket, &query.prefix).await?;
        let about = About::bucket(&endpoint, bucket);
        let limit = query.limit.to_string();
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
