//! Fetches the pages of directories.

use std::time::{SystemTime, UNIX_EPOCH};

use weir_ais::{EntryFlags, LsoEntry, LsoFlags};
use weir_client::api::ListQuery;
use weir_files::{Cluster as _, Errno, Failure, Page, PageQuery, Result, Version};

use super::{Client, dir_stamp};
use crate::counts::Count;
use crate::failure::of_request;

impl Client {
    pub(super) fn prefix_of(&self, dir: &str) -> String {
        if dir.is_empty() { self.name(dir) } else { self.name(dir) + "/" }
    }

    pub(super) fn list_with(
        &self,
        cluster: &weir_client::Client,
        dir: &str,
        query: &PageQuery,
        asked_ns: u64,
        is_fresh: bool,
    ) -> Result<Page> {
        let (prefix, is_remote) = (self.prefix_of(dir), self.is_remote());
        let listing = ListQuery {
            prefix: prefix.clone(),
            props: if is_remote { "name,size,atime,custom" } else { "name,size,atime" }.into(),
            flags: LsoFlags::NO_RECURSION,
            page_size: query.names as u64,
            is_fresh,
            ..ListQuery::with_times()
        };
        // The token of a page is the name after which it starts.
        let token = if query.after.is_empty() { String::new() } else { [&*prefix, &query.after].concat() };
        let (page, headers) =
            cluster.list_page_with_headers(&self.settings.bucket, &listing, &token).map_err(of_request)?;
        let until = match page.continuation_token.as_str() {
            "" => None,
            token => {
                Some(token.strip_prefix(&prefix).filter(|until| *until > query.after.as_str()).ok_or_else(
                    || {
                        Failure::new(
                            Errno::EIO,
                            format!("the listing of {prefix:?} does not advance after {:?}", query.after),
                        )
                    },
                )?)
            }
        };
        let rows = || page.entries.iter().filter_map(|row| Some((row.name.strip_prefix(&prefix)?, row)));
        let is_late = |row: &LsoEntry| row.flags.has(EntryFlags::WRITE_BACK);
        let versions = rows().map(|(key, row)| (key, version(row, is_remote)));
        let mut page = Page::new((&query.after, until), asked_ns, versions);
        page.stamp = dir_stamp(&headers);
        if rows().any(|(_, row)| is_late(row) || !row.version.is_empty()) {
            page.date(rows().map(|(key, row)| {
                let is_of_upload = is_late(row) && !row.flags.has(EntryFlags::CACHED);
                // A rewritten file counts with the time at which its name was created.
                let time_ns = row.version.parse().unwrap_or_else(|_| version(row, is_remote).modified_ns);
                (key, time_ns, is_of_upload)
            }));
        }
        self.counts.add(Count::HiddenNames, page.hidden as u64);
        Ok(page)
    }
}

fn version(row: &LsoEntry, is_remote: bool) -> Version {
    let nanos = |time: Option<SystemTime>| time?.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok();
    match is_remote {
        true => Version::of_origin(
            row.size,
            nanos(row.stored().or_else(|| row.modified())).unwrap_or(0),
            row.origin_etag().unwrap_or_default(),
        ),
        false => Version::of_cluster(row.size, nanos(row.stored()).unwrap_or(0)),
    }
}
