//! The Hugging Face hub. It has the buckets `datasets`, `kernels`, `models` and `spaces`, which can only be read. An object's name
//! is `OWNER/NAME[@REVISION]/PATH`, as in the hub's own `hf://` URLs. [`weir_types::hub`] describes two more buckets.
//!
//! The identity of a file is the hash of its content: SHA-256 for large files, and git's for the others. The hub
//! redirects requests for large files to a signed URL at another host.

mod documents;
pub mod masks;

use std::collections::HashMap;

use http::{HeaderMap, Method, Response, Uri};
use parking_lot::Mutex;
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use serde::Deserialize;
use tokio::sync::Semaphore;
use weir_types::hub::{NO_ENTRY, NO_REPOSITORY};
use weir_types::{BucketName, Checksum, ChecksumKind, RangeSpec, hub};

use crate::backend::{Accepts, Object};
use crate::endpoint::{QUERY, Redirects, Site};
use crate::rest::{
    self, About, Answer, Asked, Entry, Hops, Incoming, Opened, Reads, Said, Tree, Web, Writes,
};
use crate::{ListPage, ListQuery, OriginBucket, OriginConfig, OriginError, OriginObject, RemoteBucket};

/// The URL of the hub, unless a mirror is configured.
pub const HUB_URL: &str = "https://huggingface.co";
/// Maximum number of cached signed URLs. Only downloads in progress need them.
const LINKS_MAX: usize = 1024;

/// The hub, or a mirror of it, with one token.
#[derive(Debug)]
pub(crate) struct Hub {
    site: Site,
    tree: Tree,
    /// Signed URLs by the path and identity of their files. The hub allows few requests, so requests for further ranges
    /// go directly to the signed URL.
    links: Mutex<HashMap<(String, String), Uri>>,
    /// The turns to make a large document.
    large: Semaphore,
}

/// The parts of a name, encoded for a URL.
struct Name<'n> {
    /// `OWNER/NAME[@REVISION]`, not encoded.
    top: &'n str,
    repository: String,
    revision: String,
    path: String,
}

impl<'n> Name<'n> {
    fn of(about: About<'n>) -> Result<Self, OriginError> {
        let (at, _) = about.object.match_indices('/').nth(1).ok_or_else(|| about.absent())?;
        let (top, path) = about.object.split_at(at);
        let (repository, revision) = top.split_once('@').unwrap_or((top, "main"));
        // A revision has its slashes as %2F.
        let revision = percent_decode_str(revision).decode_utf8_lossy();
        about.path(&revision)?;
        let revision = utf8_percent_encode(&revision, QUERY).to_string();
        Ok(Self { top, repository: about.path(repository)?, revision, path: about.path(path)? })
    }
}

/// A row of a repository's tree.
#[derive(Deserialize)]
struct Row {
    r#type: String,
    path: String,
    #[serde(default)]
    size: u64,
    oid: String,
    lfs: Option<Large>,
}

#[derive(Deserialize)]
struct Large {
    oid: String,
}

impl Hub {
    pub(crate) fn new(config: &OriginConfig) -> Result<Self, OriginError> {
        let url = Some(config.endpoint.trim_end_matches('/')).filter(|url| !url.is_empty());
        // A configured endpoint is a mirror, which may redirect to files in a private network.
        let redirects = if url.is_some() { Redirects::Anywhere } else { Redirects::OwnOrPublic };
        let site = Site::new(config, url.unwrap_or(HUB_URL))?.following(redirects);
        Ok(Self {
            site,
            tree: Tree::default(),
            links: Mutex::default(),
            large: Semaphore::new(documents::LARGE_TOGETHER_MAX),
        })
    }

    fn asked<'a>(&'a self, about: About<'a>) -> Asked<'a> {
        Asked { site: &self.site, about, said }
    }

    /// A GET with the token that the caller has lent, or else with the origin's own.
    fn request(&self, about: About<'_>, target: &str) -> http::request::Builder {
        let mut request = self.site.request(Method::GET, target);
        let Some(token) = about.bucket.and_then(|bucket| bucket.token.as_ref()) else { return request };
        request.headers_mut().map(|fields| fields.remove("authorization"));
        request.header("authorization", format!("Bearer {}", token.reveal()))
    }

