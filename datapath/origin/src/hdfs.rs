//! HDFS by its HTTP interface, WebHDFS. Each directory below the endpoint is a bucket, which can only be read.
//!
//! HDFS has no ETags and no conditions. The identity of a file is its ID, time and length, and it is compared before
//! and after the file is opened.

use std::time::{Duration, UNIX_EPOCH};

use http::{HeaderMap, Request};
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;
use serde_json::Value;
use weir_types::{BucketName, ByteRange, RangeSpec};

use crate::backend::{Accepts, Object};
use crate::endpoint::{QUERY, Redirects, Site};
use crate::rest::{self, About, Asked, Built, Entry, Opened, Reads, Said, Tree, Wanted, Web, Writes};
use crate::{
    Credentials, ListPage, ListQuery, OriginBucket, OriginConfig, OriginError, OriginObject, RemoteBucket,
};

/// The path of the interface.
const API: &str = "/webhdfs/v1";

/// One name node.
#[derive(Debug)]
pub(crate) struct Hdfs {
    site: Site,
    tree: Tree,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    path_suffix: String,
    r#type: String,
    length: u64,
    /// Milliseconds since 1970.
    modification_time: u64,
    #[serde(default)]
    file_id: u64,
}

impl Status {
    /// The entry in this directory. `None` for a symbolic link.
    fn entry(self, directory: &str) -> Option<Entry> {
        let slash = [("FILE", ""), ("DIRECTORY", "/")].into_iter().find(|(kind, _)| *kind == self.r#type)?.1;
        Some(Entry {
            name: format!("{directory}{}{slash}", self.path_suffix),
            size: self.length,
            etag: Some(format!("{}.{}.{}", self.file_id, self.modification_time, self.length)),
            modified: UNIX_EPOCH.checked_add(Duration::from_millis(self.modification_time)),
        })
    }
}

impl Hdfs {
    pub(crate) fn new(config: &OriginConfig) -> Result<Self, OriginError> {
        let mut site = Site::new(config, config.endpoint.trim_end_matches('/'))?;
        if !site.base().contains(API) {
            let server = site.url.strip_suffix(site.base()).unwrap_or(&site.url);
            site = Site::new(config, &format!("{server}{API}{}", site.base()))?;
        }
        Ok(Self { site: site.following(Redirects::OwnServers), tree: Tree::default() })
    }

    /// The request for an operation on a file or directory.
    fn request(&self, about: About<'_>, operation: &str) -> Result<impl Fn() -> Built + use<>, OriginError> {
        // HDFS would take `a//b` for `a/b`, and has no names with a colon.
        if about.object.starts_with('/') || about.object.contains("//") || about.object.contains(':') {
            return Err(about.absent());
        }
        let bucket = about.bucket.map(|bucket| format!("{}/", bucket.name)).unwrap_or_default();
        let caller = match &self.site.config.credentials {
            Credentials::User(name) => format!("&user.name={}", utf8_percent_encode(name, QUERY)),
            Credentials::Token(token) => format!("&delegation={}", utf8_percent_encode(token, QUERY)),
            _ => String::new(),
        };
        let url = format!("{}/{bucket}{}?op={operation}{caller}", self.site.url, about.path(about.object)?);
        Ok(move || rest::for_bytes(Request::get(&url), None))
    }

    async fn call(&self, web: &Web, about: About<'_>, operation: &str) -> Result<Value, OriginError> {
        let asked = Asked { site: &self.site, about, said };
        about.json(web.document(asked, self.request(about, operation)?).await?.body())
    }

    /// The file or directory of a name.
    async fn status(&self, web: &Web, about: About<'_>) -> Result<Entry, OriginError> {
        let status = Status::deserialize(&self.call(web, about, "GETFILESTATUS").await?["FileStatus"]);
        let status = status.map_err(|error| about.protocol("a FileStatus", error.to_string()))?;
        status.entry(about.object).ok_or_else(|| about.absent())
    }

