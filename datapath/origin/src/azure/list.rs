//! The requests that list blobs and containers.

use http::Method;
use weir_types::limits::BUCKETS_MAX;
use weir_types::{BucketName, ObjectName};

use super::{Azure, answer, bucket_path};
use crate::rest::{About, Outgoing, Web, Words, plain_etag, words};
use crate::{ListEntry, OriginBucket, OriginError, RemoteBucket};

/// The names that a listing asks Azure for. A marker is valid for one scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scope {
    pub(super) prefix: String,
    pub(super) delimiter: Option<String>,
}

/// The thing that a name in a listing stands for.
pub(super) enum Row {
    Blob(ListEntry),
    /// A common prefix.
    Prefix,
    /// A directory of a Data Lake account. It is no object.
    Directory,
    /// A blob whose name is no valid [`ObjectName`].
    Refused,
}

/// One answer of Azure, in Azure's order.
pub(super) struct Part {
    pub(super) rows: Vec<(String, Row)>,
    /// The marker of the next part. `None` at the end.
    pub(super) next: Option<String>,
}

impl Part {
    /// The smallest name in byte order.
    pub(super) fn least(&self) -> Option<&str> {
        self.rows.iter().map(|(name, _)| name.as_str()).min()
    }
}

fn of<'a>(row: &'a Words, name: &str) -> &'a str {
    row.get(name).map_or("", String::as_str)
}

/// Up to `rows_max` rows from a marker on. Only the last part is empty.
pub(super) async fn part(
    origin: &Azure,
    web: &Web,
    (bucket, scope): (&RemoteBucket, &Scope),
    mut marker: Option<String>,
    rows_max: usize,
) -> Result<Part, OriginError> {
    let about = About::bucket(&origin.site, bucket);
    let (path, rows_max) = (bucket_path(bucket), rows_max.to_string());
    loop {
        let mut pairs = vec![("restype", "container"), ("comp", "list"), ("maxresults", rows_max.as_str())];
        pairs.extend((!scope.prefix.is_empty()).then_some(("prefix", scope.prefix.as_str())));
        pairs.extend(scope.delimiter.as_deref().map(|delimiter| ("delimiter", delimiter)));
        pairs.extend(marker.as_deref().map(|marker| ("marker", marker)));
        let build = || origin.request(Method::GET, &path, &pairs, &[], Outgoing::default());
        let answer = web.document(origin.asked(about), build).await?;
        let (rows, next) = read(about, answer.body(), &["Blob", "BlobPrefix"])?;
        if next.is_some() && next == marker {
            return Err(about.protocol("a page that advances", "the same marker again"));
        }
        if !rows.is_empty() {
            let is_lake = rows.iter().any(|row| row.contains_key("ResourceType"));
            let mut known = origin.is_lake.lock();
            *known = Some(is_lake || *known == Some(true));
        } else if next.is_some() {
            crate::quota::note_empty_page();
            marker = next;
            continue;
        }
        let rows = rows.iter().map(|words| Ok((of(words, "Name").to_owned(), row(about, words)?)));
        return Ok(Part { rows: rows.collect::<Result<_, OriginError>>()?, next });
    }
}

/// The containers of the account.
pub(super) async fn buckets(origin: &Azure, web: &Web) -> Result<Vec<OriginBucket>, OriginError> {
    let about = About::site(&origin.site);
    let (mut buckets, mut marker) = (Vec::new(), None::<String>);
    while buckets.len() < BUCKETS_MAX {
        let mut pairs = vec![("comp", "list")];
        pairs.extend(marker.as_deref().map(|marker| ("marker", marker)));
        let build = || origin.request(Method::GET, "/", &pairs, &[], Outgoing::default());
        let answer = web.document(origin.asked(about), build).await?;
        let (rows, next) = read(about, answer.body(), &["Container"])?;
        let names = rows.iter().filter_map(|row| BucketName::new(of(row, "Name")).ok());
        buckets.extend(names.map(|name| OriginBucket::at(&origin.site, name)));
        if next.is_none() || next == marker {
            break;
        }
        marker = next;
    }
    Ok(buckets)
}

/// The rows of an answer, and the next marker. A cut answer, or the page of a proxy, must not pass for the last part.
fn read(about: About<'_>, xml: &[u8], rows: &[&str]) -> Result<(Vec<Words>, Option<String>), OriginError> {
    let (mut outside, rows) = words(xml, rows).map_err(|got| about.protocol("a listing", got))?;
    if !outside.contains_key("EnumerationResults") {
        return Err(about.protocol("a listing", "another document, or a part of one"));
    }
    Ok((rows, outside.remove("NextMarker").filter(|next| !next.is_empty())))
}

fn row(about: About<'_>, row: &Words) -> Result<Row, OriginError> {
    if of(row, "") == "BlobPrefix" {
        return Ok(Row::Prefix);
    }
    if of(row, "ResourceType") == "directory" {
        return Ok(Row::Directory);
    }
    let Ok(name) = ObjectName::new(of(row, "Name")) else { return Ok(Row::Refused) };
    let size = of(row, "Content-Length");
    Ok(Row::Blob(ListEntry {
        name,
        size: size.parse().map_err(|_| about.protocol("a Content-Length in bytes", size))?,
        etag: Some(plain_etag(of(row, "Etag"))).filter(|etag| !etag.is_empty()),
        last_modified: httpdate::parse_http_date(of(row, "Last-Modified")).ok(),
        storage_class: answer::class(of(row, "AccessTier")),
    }))
}
