//! Listings of objects: ListObjects, ListObjectsV2 and ListObjectVersions. The store finds the names. This
//! file decides where a page begins, writes it, and makes the token or marker for the next page.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::utf8_percent_encode;
use weir_types::limits::S3_PAGE_MAX;
use weir_types::{NULL_VERSION, VersionEntry, VersionsPage, VersionsQuery};

use crate::dates::iso8601;
use crate::error::{Result, S3Error};
use crate::render::{Owner, owner_into, quoted};
use crate::request::Query;
use crate::storage;
use crate::xml::{KEY_ENCODED, Writer};

/// The version of the listing API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListVersion {
    /// ListObjects, with `marker` and `NextMarker`.
    V1,
    /// ListObjectsV2 (`list-type=2`), with continuation tokens and `start-after`.
    V2,
}

/// Parameters that all listings share.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scope {
    /// List only names with this prefix.
    pub prefix: String,
    /// Groups names that have this text after the prefix into one common prefix; never empty.
    pub delimiter: Option<String>,
    /// Upper limit for entries and common prefixes together, at most 1000. 0 gives an empty page that is not
    /// truncated.
    pub max_keys: usize,
    /// Whether names are URL-encoded (`encoding-type=url`).
    pub encode: bool,
}

/// Parameters of ListObjects and ListObjectsV2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListObjects {
    /// Version of the listing API.
    pub version: ListVersion,
    /// The shared parameters.
    pub scope: Scope,
    /// `marker`, as sent (V1).
    pub marker: String,
    /// `start-after`, as sent (V2).
    pub start_after: Option<String>,
    /// `continuation-token`, as sent (V2).
    pub token: Option<String>,
    /// Whether to show owners: always in V1, on request in V2.
    pub fetch_owner: bool,
    /// The result of [`ListObjects::after`].
    pub(crate) after: Option<String>,
    /// Set if the token is from an empty page.
    pub wait: Option<Wait>,
}

/// The content of an empty page's token, besides the unchanged start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// Names the search for the next names.
    pub id: u64,
    /// Counts the empty pages, because clients fail if a token repeats.
    pub round: u32,
}

impl Wait {
    /// Follows the start in a token. No name has this character, so earlier releases continue at the same place.
    const MARK: char = '\0';

    /// The start and the wait in the text of a token.
    fn split(text: &str) -> Option<(&str, Self)> {
        let (after, wait) = text.rsplit_once(Self::MARK)?;
        let (id, round) = wait.split_once('.')?;
        Some((after, Self { id: id.parse().ok()?, round: round.parse().ok()? }))
    }
}

/// One object of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The full name.
    pub key: &'a str,
    /// Size in bytes.
    pub size: u64,
    /// Last modification in nanoseconds since 1970.
    pub mtime_ns: u64,
    /// ETag without quotes. If it is empty, as it can be for a remote object, the page omits it.
    pub etag: Cow<'a, str>,
    /// Storage class; `None` for STANDARD.
    pub storage_class: Option<&'a str>,
}

/// One page as the store returns it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page<'a> {
    /// Objects in the byte order of their names.
    pub entries: Vec<Entry<'a>>,
    /// Common prefixes in byte order. They include the listing's own prefix.
    pub prefixes: Vec<&'a str>,
    /// Whether more names follow.
    pub truncated: bool,
}

impl Page<'_> {
    /// The last name or prefix of the page. The next page starts after it.
    fn last(&self) -> Option<&str> {
        let key = self.entries.last().map(|e| e.key);
        key.into_iter().chain(self.prefixes.last().copied()).max()
    }
}