    /// Some entries of a directory, and the name after which the next ones follow.
    async fn entries(
        &self,
        web: &Web,
        about: About<'_>,
        directory: String,
        after: Option<String>,
    ) -> Result<(Vec<Entry>, Option<String>), OriginError> {
        let about = About { object: &directory, ..about };
        let after = after.map(|name| format!("&startAfter={}", utf8_percent_encode(&name, QUERY)));
        let answer = self.call(web, about, &format!("LISTSTATUS_BATCH{}", after.unwrap_or_default())).await?;
        let listing = &answer["DirectoryListing"];
        let rows = Vec::<Status>::deserialize(&listing["partialListing"]["FileStatuses"]["FileStatus"]);
        let rows = rows.map_err(|error| about.protocol("a DirectoryListing", error.to_string()))?;
        let next =
            rows.last().filter(|_| listing["remainingEntries"] != 0).map(|last| last.path_suffix.clone());
        Ok((rows.into_iter().filter_map(|row| row.entry(&directory)).collect(), next))
    }
}

impl Writes for Hdfs {}

impl Reads for Hdfs {
    fn site(&self) -> &Site {
        &self.site
    }

    /// Lists the directories in the first page of the endpoint's directory, usually 1000 entries. Directories on later
    /// pages work as buckets too, but are not shown before their first use.
    async fn buckets(&self, web: &Web) -> Result<Vec<OriginBucket>, OriginError> {
        let (entries, _) = self.entries(web, About::site(&self.site), String::new(), None).await?;
        let names = entries.iter().filter_map(|entry| BucketName::new(entry.name.strip_suffix('/')?).ok());
        Ok(names.map(|name| OriginBucket::at(&self.site, name)).collect())
    }

    async fn look(&self, web: &Web, bucket: &RemoteBucket) -> Result<OriginBucket, OriginError> {
        let about = About::bucket(&self.site, bucket);
        let is_directory = self.status(web, about).await?.name.ends_with('/');
        is_directory.then(|| OriginBucket::at(&self.site, bucket.name.clone())).ok_or_else(|| about.absent())
    }

    async fn page(
        &self,
        web: &Web,
        bucket: &RemoteBucket,
        query: &ListQuery,
        token: Option<&str>,
    ) -> Result<ListPage, OriginError> {
        let (about, root) = (About::bucket(&self.site, bucket), query.prefix.trim_end_matches(|c| c != '/'));
        let read = |directory, after| self.entries(web, about, directory, after);
        let page = self.tree.page(about, root, (query, token), read).await?;
        // HDFS gives one answer for a missing directory and for a missing bucket.
        if !page.more && !root.is_empty() && page.entries.is_empty() && page.common_prefixes.is_empty() {
            self.look(web, bucket).await?;
        }
        Ok(page)
    }

    async fn head(&self, web: &Web, object: Object<'_>) -> Result<OriginObject, OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        let Entry { name, size, etag, modified } = self.status(web, about).await?;
        let facts = OriginObject { size, etag, last_modified: modified, ..OriginObject::default() };
        (!name.ends_with('/')).then_some(facts).ok_or_else(|| about.absent())
    }

    async fn open(
        &self,
        web: &Web,
        object: Object<'_>,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> Result<Opened, OriginError> {
        let about =
            About { if_match: accepts.only(), ..About::object(&self.site, object.0, object.1.as_str()) };
        let facts = self.head(web, object).await?;
        accepts.check(about, facts.etag.as_deref())?;
        let size = facts.size;
        let range = range.map_or(Ok(ByteRange { start: 0, len: size }), |range| range.resolve(size));
        let range = range.map_err(|_| OriginError::Range { place: about.place(), size })?;
        let request = self.request(about, &format!("OPEN&offset={}&length={}", range.start, range.len))?;
        let response = web.ask(Asked { site: &self.site, about, said }, request).await?;
        if self.head(web, object).await?.etag != facts.etag {
            return Err(About { if_match: facts.etag.as_deref(), ..about }.changed());
        }
        Ok(Opened {
            facts,
            wanted: Wanted { range, skip: 0, more_follows: false },
            body: response.into_body(),
        })
    }
}

fn said(_: &HeaderMap, body: &[u8]) -> Said {
    let document: Value = rest::from_json(body).unwrap_or_default();
    let [code, message] =
        ["exception", "message"].map(|name| document["RemoteException"][name].as_str().unwrap_or_default());
    // HDFS sends this exception with status 403, although it does not concern access rights.
    let status =
        (code == "ParentNotDirectoryException" || message.contains("is not a directory")).then_some(404);
    // A proxy in front of HDFS answers 404 without an exception.
    Said {
        status,
        is_inconclusive: code.is_empty(),
        ..Said::new(code, message.lines().next().unwrap_or_default())
    }
}
