//! ListMultipartUploads.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::rest::About;
use crate::s3::client::{Ask, Client};
use crate::s3::list::{decode, instant, is_encoded};
use crate::{ListedUpload, OriginError, RemoteBucket};

/// Pages of up to 1,000 uploads that one listing may have.
const PAGES_MAX: usize = 100;
/// Keys whose uploads are listed at a time.
const KEYS_AT_ONCE: usize = 16;

impl Client {
    /// All open uploads of the keys with this prefix.
    pub(crate) async fn list_uploads(
        &self,
        bucket: &RemoteBucket,
        prefix: &str,
    ) -> Result<Vec<ListedUpload>, OriginError> {
        let uploads = self.uploads_below(bucket, prefix).await?;
        if !prefix.is_empty() || !self.route_listing(bucket, prefix).await?.list_order.is_minio() {
            return Ok(uploads);
        }
        // Without a prefix, some versions of MinIO list the uploads of all buckets, whose keys the caller must not see.
        let keys = BTreeSet::from_iter(uploads.into_iter().map(|upload| upload.key));
        let of_key = |key: String| async move { self.uploads_below(bucket, &key).await };
        stream::iter(keys).map(of_key).buffered(KEYS_AT_ONCE).try_concat().await
    }

    async fn uploads_below(
        &self,
        bucket: &RemoteBucket,
        prefix: &str,
    ) -> Result<Vec<ListedUpload>, OriginError> {
        let endpoint = self.route_listing(bucket, prefix).await?;
        let about = About::bucket(&endpoint, bucket);
        let mut uploads = Vec::<ListedUpload>::new();
        for _ in 0..PAGES_MAX {
            let mut query = vec![("uploads", ""), ("encoding-type", "url")];
            query.extend(Some(("prefix", prefix)).filter(|_| !prefix.is_empty()));
            if let Some(last) = uploads.last() {
                query.extend([("key-marker", last.key.as_str()), ("upload-id-marker", last.id.as_str())]);
            }
            let ask = Ask::of_bucket(&bucket.name, &query);
            let page = self.document(&endpoint, about, &ask, "ListMultipartUploadsResult").await?;
            let encoded = page.word_of("EncodingType") == "url"
                && page.all("Upload").all(|row| is_encoded(row.text_of("Key")));
            for row in page.all("Upload") {
                let text = row.text_of("Key");
                let key = if encoded { decode(text) } else { Some(text.to_owned()) };
                uploads.push(ListedUpload {
                    key: key.ok_or_else(|| about.protocol("names in UTF-8", text))?,
                    id: row.word_of("UploadId").to_owned(),
                    initiated: instant(row.word_of("Initiated")),
                });
            }
            if page.word_of("IsTruncated") != "true" {
                return Ok(uploads);
            }
        }
        Err(about.protocol("a listing of uploads that ends", format!("more than {PAGES_MAX} pages")))
    }
}
