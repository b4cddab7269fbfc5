//! Get-batch (`/v1/ml/moss`): many objects, members and ranges in one archive, in the order of the request.

use std::sync::Arc;

use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use weir_http::{Method, percent_decode};
use weir_types::{Bucket, ObjectName, Provider, RangeError};

use crate::archive::member_path;
use crate::direct::Version;
use crate::query::{self, parse_uname};
use crate::{AisError, Cname, Marker, Query};

/// Directory in the archive for items that could not be read.
const MISSING: &str = "__404__";
/// The largest hint about placement (`coloc`).
const COLOCATION_MAX: u64 = 2;

/// The head of a get-batch request. Shards serve it: the control core never sees one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchRoute {
    /// The bucket of items that name none.
    pub bucket: Option<Bucket>,
    /// The gateway's mark, if a gateway redirected the request.
    pub marker: Option<Marker>,
}

impl BatchRoute {
    /// Whether a path belongs to get-batch.
    pub fn claims(path: &str) -> bool {
        path.strip_prefix("/v1/ml/moss").is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Reads a request whose path belongs to get-batch. `path` and `query` are as received.
    pub fn read(method: Method, path: &str, query: &str) -> Result<Self, AisError> {
        if method != Method::Get {
            return Err(AisError::Method { method: method.as_str(), allow: "GET" });
        }
        let query = Query::parse(query)?;
        if let Some(hint) = query.text("coloc") {
            colocation(hint.parse().ok(), &hint)?;
        }
        let rest = path.strip_prefix("/v1/ml/moss").unwrap_or_default().trim_matches('/');
        let name = rest.split('/').next().filter(|name| !name.is_empty());
        let bucket = name.map(|name| query.bucket(&percent_decode(name)?)).transpose()?;
        Ok(Self { bucket, marker: query.marker() })
    }
}

fn colocation(hint: Option<u64>, text: &str) -> Result<(), AisError> {
    match hint {
        Some(0..=COLOCATION_MAX) => Ok(()),
        _ => Err(AisError::Bad(format!("invalid coloc {text:?}: expected 0 to {COLOCATION_MAX}"))),
    }
}

/// The part of an item that a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ItemRange {
    /// First byte.
    pub start: u64,
    /// Number of bytes; `None` for all up to the end.
    pub len: Option<u64>,
}

impl ItemRange {
    /// The part of the range that lies within an item of `size` bytes.
    pub fn clip(self, size: u64) -> weir_types::ByteRange {
        let start = self.start.min(size);
        weir_types::ByteRange { start, len: self.len.unwrap_or(u64::MAX).min(size - start) }
    }

    /// Resolves the range for an item of `size` bytes. Unlike a `Range` header, it must not reach past the item's end.
    pub fn resolve(self, size: u64) -> Result<weir_types::ByteRange, RangeError> {
        let outside = RangeError::Unsatisfiable { size };
        let left = size.checked_sub(self.start).filter(|left| *left > 0).ok_or(outside)?;
        let len = self.len.unwrap_or(left);
        if len > left { Err(outside) } else { Ok(weir_types::ByteRange { start: self.start, len }) }
    }
}

/// One item of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchItem {
    /// Its bucket.
    pub bucket: Arc<Bucket>,
    /// Its object.
    pub object: ObjectName,
    /// Path of a member, as the client sent it, if the object is an archive and a member is asked for.
    pub archpath: Option<String>,
    /// Whether that path is exactly the member's name. AIS clients may put the archive's name before it.
    pub is_verbatim: bool,
    /// The wanted range of the object or of the member; `None` for all of it.
    pub range: Option<ItemRange>,
    /// Text that the client wants back.
    pub opaque: Option<String>,
    /// The version that the object must still have. Only jobs ask for one.
    pub version: Option<String>,
    /// The same, in a direct batch.
    pub pinned: Option<Version>,
    /// The crc32c of the requested range of the object. Only jobs and direct batches set this field.
    pub crc32c: Option<u32>,
}

impl BatchItem {
    /// A whole object, of any version.
    pub fn whole(bucket: Arc<Bucket>, object: ObjectName) -> Self {
        let (archpath, is_verbatim, range, opaque, version, pinned, crc32c) = Default::default();
        Self { bucket, object, archpath, is_verbatim, range, opaque, version, pinned, crc32c }
    }

    /// The path of the member within the archive.
    pub fn member(&self) -> Option<&str> {
        let path = self.archpath.as_deref()?;
        // The path was validated when the request was parsed.
        Some(if self.is_verbatim { path } else { member_path(path, &self.object).unwrap_or(path) })
    }