    /// Some entries of a directory, and the query for the next ones. With `recursive`: the files at any depth.
    async fn entries(
        &self,
        web: &Web,
        (bucket, directory): (&RemoteBucket, String),
        recursive: bool,
        next: Option<String>,
    ) -> Result<(Vec<Entry>, Option<String>), OriginError> {
        let about = About::object(&self.site, bucket, &directory);
        let Name { top, repository, revision, path } = Name::of(about)?;
        let query = next.unwrap_or_else(|| format!("recursive={recursive}"));
        let target = format!(
            "/api/{}/{repository}/tree/{revision}{}?{query}",
            bucket.name,
            path.trim_end_matches('/')
        );
        let build = || rest::for_bytes(self.site.request(Method::GET, &target), None);
        let answer = web.document(Asked { said: said_of_tree, ..self.asked(about) }, build).await?;
        let entry = |row: Row| {
            let slash = if row.r#type == "directory" { "/" } else { "" };
            let etag =
                Some(row.lfs.map_or(row.oid, |large| large.oid)).filter(|hash| !masks::is_masked(hash));
            let entry =
                Entry { name: format!("{top}/{}{slash}", row.path), size: row.size, etag, modified: None };
            (slash.is_empty() || !recursive).then_some(entry)
        };
        let rows: Vec<Row> = about.json(answer.body())?;
        Ok((rows.into_iter().filter_map(entry).collect(), next_query(answer.headers())))
    }

    /// Requests a file, and returns its identity with the answer.
    async fn file(
        &self,
        web: &Web,
        about: About<'_>,
        target: &str,
        range: Option<RangeSpec>,
    ) -> Result<(Option<String>, Response<Incoming>), OriginError> {
        if let Some(response) = self.by_link(web, about, target, range).await {
            return Ok((about.if_match.map(str::to_owned), response));
        }
        self.expect_public(web, about).await?;
        let build = || rest::for_bytes(self.request(about, target), range);
        let response = web.ask(self.asked(about), build).await?;
        Ok((self.identify(target.to_owned(), &response), response))
    }

    /// Requests the version `about.if_match` from its cached signed URL. `None` if no URL is cached, or if the request
    /// fails, as it does after the URL has expired.
    async fn by_link(
        &self,
        web: &Web,
        about: About<'_>,
        target: &str,
        range: Option<RangeSpec>,
    ) -> Option<Response<Incoming>> {
        let link = self.links.lock().get(&(target.to_owned(), about.if_match?.to_owned()))?.clone();
        web.ask(self.asked(about), || rest::for_bytes(http::Request::get(&link), range)).await.ok()
    }

    /// The identity of the file in an answer. Keeps the signed URL, if the answer came from one.
    fn identify(&self, target: String, response: &Response<Incoming>) -> Option<String> {
        let hops = response.extensions().get::<Hops>()?;
        let mut heads = hops.heads.iter().chain([response.headers()]);
        let hash = |head: &HeaderMap, name: &str| {
            let etag = rest::plain_etag(rest::text(head, name)?.trim_start_matches("W/"));
            (!masks::is_masked(&etag)).then_some(etag)
        };
        let linked = heads.find_map(|head| hash(head, "x-linked-etag"));
        let etag = linked.or_else(|| hash(response.headers(), "etag"))?;
        if let Some(link) = hops.url.as_ref().filter(|url| !self.site.is_own(url)) {
            let mut links = self.links.lock();
            if links.len() >= LINKS_MAX {
                links.clear();
            }
            links.insert((target, etag.clone()), link.clone());
        }
        Some(etag)
    }
}

impl Writes for Hub {}

impl Reads for Hub {
    fn site(&self) -> &Site {
        &self.site
    }

    async fn buckets(&self, _: &Web) -> Result<Vec<OriginBucket>, OriginError> {
        Ok(hub::KINDS
            .into_iter()
            .flat_map(BucketName::new)
            .map(|name| OriginBucket::at(&self.site, name))
            .collect())
    }