impl Scope {
    pub(crate) fn parse(query: &Query, count: &'static str) -> Result<Self> {
        let encode = match query.filled("encoding-type") {
            None => false,
            Some(e) if e.eq_ignore_ascii_case("url") => true,
            Some(other) => return Err(S3Error::argument("encoding-type", other, "expected url")),
        };
        // `allow-unordered` is an extension of other S3 servers, which refuse it together with a delimiter. This server
        // refuses that too, although it always lists in order.
        if query.filled("delimiter").is_some() && query.filled("allow-unordered").is_some_and(|v| v == "true")
        {
            return Err(S3Error::argument("allow-unordered", "true", "a delimiter needs an ordered listing"));
        }
        let max = query.count(count)?.map_or(S3_PAGE_MAX, |n| (n as usize).min(S3_PAGE_MAX));
        Ok(Self {
            prefix: query.get("prefix").unwrap_or_default().to_owned(),
            delimiter: query.filled("delimiter").map(str::to_owned),
            max_keys: max,
            encode,
        })
    }

    /// The position from which a listing continues after a marker. If the marker equals a common prefix of this listing
    /// or lies below one, the listing skips all names with that prefix, as in S3.
    pub(crate) fn after(&self, marker: &str) -> String {
        match self.rolled(marker) {
            // This text sorts after all names with the prefix, except names that continue with U+10FFFF,
            // which is a noncharacter.
            Some(prefix) => format!("{prefix}\u{10ffff}"),
            None => marker.to_owned(),
        }
    }

    /// The common prefix that contains a name.
    pub(crate) fn rolled<'n>(&self, name: &'n str) -> Option<&'n str> {
        let delimiter = self.delimiter.as_deref()?;
        let at = name.strip_prefix(self.prefix.as_str())?.find(delimiter)?;
        name.get(..self.prefix.len() + at + delimiter.len())
    }

    /// The form in which the listing shows a text: URL-encoded if the client asked for that.
    pub(crate) fn show<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if self.encode { utf8_percent_encode(text, KEY_ENCODED).into() } else { Cow::Borrowed(text) }
    }

    /// Writes `Delimiter` and `EncodingType`, if the request has them.
    pub(crate) fn tail_into(&self, w: &mut Writer) {
        if let Some(delimiter) = &self.delimiter {
            w.text("Delimiter", &self.show(delimiter));
        }
        if self.encode {
            w.text("EncodingType", "url");
        }
    }

    pub(crate) fn prefixes_into(&self, w: &mut Writer, prefixes: &[&str]) {
        for prefix in prefixes {
            w.element("CommonPrefixes", |w| w.text("Prefix", &self.show(prefix)));
        }
    }
}

impl ListObjects {
    pub(crate) fn parse(query: &Query) -> Result<Self> {
        let scope = Scope::parse(query, "max-keys")?;
        let text = |name: &str| query.get(name).map(str::to_owned);
        let version = match query.filled("list-type") {
            None | Some("1") => ListVersion::V1,
            Some("2") => ListVersion::V2,
            Some(other) => return Err(S3Error::argument("list-type", other, "expected 2")),
        };
        let (marker, token) = (text("marker").unwrap_or_default(), text("continuation-token"));
        let start_after = text("start-after");
        let filled = |t: &Option<String>| t.clone().filter(|t| !t.is_empty());
        let mut wait = None;
        let after = match version {
            ListVersion::V1 => (!marker.is_empty()).then(|| scope.after(&marker)),
            ListVersion::V2 => match filled(&token) {
                Some(token) => {
                    let text = decode_token(&token)?;
                    let split = Wait::split(&text);
                    wait = split.map(|(_, wait)| wait);
                    Some(split.map_or_else(|| scope.after(&text), |(after, _)| after.to_owned()))
                }
                None => filled(&start_after),
            },
        };
        let fetch_owner = version == ListVersion::V1
            || query.filled("fetch-owner").is_some_and(|v| v.eq_ignore_ascii_case("true"));
        Ok(match version {
            ListVersion::V1 => {
                Self { version, scope, marker, start_after: None, token: None, fetch_owner, after, wait }
            }
            ListVersion::V2 => {
                Self { version, scope, marker: String::new(), start_after, token, fetch_owner, after, wait }
            }
        })
    }

    /// The listing contains only names greater than this text. It need not be a valid object name.
    pub fn after(&self) -> Option<&str> {
        self.after.as_deref()
    }