    /// The item's name in the archive. `bare` leaves out the bucket, and `found` says whether the item could be read.
    pub fn name(&self, bare: bool, found: bool) -> String {
        let mut name = String::new();
        if !found {
            name += MISSING;
            name.push('/');
        }
        if !bare {
            name += self.bucket.name.as_str();
            name.push('/');
        }
        name += self.object.as_str();
        if let Some(path) = &self.archpath {
            // Clients look for exactly this name.
            if !path.starts_with('/') {
                name.push('/');
            }
            name += path;
        }
        name
    }
}

/// A get-batch request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BatchRequest {
    /// The items, in the order of the answer; at least one.
    pub items: Vec<BatchItem>,
    /// MIME type of the archive; empty for tar.
    pub mime: String,
    /// Answer items that cannot be read with an empty file, instead of failing (`coer`).
    pub skips_errors: bool,
    /// Leave out the bucket in the names of the archive (`onob`).
    pub bare_names: bool,
    /// Send only the archive, without a description of its items (`strm`).
    pub streamed: bool,
    /// Compare cached copies with their origins first, except for items that name a version.
    pub latest: bool,
    /// Whether the client chose this node by its map, and can read a hot object from another one.
    pub is_routed: bool,
}

/// An item as JSON. Nodes send it to each other, too.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct ItemJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    objname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    provider: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    uname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    archpath: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    opaque: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    weir_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    weir_crc32c: Option<u32>,
}

/// The fields of a request.
#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "lowercase")]
enum Field {
    In,
    Mime,
    Coer,
    Onob,
    Strm,
    Coloc,
    #[serde(other)]
    Other,
}

impl BatchRequest {
    /// Reads a request body. `otherwise` is the bucket of items that name none.
    pub fn read(body: &[u8], otherwise: Option<&Bucket>) -> Result<Self, AisError> {
        let mut reader = ItemReader { buckets: Buckets { otherwise, last: None }, refusal: None };
        let mut json = serde_json::Deserializer::from_slice(body);
        let read =
            json.deserialize_map(RequestReader(&mut reader)).and_then(|read| json.end().map(|()| read));
        let unreadable = |error| AisError::Bad(format!("failed to read get-batch request: {error}"));
        let (request, hint) = read.map_err(|error| reader.refusal.unwrap_or_else(|| unreadable(error)))?;
        if let Some(hint) = hint {
            colocation(Some(hint), &hint.to_string())?;
        }
        if request.items.is_empty() {
            return Err(AisError::Bad("get-batch: expected at least one item in \"in\"".into()));
        }
        Ok(request)
    }

    /// Writes the body of a request that asks another node for the `items` that it owns.
    pub fn body_of<'i>(items: impl Iterator<Item = &'i BatchItem>) -> Vec<u8> {
        let item = |item: &BatchItem| ItemJson {
            uname: Some(item.bucket.uname(item.object.as_str())),
            archpath: item.archpath.clone(),
            start: item.range.map(|range| range.start as i64),
            length: item.range.map(|range| range.len.map_or(-1, |len| len as i64)),
            weir_version: item.version.clone(),
            weir_crc32c: item.crc32c,
            ..ItemJson::default()
        };
        let mut body = br#"{"in":["#.to_vec();
        for (number, json) in items.map(item).enumerate() {
            body.extend((number > 0).then_some(b','));
            body.extend(crate::json(&json));
        }
        body.extend(b"]}");
        body
    }
}

/// Reads a request, and its hint about placement.
struct RequestReader<'r, 'b>(&'r mut ItemReader<'b>);

impl<'de> Visitor<'de> for RequestReader<'_, '_> {
    type Value = (BatchRequest, Option<u64>);

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut request, mut hint) = (BatchRequest::default(), None);
        while let Some(field) = map.next_key()? {
            match field {
                Field::In => request.items = map.next_value_seed(&mut *self.0)?,
                Field::Mime => request.mime = map.next_value::<Option<String>>()?.unwrap_or_default(),
                Field::Coer => request.skips_errors = map.next_value::<Option<bool>>()? == Some(true),
                Field::Onob => request.bare_names = map.next_value::<Option<bool>>()? == Some(true),
                Field::Strm => request.streamed = map.next_value::<Option<bool>>()? == Some(true),
                Field::Coloc => hint = map.next_value()?,
                Field::Other => map.next_value::<IgnoredAny>().map(drop)?,
            }
        }
        Ok((request, hint))
    }
}

