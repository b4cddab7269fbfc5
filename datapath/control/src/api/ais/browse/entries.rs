//! Lists a folder with the state of the cache: which objects are cached, pinned or pending.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;
use weir_agreement::ControlError;
use weir_ais::{CachedPart, EntriesQuery, EntryJson, rfc3339};
use weir_cluster::CacheRule;
use weir_store::ListQuery;
use weir_types::{Bucket, Error};
use weir_work::{KeyState, RemoteEntry, RemotePage};

use crate::api::ais::list::is_changed;
use crate::api::ais::node::on_worker;
use crate::api::ais::{self, Answer, error};
use crate::core::ControlCore;

/// The entries of a page, and the name after which the next page begins.
type Page = (Vec<EntryJson>, Option<String>);

/// Answers with one page, for a caller who may list it. Unless it `is_fresh`, the page may be a stored one.
pub(super) async fn page(
    core: &Arc<ControlCore>,
    bucket: Bucket,
    asked: EntriesQuery,
    is_fresh: bool,
) -> Answer {
    let delimiter = if asked.is_recursive { String::new() } else { "/".to_owned() };
    let query = ListQuery { prefix: asked.prefix, start_after: asked.after, delimiter, limit: asked.limit };
    let listed = match !asked.only_cached && bucket.is_listed_by_origin(&query.prefix) {
        true => of_origin(core, &bucket, &query, is_fresh).await,
        false => of_cluster(core, &bucket, &query).await,
    };
    let (mut entries, next) = listed.map_err(error::of)?;
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    let pending = match entries.last() {
        Some(last) => core.pending_names(&bucket, &query, &last.name).await.map_err(error::of)?,
        None => BTreeSet::new(),
    };
    let view = core.view().map_err(error::of)?;
    on_worker(move || {
        let rules = view.cache.rules(&bucket);
        for entry in &mut entries {
            entry.pinned_by = pinned_by(rules, &entry.name).map(str::to_owned);
            entry.pending = pending.contains(&entry.name);
        }
        ais::json(&json!({ "entries": entries, "next": next, "pinned_by": pinned_by(rules, &query.prefix) }))
    })
    .await
}

async fn of_cluster(core: &ControlCore, bucket: &Bucket, query: &ListQuery) -> Result<Page, ControlError> {
    let page = core.list_with_pending(bucket, query).await?;
    let mut entries = Vec::from_iter(page.common_prefixes.iter().cloned().map(folder));
    for row in page.rows.iter() {
        let object = row.object().map_err(Error::from)?;
        let at_origin_ns = object.remote.as_ref().and_then(|remote| remote.modified_ns);
        entries.push(EntryJson {
            name: row.name.to_owned(),
            size: Some(object.size),
            modified: Some(rfc3339(at_origin_ns.unwrap_or(object.modified_ns))),
            cached: bucket.is_remote().then(|| part_of(page.place(&row).state_of(&object))),
            ..EntryJson::default()
        });
    }
    Ok((entries, page.next))
}

async fn of_origin(
    core: &Arc<ControlCore>,
    bucket: &Bucket,
    query: &ListQuery,
    is_fresh: bool,
) -> Result<Page, ControlError> {
    let (page, copies) = core.jobs.client_page(bucket, query, is_fresh).await?;
    let copies = match copies {
        Some(copies) => copies,
        None => core.copies_on(bucket, query, &page).await?,
    };
    let view = core.view()?;
    let is_unreached =
        |name: &str| view.owner(bucket, name).is_some_and(|owner| copies.unreached.contains(&owner.id));
    let cached = |entry: &RemoteEntry| {
        let name = entry.name.as_str();
        match copies.held.get(name) {
            // A former owner may have a copy from before a pending change.
            Some(here) if view.write_back.has_had(bucket, name) && is_changed(here, entry) => {
                CachedPart::None
            }
            Some(here) => part_of(here.state()),
            None if is_unreached(name) => CachedPart::Unknown,
            None => CachedPart::None,
        }
    };
    Ok(of_remote(&page, cached))
}

fn of_remote(page: &RemotePage, cached: impl Fn(&RemoteEntry) -> CachedPart) -> Page {
    let objects = page.entries.iter().map(|entry| EntryJson {
        name: entry.name.to_string(),
        size: Some(entry.size),
        modified: entry.modified_ns.map(rfc3339),
        cached: Some(cached(entry)),
        ..EntryJson::default()
    });
    let entries = objects.chain(page.common_prefixes.iter().cloned().map(folder)).collect();
    (entries, page.last().filter(|_| page.more).map(str::to_owned))
}

fn folder(name: String) -> EntryJson {
    EntryJson { name, ..EntryJson::default() }
}

fn part_of(state: KeyState) -> CachedPart {
    match state {
        KeyState::Whole => CachedPart::Whole,
        KeyState::Partial => CachedPart::Partial,
        KeyState::Pending | KeyState::Deleted | KeyState::Arriving | KeyState::Unknown => CachedPart::None,
    }
}

/// The prefix of the rule that pins a name. The rules are in the order of their prefixes, so the last match is the longest.
fn pinned_by<'r>(rules: &'r [CacheRule], name: &str) -> Option<&'r str> {
    let covers =
        |prefix: &str| name.starts_with(prefix) || prefix.strip_suffix(weir_types::KEY_END) == Some(name);
    let deciding = rules.iter().rfind(|rule| rule.pin.is_some() && covers(&rule.prefix))?;
    (deciding.pin == Some(true)).then_some(deciding.prefix.as_str())
}
