//! Fetches the pages of directories.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;
use weir_ais::{LsoEntry, LsoFlags, LsoRes, RFC3339_LAYOUT};
use weir_client::{Method, Request, Tries};
use weir_files::{Cluster as _, Errno, Failure, Page, PageQuery, Result, Version};

use super::Client;
use crate::counts::Count;

impl Client {
    pub(super) fn prefix_of(&self, dir: &str) -> String {
        if dir.is_empty() { self.name(dir) } else { self.name(dir) + "/" }
    }

    pub(super) fn list_with(
        &self,
        dir: &str,
        query: &PageQuery,
        asked_ns: u64,
        tries: &mut Tries,
    ) -> Result<Page> {
        let (prefix, is_remote) = (self.prefix_of(dir), self.is_remote());
        let order = json!({ "action": "list", "value": {
            "prefix": prefix,
            // The token of a page is the name after which it starts.
            "continuation_token": if query.after.is_empty() { String::new() } else { [&*prefix, &query.after].concat() },
            "pagesize": query.names,
            "props": if is_remote { "name,size,atime,custom" } else { "name,size,atime" },
            "flags": LsoFlags::NO_RECURSION.0.to_string(),
            "time_format": RFC3339_LAYOUT,
        }});
        let request = Request::bucket(Method::Get, &self.settings.bucket).json(&order);
        let page: LsoRes = serde_json::from_slice(&self.fetch(&request, tries)?).map_err(|error| {
            Failure::new(Errno::EIO, format!("expected a listing of {prefix:?}: {error}"))
        })?;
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
        let rows = page
            .entries
            .iter()
            .filter_map(|row| Some((row.name.strip_prefix(&prefix)?, version(row, is_remote))));
        let page = Page::new((&query.after, until), asked_ns, rows);
        self.counts.add(Count::HiddenNames, page.hidden as u64);
        Ok(page)
    }
}

fn version(row: &LsoEntry, is_remote: bool) -> Version {
    let nanos = |time: Option<SystemTime>| time?.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok();
    match is_remote {
        true => Version::of_origin(
            row.size,
            nanos(row.modified()).unwrap_or(0),
            row.origin_etag().unwrap_or_default(),
        ),
        false => Version::of_cluster(row.size, nanos(row.stored()).unwrap_or(0)),
    }
}