/// Checks each item as soon as it is parsed. A list of unchecked items could take 70 times the memory of its text.
struct ItemReader<'b> {
    buckets: Buckets<'b>,
    /// Why an item was refused.
    refusal: Option<AisError>,
}

impl<'de> DeserializeSeed<'de> for &mut ItemReader<'_> {
    type Value = Vec<BatchItem>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut ItemReader<'_> {
    type Value = Vec<BatchItem>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list of items")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element::<ItemJson>()? {
            let item = item.read(&mut self.buckets);
            items.push(item.map_err(|refusal| A::Error::custom(self.refusal.insert(refusal)))?);
        }
        Ok(items)
    }
}

/// The buckets of the items. Consecutive items usually name the same bucket, and then share one `Arc`.
struct Buckets<'b> {
    otherwise: Option<&'b Bucket>,
    last: Option<Arc<Bucket>>,
}

impl Buckets<'_> {
    fn shared(&mut self, bucket: Bucket) -> Arc<Bucket> {
        match &self.last {
            Some(last) if **last == bucket => last.clone(),
            _ => self.last.insert(Arc::new(bucket)).clone(),
        }
    }
}

impl ItemJson {
    fn read(self, buckets: &mut Buckets<'_>) -> Result<BatchItem, AisError> {
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        let name = self.objname.unwrap_or_default();
        let (bucket, name) = match (given(self.uname), given(self.bucket)) {
            (Some(uname), _) => {
                // The SDK names only the bucket in this way.
                let (bucket, in_uname) = parse_uname(&uname)?;
                (bucket, if in_uname.is_empty() { name } else { in_uname.to_owned() })
            }
            (None, Some(bucket)) => {
                let provider = match given(self.provider) {
                    Some(text) => query::provider(&text)?,
                    None => Provider::default(),
                };
                (Bucket::global(provider, weir_types::BucketName::new(bucket)?), name)
            }
            (None, None) => {
                let missing =
                    || AisError::Bad(format!("get-batch: expected a bucket for {name:?}, or one in the URL"));
                (buckets.otherwise.cloned().ok_or_else(missing)?, name)
            }
        };
        let object = ObjectName::new(name)?;
        let archpath = given(self.archpath);
        if let Some(path) = &archpath {
            member_path(path, &object)?;
        }
        let range = match (self.start.unwrap_or(0), self.length.unwrap_or(0)) {
            (0, 0) => None,
            (start @ 0.., len @ 1..) => Some(ItemRange { start: start as u64, len: Some(len as u64) }),
            (start @ 0.., -1) => Some(ItemRange { start: start as u64, len: None }),
            _ => {
                let object = Cname::new(&bucket, &object);
                return Err(AisError::Range { object, error: RangeError::Malformed, size: 0 });
            }
        };
        let (bucket, opaque) = (buckets.shared(bucket), given(self.opaque));
        let (version, crc32c) = (given(self.weir_version), self.weir_crc32c);
        Ok(BatchItem { archpath, range, opaque, version, crc32c, ..BatchItem::whole(bucket, object) })
    }
}

/// The description of one item in an answer that is not streamed (see [`BatchRequest::streamed`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BatchOut<'i> {
    objname: &'i str,
    #[serde(skip_serializing_if = "Option::is_none")]
    archpath: Option<&'i str>,
    bucket: &'i str,
    provider: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    opaque: Option<&'i str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    err_msg: Option<String>,
    size: u64,
}

impl<'i> BatchOut<'i> {
    /// Describes an item: its size, or why it could not be read.
    pub fn new(item: &'i BatchItem, found: Result<u64, String>) -> Self {
        let (size, err_msg) = match found {
            Ok(size) => (size, None),
            Err(why) => (0, Some(why)),
        };
        Self {
            objname: item.object.as_str(),
            archpath: item.archpath.as_deref(),
            bucket: item.bucket.name.as_str(),
            provider: item.bucket.provider.as_str(),
            opaque: item.opaque.as_deref(),
            err_msg,
            size,
        }
    }
}

