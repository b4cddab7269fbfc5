//! Tags of an object (S3 API reference, "GetObjectTagging").

use weir_types::ObjectName;
use weir_xml::Element;

use super::client::{Ask, Client};
use crate::rest::About;
use crate::{OriginError, RemoteBucket};

impl Client {
    /// The object's tags in the origin's order.
    pub(crate) async fn tags(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
    ) -> Result<Vec<(String, String)>, OriginError> {
        let endpoint = self.route(bucket, object.as_str()).await?;
        let about = About::object(&endpoint, bucket, object.as_str());
        let query = Vec::from_iter([("tagging", "")].into_iter().chain(bucket.version_query()));
        let ask = Ask { key: object.as_str(), ..Ask::of_bucket(&bucket.name, &query) };
        let tagging = self.note(bucket, self.document(&endpoint, about, &ask, "Tagging").await)?;
        let pair = |tag: &Element| (tag.text_of("Key").to_owned(), tag.text_of("Value").to_owned());
        Ok(tagging.child("TagSet").map(|set| set.all("Tag").map(pair).collect()).unwrap_or_default())
    }
}
