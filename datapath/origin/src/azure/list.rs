//! The requests that list blobs and containers.

use http::Method;
use weir_types::limits::BUCKETS_MAX;
use weir_types::{BucketName, ObjectName};
use weir_xml::Element;

use super::{Azure, answer, bucket_path};
use crate::rest::{About, Outgoing, Web, plain_etag};
use crate::{ListEntry, OriginBucket, OriginError, RemoteBucket};

/// The most rows of an answer. Azure's largest page has 5,000, and an empty row takes many times the memory of its text.
const ROWS_MAX: usize = 50_000;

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
        let mut is_lake = false;
        let (rows, next) = read(about, answer.body(), &["Blob", "BlobPrefix"], |element| {
            is_lake |= !element.text_below("ResourceType").is_empty();
            Ok((element.text_of("Name").to_owned(), row(about, element)?))
        })?;
        if next.is_some() && next == marker {
            return Err(about.protocol("a page that advances", "the same marker again"));
        }
        if !rows.is_empty() {
            let mut known = origin.is_lake.lock();
            *known = Some(is_lake || *known == Some(true));
        } else if next.is_some() {
            crate::quota::note_empty_page();
            marker = next;
            continue;
        }
        return Ok(Part { rows: rows.into_iter().collect::<Result<_, OriginError>>()?, next });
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
        let (names, next) =
            read(about, answer.body(), &["Container"], |row| BucketName::new(row.text_of("Name")))?;
        buckets.extend(names.into_iter().flatten().map(|name| OriginBucket::at(&origin.site, name)));
        if next.is_none() || next == marker {
            break;
        }
        marker = next;
    }
    Ok(buckets)
}

/// The rows of an answer, and the next marker. A cut answer, or the page of a proxy, must not pass for the last part.
fn read<R>(
    about: About<'_>,
    xml: &[u8],
    row_names: &[&str],
    mut row: impl FnMut(&Element) -> R,
) -> Result<(Vec<R>, Option<String>), OriginError> {
    let mut rows = Vec::new();
    let take = |element: &Element| {
        let is_row = row_names.contains(&element.name.as_str());
        if is_row && rows.len() <= ROWS_MAX {
            rows.push(row(element));
        }
        is_row
    };
    let root = Element::parse_rows(xml, 2, take).map_err(|got| about.protocol("a listing", got))?;
    if rows.len() > ROWS_MAX {
        return Err(about.protocol("a listing", format!("more than {ROWS_MAX} rows")));
    }
    if root.name != "EnumerationResults" {
        return Err(about.protocol("a listing", "another document"));
    }
    Ok((rows, Some(root.text_below("NextMarker").to_owned()).filter(|next| !next.is_empty())))
}

fn row(about: About<'_>, row: &Element) -> Result<Row, OriginError> {
    if row.name == "BlobPrefix" {
        return Ok(Row::Prefix);
    }
    if row.text_below("ResourceType") == "directory" {
        return Ok(Row::Directory);
    }
    let Ok(name) = ObjectName::new(row.text_of("Name")) else { return Ok(Row::Refused) };
    let size = row.text_below("Content-Length");
    Ok(Row::Blob(ListEntry {
        name,
        size: size.parse().map_err(|_| about.protocol("a Content-Length in bytes", size))?,
        etag: Some(plain_etag(row.text_below("Etag"))).filter(|etag| !etag.is_empty()),
        last_modified: httpdate::parse_http_date(row.text_below("Last-Modified")).ok(),
        storage_class: answer::class(row.text_below("AccessTier")),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ABOUT: About<'static> = About { endpoint: "http://h", bucket: None, object: "", if_match: None };

    #[test]
    fn documents_become_rows() {
        let xml = "\u{feff}<?xml version='1.0'?><EnumerationResults a='b'><NextMarker>t&amp;1</NextMarker><L>\n\
                   <B><Name> a&#x1;&lt;b </Name><P><Size>3</Size></P></B><D><Name>d/</Name></D><B><Name/></B>\
                   </L></EnumerationResults>";
        let row = |row: &Element| [row.name.as_str(), row.text_of("Name"), row.text_below("Size")].join("|");
        let (rows, next) = read(ABOUT, xml.as_bytes(), &["B", "D"], row).unwrap();
        assert_eq!(rows, ["B| a\u{1}<b |3", "D|d/|", "B||"]);
        assert_eq!(next.as_deref(), Some("t&1"));
    }

    #[test]
    fn a_flood_of_rows_is_refused() {
        let rows = |count: usize| {
            let xml = format!("<EnumerationResults>{}</EnumerationResults>", "<B></B>".repeat(count));
            read(ABOUT, xml.as_bytes(), &["B"], |_| ()).map(|(rows, _)| rows.len())
        };
        assert_eq!(rows(ROWS_MAX).unwrap(), ROWS_MAX);
        assert!(rows(ROWS_MAX + 1).unwrap_err().to_string().contains("more than 50000 rows"));
    }
}