/// The first part of a buffered answer.
#[derive(Debug, Clone, Serialize)]
pub struct BatchResponse<'i> {
    /// ID of the batch.
    pub uuid: &'i str,
    /// The items, in the order of the request.
    pub out: Vec<BatchOut<'i>>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_types::BucketName;

    use super::*;

    fn read(body: serde_json::Value) -> Result<BatchRequest, AisError> {
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        BatchRequest::read(body.to_string().as_bytes(), Some(&bucket))
    }

    #[test]
    fn paths() {
        for (path, expected) in
            [("/v1/ml/moss", true), ("/v1/ml/moss/b", true), ("/v1/ml/mossy", false), ("/v1/ml", false)]
        {
            assert_eq!(BatchRoute::claims(path), expected, "{path}");
        }
        let route = |path: &str, query: &str| {
            BatchRoute::read(Method::Get, path, query).map(|r| r.bucket.map(|b| b.to_string()))
        };
        assert_eq!(route("/v1/ml/moss", ""), Ok(None));
        assert_eq!(route("/v1/ml/moss/b", "provider=aws&coloc=1"), Ok(Some("s3://b".into())));
        assert_eq!(route("/v1/ml/moss/b/x/y/1", ""), Ok(Some("ais://b".into())));
        assert!(route("/v1/ml/moss/b", "coloc=3").is_err() && route("/v1/ml/moss/b", "coloc=x").is_err());
        assert_eq!(BatchRoute::read(Method::Put, "/v1/ml/moss", "").unwrap_err().status(), 405);
    }

    #[test]
    fn requests_of_clients() {
        let request = read(json!({
            "in": [
                {"objname": "a.tar", "bucket": "c", "provider": "s3", "archpath": "a.tar/x", "opaque": "QQ=="},
                {"objname": "o", "bucket": null, "start": 5, "length": -1},
                {"objname": "ignored", "uname": "aws/@#/d/dir/o", "start": 0, "length": 7},
            ],
            "mime": ".tgz", "coer": true, "onob": false, "strm": true, "coloc": 2, "more": 1
        }))
        .unwrap();
        let names: Vec<String> = request.items.iter().map(|item| item.name(false, true)).collect();
        assert_eq!(names, ["c/a.tar/a.tar/x", "b/o", "d/dir/o"]);
        assert_eq!(request.items[0].name(true, false), "__404__/a.tar/a.tar/x");
        assert_eq!(request.items[0].member(), Some("x"));
        assert_eq!(request.items[1].range, Some(ItemRange { start: 5, len: None }));
        assert_eq!(request.items[2].range, Some(ItemRange { start: 0, len: Some(7) }));
        assert_eq!(request.items[2].bucket.to_string(), "s3://d");
        assert!(request.skips_errors && request.streamed && !request.bare_names && request.mime == ".tgz");
        // The body that one node sends to another must parse back to the same items.
        let again = BatchRequest::read(&BatchRequest::body_of(request.items.iter()), None).unwrap();
        let plain = |item: &BatchItem| BatchItem { opaque: None, ..item.clone() };
        assert_eq!(again.items, request.items.iter().map(plain).collect::<Vec<_>>());

        let out = BatchOut::new(&request.items[0], Err("gone".into()));
        assert_eq!(
            serde_json::to_value(BatchResponse { uuid: "u", out: vec![out] }).unwrap(),
            json!({"uuid": "u", "out": [{"objname": "a.tar", "archpath": "a.tar/x", "bucket": "c", "provider": "aws",
                                         "opaque": "QQ==", "err_msg": "gone", "size": 0}]})
        );
    }

    #[test]
    fn requests_that_are_refused() {
        for (body, status) in [
            (json!({"in": []}), 400),
            (json!({}), 400),
            (json!({"in": [{"objname": ""}]}), 400),
            (json!({"in": [{"objname": "o", "start": -1, "length": 1}]}), 416),
            (json!({"in": [{"objname": "o", "start": 1}]}), 416),
            (json!({"in": [{"objname": "o", "length": -2}]}), 416),
            (json!({"in": [{"objname": "o", "archpath": "../x"}]}), 400),
            (json!({"in": [{"objname": "o"}], "coloc": 3}), 400),
            (json!({"in": [{"objname": "o", "provider": "x", "bucket": "b"}]}), 400),
        ] {
            assert_eq!(read(body.clone()).unwrap_err().status(), status, "{body}");
        }
        assert!(BatchRequest::read(br#"{"in":[{"objname":"o"}]}"#, None).is_err());
    }

    #[test]
    fn ranges_lie_inside() {
        let resolve =
            |start, len, size| ItemRange { start, len }.resolve(size).map(|r| (r.start, r.len)).ok();
        assert_eq!(resolve(2, Some(3), 5), Some((2, 3)));
        assert_eq!(resolve(2, None, 5), Some((2, 3)));
        assert_eq!(resolve(2, Some(4), 5), None);
        assert_eq!(resolve(5, None, 5), None);
        assert_eq!(resolve(0, None, 0), None);
    }
}
