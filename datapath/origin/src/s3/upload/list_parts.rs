//! ListParts.

use http::Method;
use weir_types::limits::PARTS_MAX;
use weir_xml::Element;

use super::{checksum_in, modified_in};
use crate::backend::Object;
use crate::rest::{About, plain_etag};
use crate::s3::client::{Ask, Client};
use crate::{ListedPart, OriginError};

impl Client {
    /// All parts of an upload, by number.
    pub(crate) async fn list_parts(
        &self,
        (bucket, object): Object<'_>,
        upload: &str,
    ) -> Result<Vec<ListedPart>, OriginError> {
        let endpoint = self.route(bucket, object.as_str()).await?;
        let about = About::object(&endpoint, bucket, object.as_str());
        let mut parts = Vec::<ListedPart>::new();
        let last = |parts: &[ListedPart]| parts.last().map_or(0, |part| part.number);
        loop {
            let before = last(&parts);
            let marker = before.to_string();
            let query = [("part-number-marker", marker.as_str()), ("uploadId", upload)];
            let ask = Ask { query: &query, ..Ask::of_object(Method::GET, &bucket.name, object, Vec::new()) };
            let page = self.note(bucket, self.document(&endpoint, about, &ask, "ListPartsResult").await)?;
            for element in page.all("Part") {
                let part =
                    listed(element).filter(|part| (last(&parts) + 1..=PARTS_MAX).contains(&part.number));
                parts.push(part.ok_or_else(|| about.protocol("ascending parts with sizes", "another part"))?);
            }
            if page.word_of("IsTruncated") != "true" {
                return Ok(parts);
            }
            if last(&parts) == before {
                return Err(about.protocol("a list of parts that advances", "an empty page"));
            }
        }
    }
}

fn listed(part: &Element) -> Option<ListedPart> {
    Some(ListedPart {
        number: part.word_of("PartNumber").parse().ok()?,
        size: part.word_of("Size").parse().ok()?,
        etag: plain_etag(part.word_of("ETag")),
        modified: modified_in(part),
        checksum: checksum_in(part),
    })
}
