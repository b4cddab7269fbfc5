//! Counts a prefix at its origin before it is pinned.

use std::time::Duration;

use weir_agreement::{ControlError, runtime};
use weir_cluster::{CacheChange, CacheRules, ClusterError, ClusterView, PinCount, PinSizes};
use weir_store::ListQuery;
use weir_types::limits::PIN_LISTING_SECONDS_MAX;
use weir_types::{Error, KEY_END, Keys};

use super::{Question, of_cluster};
use crate::core::ControlCore;

/// Names that one request asks an origin for. S3 returns no more.
const PAGE: usize = 1000;

/// The sizes that a change of the rules needs, if any. `stated` is the size of the prefix as the user gives it.
pub(crate) async fn pin_sizes(
    core: &ControlCore,
    change: &CacheChange,
    stated: Option<u64>,
) -> Result<Option<PinSizes>, ControlError> {
    let view = core.view()?;
    let Some(mut count) = view.cache.pin_count(change)? else {
        return stated
            .map_or(Ok(None), |_| Err(refusal("a size is only for a change that pins objects".into())));
    };
    let room = of_cluster(core, &view, Question::Counted).await.pin_room;
    let room =
        room.ok_or_else(|| Error::busy("no target has reported its capacity for pins yet: try again"))?;
    if let Some(bytes) = stated {
        return Ok(Some(count.stated(bytes, room)));
    }
    let place = Keys::uri_of(&change.bucket, count.prefix());
    let advice = "state the size of the prefix with --size";
    if !change.bucket.is_listed_by_origin(count.prefix().trim_end_matches(KEY_END)) {
        return Err(refusal(format!("cannot pin {place}: its origin cannot list it; {advice}")));
    }
    let listed = list(core, &view, change, &mut count, room);
    runtime::timeout(Duration::from_secs(PIN_LISTING_SECONDS_MAX), listed).await.map_err(|_| {
        refusal(format!("cannot pin {place}: its listing takes over {PIN_LISTING_SECONDS_MAX} s; {advice}"))
    })??;
    Ok(Some(count.sizes(room)))
}

/// Lists the prefix page by page. Fails as soon as the objects so far do not fit.
async fn list(
    core: &ControlCore,
    view: &ClusterView,
    change: &CacheChange,
    count: &mut PinCount,
    room: u64,
) -> Result<(), ControlError> {
    // A key sorts before all that begin with it, so the first page has it.
    let is_one_key = count.prefix().ends_with(KEY_END);
    let list = ListQuery {
        prefix: count.prefix().trim_end_matches(KEY_END).to_owned(),
        limit: PAGE,
        ..ListQuery::default()
    };
    let mut query = core.remote_query(&change.bucket, list)?;
    loop {
        let page = core.job_page(&change.bucket, &query).await?;
        page.entries.iter().for_each(|entry| count.add(entry.name.as_str(), entry.size));
        CacheRules::clone(&view.cache)
            .apply(&CacheChange { sizes: Some(count.sizes(room)), ..change.clone() })?;
        if is_one_key || !query.advance(&page) {
            return Ok(());
        }
    }
}

fn refusal(what: String) -> ControlError {
    ClusterError::Conflict { what }.into()
}