    /// Writes the answer.
    pub fn render(&self, bucket: &str, page: &Page<'_>, owner: &Owner) -> Vec<u8> {
        // An empty page has no last name to continue from.
        self.render_until(bucket, page, page.last().filter(|_| page.truncated), owner)
    }

    /// Writes an empty page whose token continues at the same start. Only version 2 has tokens.
    pub fn render_empty(&self, bucket: &str, id: u64, owner: &Owner) -> Vec<u8> {
        let round = self.wait.map_or(0, |wait| wait.round.wrapping_add(1));
        let next = format!("{}{}{id}.{round}", self.after().unwrap_or_default(), Wait::MARK);
        self.render_until(bucket, &Page::default(), Some(&next), owner)
    }

    fn render_until(&self, bucket: &str, page: &Page<'_>, next: Option<&str>, owner: &Owner) -> Vec<u8> {
        let mut w = Writer::new("ListBucketResult");
        w.text("Name", bucket);
        // boto3 does not decode this element of version 1, so it is encoded only if XML could not hold it.
        let prefix = &self.scope.prefix;
        let is_plain = self.version == ListVersion::V1
            && prefix
                .chars()
                .all(|c| c == '\t' || c == '\n' || (' '..'\u{fffe}').contains(&c) || c > '\u{ffff}');
        w.text("Prefix", &if is_plain { prefix.into() } else { self.scope.show(prefix) });
        match self.version {
            ListVersion::V1 => {
                w.text("Marker", &self.scope.show(&self.marker));
                if self.scope.delimiter.is_some() {
                    w.optional("NextMarker", next.map(|n| self.scope.show(n)).as_deref());
                }
            }
            ListVersion::V2 => {
                w.value("KeyCount", page.entries.len() + page.prefixes.len());
                w.optional("ContinuationToken", self.token.as_deref());
                w.optional("NextContinuationToken", next.map(encode_token).as_deref());
                w.optional("StartAfter", self.start_after.as_deref().map(|s| self.scope.show(s)).as_deref());
            }
        }
        w.value("MaxKeys", self.scope.max_keys);
        self.scope.tail_into(&mut w);
        w.value("IsTruncated", next.is_some());
        let owner = self.fetch_owner.then_some(owner);
        for entry in &page.entries {
            w.element("Contents", |w| entry_into(w, &self.scope, entry, owner));
        }
        self.scope.prefixes_into(&mut w, &page.prefixes);
        w.finish()
    }
}

fn entry_into(w: &mut Writer, scope: &Scope, entry: &Entry<'_>, owner: Option<&Owner>) {
    w.text("Key", &scope.show(entry.key));
    w.text("LastModified", &iso8601(entry.mtime_ns));
    if !entry.etag.is_empty() {
        w.text("ETag", &quoted(&entry.etag));
    }
    w.value("Size", entry.size);
    w.text("StorageClass", storage::named(entry.storage_class));
    if let Some(owner) = owner {
        owner_into(w, "Owner", owner);
    }
}

/// Encodes a name as an opaque token.
pub(crate) fn encode_token(name: &str) -> String {
    URL_SAFE_NO_PAD.encode(name)
}

/// Decodes the name in a token that this server made.
pub(crate) fn decode_token(token: &str) -> Result<String> {
    let bytes = URL_SAFE_NO_PAD.decode(token).ok();
    bytes.and_then(|b| String::from_utf8(b).ok()).ok_or_else(|| {
        S3Error::argument("continuation-token", token, "the continuation token is not one of this server")
    })
}

/// Parameters of ListObjectVersions. An object of an own bucket has one version, `null`, which is the latest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListVersions {
    /// The shared parameters.
    pub scope: Scope,
    /// `key-marker`, as sent.
    pub key_marker: String,
    /// `version-id-marker`, as sent.
    pub version_marker: Option<String>,
    pub(crate) after: Option<String>,
}

