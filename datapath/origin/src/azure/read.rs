//! The metadata, the bytes and the tags of blobs.

use http::Method;
use weir_types::RangeSpec;
use weir_xml::Element;

use super::{Azure, answer, bucket_path, directories, list, pages};
use crate::backend::{Accepts, Object};
use crate::endpoint::Site;
use crate::rest::{self, About, Opened, Outgoing, Reads, Web};
use crate::{ListPage, ListQuery, OriginBucket, OriginError, OriginObject, RemoteBucket};

impl Reads for Azure {
    fn site(&self) -> &Site {
        &self.site
    }

    async fn buckets(&self, web: &Web) -> Result<Vec<OriginBucket>, OriginError> {
        list::buckets(self, web).await
    }

    async fn look(&self, web: &Web, bucket: &RemoteBucket) -> Result<OriginBucket, OriginError> {
        let about = About::bucket(&self.site, bucket);
        let path = &bucket_path(bucket);
        let ask = |query: &'static [(&'static str, &'static str)]| {
            let build = move || self.request(Method::GET, path, query, &[], Outgoing::default());
            web.document(self.asked(about), build)
        };
        let found = || OriginBucket::at(&self.site, bucket.name.clone());
        // The right to read blobs allows a listing, but not reading the container's properties.
        match ask(&[("restype", "container")]).await {
            Err(refused @ OriginError::Denied { .. }) => {
                match ask(&[("restype", "container"), ("comp", "list"), ("maxresults", "1")]).await {
                    Err(error) if !error.is_absence() => Err(refused),
                    listed => listed.map(|_| found()),
                }
            }
            answer => answer.map(|_| found()),
        }
    }

    async fn page(
        &self,
        web: &Web,
        bucket: &RemoteBucket,
        query: &ListQuery,
        token: Option<&str>,
    ) -> Result<ListPage, OriginError> {
        let mut page = pages::page(self, web, bucket, query, token).await?;
        if token.is_none() && !page.more && page.entries.is_empty() && page.common_prefixes.is_empty() {
            page.entries.extend(directories::listed_marker(self, web, bucket, query).await?);
        }
        Ok(page)
    }

    async fn head(&self, web: &Web, object: Object<'_>) -> Result<OriginObject, OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        let path = self.path_or_directory(web, object).await?;
        let build = || self.request(Method::HEAD, &path, &[], &[], Outgoing::default());
        let response = web.ask(self.asked(about), build).await?;
        answer::facts(about, &response)
    }

    async fn open(
        &self,
        web: &Web,
        object: Object<'_>,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> Result<Opened, OriginError> {
        // Azure has no ranges that count from the end.
        let (range, ends) = match range {
            Some(RangeSpec::Last(n)) => self.last(web, object, n, accepts).await?,
            range => (range, None),
        };
        let if_match = ends.as_deref().or(accepts.only());
        let about = About { if_match, ..About::object(&self.site, object.0, object.1.as_str()) };
        let mut headers = Vec::new();
        headers.extend(range.map(|range| ("range".to_owned(), rest::range_header(range))));
        headers.extend(if_match.map(|etag| ("if-match".to_owned(), format!("\"{etag}\""))));
        let except = accepts.except();
        headers.extend(except.map(|etag| ("if-none-match".to_owned(), format!("\"{etag}\""))));
        let path = self.path_or_directory(web, object).await?;
        let build = || self.request(Method::GET, &path, &[], &headers, Outgoing::default());
        let response = web.ask(self.asked(about), build).await?;
        Opened::new(about, range, answer::facts(about, &response)?, response)
    }

    async fn tags(&self, web: &Web, object: Object<'_>) -> Result<Vec<(String, String)>, OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        let path = self.path_or_directory(web, object).await?;
        let build = || self.request(Method::GET, &path, &[("comp", "tags")], &[], Outgoing::default());
        let answer = match web.document(self.asked(about), build).await {
            Ok(answer) => answer,
            Err(error) => return self.unless_untagged(web, object, error).await.map(|()| Vec::new()),
        };
        if answer.body().is_empty() {
            return Ok(Vec::new());
        }
        let document = Element::parse(answer.body()).map_err(|got| about.protocol("tags", got))?;
        let tags = document.find("TagSet").into_iter().flat_map(|set| set.all("Tag"));
        Ok(tags.map(|tag| (tag.text_of("Key").to_owned(), tag.text_of("Value").to_owned())).collect())
    }
}

impl Azure {
    /// The error of a request about tags, unless Azure has refused it for a blob that has none. Of the data roles, only
    /// the owner's may use tags, and a Data Lake account has no tags at all.
    pub(super) async fn unless_untagged(
        &self,
        web: &Web,
        object: Object<'_>,
        error: OriginError,
    ) -> Result<(), OriginError> {
        let is_refused = matches!(error, OriginError::Denied { .. }) && !error.is_about_credentials();
        if is_refused && self.head(web, object).await?.tags == 0 { Ok(()) } else { Err(error) }
    }

    /// Converts a request for the last `n` bytes into a range from the object's start. Also returns the ETag of the
    /// version whose size was used.
    async fn last(
        &self,
        web: &Web,
        (bucket, object): Object<'_>,
        n: u64,
        accepts: &Accepts,
    ) -> Result<(Option<RangeSpec>, Option<String>), OriginError> {
        let OriginObject { size, etag, .. } = self.head(web, (bucket, object)).await?;
        let place = format!("{}/{object}", bucket.canonical());
        match accepts.only() {
            Some(expected) if etag.as_deref() != Some(expected) => {
                Err(OriginError::Changed { place, expected: expected.to_owned() })
            }
            _ if n == 0 || size == 0 => Err(OriginError::Range { place, size }),
            _ => Ok((Some(RangeSpec::From(size.saturating_sub(n), Some(size - 1))), etag)),
        }
    }
}
