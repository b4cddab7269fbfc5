//! Attached clusters of Weir or AIS, by the AIS API. A gateway redirects requests for objects to a target.
//!
//! The API has no conditions. The identity of an object is its checksum, which this node compares itself.

mod read;
mod write;

use bytes::Bytes;
use http::{HeaderMap, Method};
use serde_json::{Value, json};
use weir_types::{Bucket, BucketName, Namespace, OriginKind, Provider};

use crate::endpoint::{Redirects, Site, canonical};
use crate::rest::{self, About, Asked, Outgoing, Said, Web};
use crate::{OriginConfig, OriginError};

/// One gateway of a cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    site: Site,
}

impl Cluster {
    pub(crate) fn new(config: &OriginConfig) -> Result<Self, OriginError> {
        Ok(Self {
            site: Site::new(config, config.endpoint.trim_end_matches('/'))?.following(Redirects::OwnServers),
        })
    }

    /// The gateway at this URL, with the token that the configuration has for it.
    pub(crate) fn at<'c>(
        mut configured: impl Iterator<Item = &'c OriginConfig>,
        url: &str,
    ) -> Result<Self, OriginError> {
        let kind = OriginKind::Cluster;
        let found =
            configured.find(|origin| origin.kind == kind && canonical(&origin.endpoint) == canonical(url));
        Self::new(found.unwrap_or(&OriginConfig::anonymous(kind, url)))
    }

    /// The cluster map in JSON.
    pub(crate) async fn map(&self, web: &Web) -> Result<Vec<u8>, OriginError> {
        let build = || rest::for_bytes(self.site.request(Method::GET, "/v1/daemon?what=smap"), None);
        Ok(web.document(self.asked(About::site(&self.site)), build).await?.into_body())
    }

    /// The buckets whose objects the cluster has itself.
    pub(crate) async fn own_buckets(&self, web: &Web) -> Result<Vec<Bucket>, OriginError> {
        let about = About::site(&self.site);
        let rows: Option<Vec<Value>> =
            about.json(&self.list(web, about, "/v1/buckets?provider=ais", Value::Null).await?)?;
        let bucket = |row: Value| {
            let [uuid, name] =
                ["uuid", "name"].map(|part| row["namespace"][part].as_str().unwrap_or_default());
            let namespace = Namespace::parse(&format!("#{name}")).filter(|_| uuid.is_empty())?;
            Some(Bucket {
                provider: Provider::Ais,
                namespace,
                name: BucketName::new(row["name"].as_str()?).ok()?,
            })
        };
        Ok(rows.into_iter().flatten().filter_map(bucket).collect())
    }

    /// The answer to the action `list`.
    async fn list(
        &self,
        web: &Web,
        about: About<'_>,
        target: &str,
        value: Value,
    ) -> Result<Vec<u8>, OriginError> {
        let body = Bytes::from(json!({ "action": "list", "value": value }).to_string());
        let build = || {
            let request = self.site.request(Method::GET, target).header("content-type", "application/json");
            request.header("content-length", body.len()).body(Outgoing::memory(body.clone()))
        };
        Ok(web.document(self.asked(about), build).await?.into_body())
    }

    fn asked<'a>(&'a self, about: About<'a>) -> Asked<'a> {
        Asked { site: &self.site, about, said }
    }
}

/// Path and query of a bucket or an object. They omit the alias of the attached cluster, which only this cluster knows.
fn target(about: About<'_>) -> Result<String, OriginError> {
    let bucket = about.bucket.ok_or_else(|| about.absent())?;
    let path = match about.object {
        "" => format!("/v1/buckets/{}", bucket.name),
        object => format!("/v1/objects/{}/{}", bucket.name, about.path(object)?),
    };
    Ok(match bucket.namespace.name.as_str() {
        "" => format!("{path}?provider=ais"),
        name => format!("{path}?provider=ais&namespace=%40%23{name}"),
    })
}

/// The identity of an object. If the cluster got the object from a cloud, this is the cloud's ETag: the object has no
/// checksum until the cluster has cached it.
fn identity(head: &HeaderMap) -> Option<String> {
    let is_cached = custom(head).any(|(name, value)| name == "source" && Provider::parse(&value).is_some());
    let of_cloud = rest::text(head, "etag").filter(|_| is_cached).map(|etag| rest::plain_etag(&etag));
    let by_version = || rest::text(head, "ais-version").map(|version| format!("v{version}"));
    of_cloud.or_else(|| rest::text(head, "ais-checksum-value")).or_else(by_version)
}

/// The pairs of custom metadata.
fn custom(head: &HeaderMap) -> impl Iterator<Item = (String, String)> {
    head.get_all("ais-custom-md").iter().filter_map(|pair| {
        let (name, value) = std::str::from_utf8(pair.as_bytes()).ok()?.split_once('=')?;
        Some((name.to_owned(), value.to_owned()))
    })
}

fn said(head: &HeaderMap, body: &[u8]) -> Said {
    // The answer to a HEAD has no body, so its error document is in a header field.
    let document = head.get("hdr-error").map_or(body, |field| field.as_bytes());
    let document: Value = rest::from_json(document).unwrap_or_default();
    let is_bucket = document["tcode"].as_str().is_some_and(|code| code.ends_with("BckNotFound"));
    Said::new(if is_bucket { "NoSuchBucket" } else { "" }, document["message"].as_str().unwrap_or_default())
}