impl ListVersions {
    pub(crate) fn parse(query: &Query) -> Result<Self> {
        let scope = Scope::parse(query, "max-keys")?;
        let key_marker = query.get("key-marker").unwrap_or_default().to_owned();
        let version_marker = query.filled("version-id-marker").map(str::to_owned);
        if version_marker.is_some() && key_marker.is_empty() {
            let text = "a version-id-marker needs a key-marker";
            return Err(S3Error::argument(
                "version-id-marker",
                version_marker.as_deref().unwrap_or_default(),
                text,
            ));
        }
        let after = (!key_marker.is_empty()).then(|| scope.after(&key_marker));
        Ok(Self { scope, key_marker, version_marker, after })
    }

    /// The listing contains only names greater than this text.
    pub fn after(&self) -> Option<&str> {
        self.after.as_deref()
    }

    /// The question for an origin that keeps versions.
    pub fn query(&self) -> VersionsQuery {
        VersionsQuery {
            prefix: self.scope.prefix.clone(),
            delimiter: self.scope.delimiter.clone().unwrap_or_default(),
            key_marker: self.key_marker.clone(),
            version_marker: self.version_marker.clone().unwrap_or_default(),
            limit: self.scope.max_keys,
        }
    }

    /// Writes the answer for a bucket without versions.
    pub fn render(&self, bucket: &str, page: &Page<'_>, owner: &Owner) -> Vec<u8> {
        let only = |entry: &Entry<'_>| VersionEntry {
            name: entry.key.to_owned(),
            version: NULL_VERSION.into(),
            is_latest: true,
            is_marker: false,
            size: entry.size,
            etag: entry.etag.to_string(),
            modified_ns: entry.mtime_ns,
            storage_class: entry.storage_class.map(str::to_owned),
        };
        let next = page.last().filter(|_| page.truncated).map(|next| {
            // A common prefix has no version.
            let is_object = page.entries.last().is_some_and(|entry| entry.key == next);
            (next.to_owned(), if is_object { NULL_VERSION } else { "" }.to_owned())
        });
        let prefixes = page.prefixes.iter().map(|prefix| (*prefix).to_owned()).collect();
        self.render_versions(
            bucket,
            &VersionsPage { entries: page.entries.iter().map(only).collect(), prefixes, next },
            owner,
        )
    }

    /// Writes the answer.
    pub fn render_versions(&self, bucket: &str, page: &VersionsPage, owner: &Owner) -> Vec<u8> {
        let mut w = Writer::new("ListVersionsResult");
        w.text("Name", bucket);
        w.text("Prefix", &self.scope.show(&self.scope.prefix));
        w.text("KeyMarker", &self.scope.show(&self.key_marker));
        w.text("VersionIdMarker", self.version_marker.as_deref().unwrap_or_default());
        if let Some((name, version)) = &page.next {
            w.text("NextKeyMarker", &self.scope.show(name));
            w.optional("NextVersionIdMarker", Some(version.as_str()).filter(|version| !version.is_empty()));
        }
        w.value("MaxKeys", self.scope.max_keys);
        self.scope.tail_into(&mut w);
        w.value("IsTruncated", page.next.is_some());
        for entry in &page.entries {
            w.element(if entry.is_marker { "DeleteMarker" } else { "Version" }, |w| {
                self.version_into(w, entry, owner)
            });
        }
        self.scope.prefixes_into(&mut w, &Vec::from_iter(page.prefixes.iter().map(String::as_str)));
        w.finish()
    }

    fn version_into(&self, w: &mut Writer, entry: &VersionEntry, owner: &Owner) {
        w.text("VersionId", &entry.version);
        w.value("IsLatest", entry.is_latest);
        if entry.is_marker {
            w.text("Key", &self.scope.show(&entry.name));
            w.text("LastModified", &iso8601(entry.modified_ns));
            return owner_into(w, "Owner", owner);
        }
        let (etag, storage_class) = (Cow::Borrowed(entry.etag.as_str()), entry.storage_class.as_deref());
        let listed =
            Entry { key: &entry.name, size: entry.size, mtime_ns: entry.modified_ns, etag, storage_class };
        entry_into(w, &self.scope, &listed, Some(owner));
    }
}

#[cfg(test)]
#[path = "listing_tests.rs"]
mod tests;