    async fn look(&self, _: &Web, bucket: &RemoteBucket) -> Result<OriginBucket, OriginError> {
        match hub::bucket(bucket.name.as_str()).is_some() {
            true => Ok(OriginBucket::at(&self.site, bucket.name.clone())),
            false => Err(About::bucket(&self.site, bucket).absent()),
        }
    }

    async fn page(
        &self,
        web: &Web,
        bucket: &RemoteBucket,
        query: &ListQuery,
        token: Option<&str>,
    ) -> Result<ListPage, OriginError> {
        let about = About::bucket(&self.site, bucket);
        let root = match query.prefix.split('/').collect::<Vec<_>>()[..] {
            [_] | [_, ""] => {
                return Err(about.unsupported("the hub lists one repository: expected OWNER/NAME"));
            }
            [_, _] => format!("{}/", query.prefix),
            _ => query.prefix.trim_end_matches(|c| c != '/').to_owned(),
        };
        let recursive = query.delimiter.as_deref() != Some("/");
        let read = |directory, next| self.entries(web, (bucket, directory), recursive, next);
        self.tree.page(about, &root, (query, token), read).await
    }

    fn made<'a>(&'a self, web: &'a Web, (bucket, name): Object<'a>) -> Option<Answer<'a, Vec<u8>>> {
        let make = || -> Answer<'a, _> {
            Box::pin(self.make(web, About::object(&self.site, bucket, name.as_str())))
        };
        (bucket.name.as_str() == hub::API).then(make)
    }

    async fn head(&self, web: &Web, object: Object<'_>) -> Result<OriginObject, OriginError> {
        rest::first_byte(self, web, object).await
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
        let (kind, name) = match object.0.name.as_str() {
            hub::GATED => about.object.split_once('/').filter(|(kind, _)| hub::KINDS.contains(kind)),
            kind => Some((kind, about.object)),
        }
        .ok_or_else(|| about.absent())?;
        let Name { repository, revision, path, .. } = Name::of(About { object: name, ..about })?;
        let target = match kind {
            "models" => format!("/{repository}/resolve/{revision}{path}"),
            kind => format!("/{kind}/{repository}/resolve/{revision}{path}"),
        };
        let (range, (etag, response)) = match self.file(web, about, &target, range).await {
            // The hub's servers of large files refuse to send hundreds of gigabytes, unless the request has a range.
            Err(OriginError::Denied { status: 400, .. }) if range.is_none() => {
                let all = Some(RangeSpec::From(0, None));
                (all, self.file(web, about, &target, all).await?)
            }
            answer => (range, answer?),
        };
        let facts = OriginObject {
            size: rest::size(&response).ok_or_else(|| about.protocol("the size of the file", "none"))?,
            checksum: etag.as_deref().and_then(|etag| Checksum::from_hex(ChecksumKind::Sha256, etag)),
            etag,
            content: rest::content(response.headers()),
            ..OriginObject::default()
        };
        Opened::new(about, range, facts, response)
    }
}

fn said(head: &HeaderMap, _: &[u8]) -> Said {
    let [code, message] =
        ["x-error-code", "x-error-message"].map(|name| rest::text(head, name).unwrap_or_default());
    // The hub gives one answer for absent and for private repositories.
    let said = match code == NO_REPOSITORY || message.starts_with("Invalid username or password") {
        true => {
            Said::new(NO_REPOSITORY, "the repository does not exist, or this origin's token may not read it")
        }
        false => Said::new(code, message),
    };
    Said { is_inconclusive: !matches!(said.code.as_str(), "" | NO_ENTRY), ..said }
}

/// Only the hub's own word makes a directory empty. A mirror that has no listings answers 404 without a code.
fn said_of_tree(head: &HeaderMap, body: &[u8]) -> Said {
    let said = said(head, body);
    Said { is_inconclusive: said.code != NO_ENTRY, ..said }
}

/// The query string of the link to the next page. The link's host is ignored, because a mirror may return links that
/// point to the public hub.
fn next_query(head: &HeaderMap) -> Option<String> {
    let links = rest::text(head, "link")?;
    let mut links = links.split('<').filter_map(|link| link.split_once('>'));
    let (url, _) = links.find(|(_, relation)| relation.contains("next"))?;
    Some(url.split_once('?')?.1.to_owned())
}
