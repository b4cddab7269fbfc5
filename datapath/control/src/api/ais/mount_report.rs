//! The parts of a mount's report that need the control core: its unsaved files, and the free space.

use weir_ais::mount::{MountMap, Unsaved};
use weir_ais::{AisError, Query};
use weir_auth::Principal;
use weir_types::{Access, Bucket};

use super::{Answer, error, json};
use crate::api::Asked;
use crate::core::ControlCore;

/// Characters that are kept of each text in a report.
const TEXT_CHARS_MAX: usize = 400;

/// Notes the report, and answers with the map.
pub(super) async fn answer(core: &ControlCore, bucket: Bucket, asked: &Asked<'_>) -> Answer {
    let (query, caller) = (Query::parse(asked.head.query)?, asked.grant.principal());
    let may_write = asked.grant.require_some(Access::PUT, &bucket).is_ok();
    if !may_write {
        let _permit = asked.grant.require_some(Access::GET, &bucket).map_err(AisError::of)?;
    }
    // A user may have lost the permission to write. The readers of a public bucket never had it.
    let is_known = may_write || *caller != Principal::Anonymous;
    if is_known && query.text("mount").is_some() {
        let [mount, host, dir, file, cause, notice] = ["mount", "host", "dir", "file", "cause", "notice"]
            .map(|name| {
                let text = query.get(name).unwrap_or_default();
                text.chars().take(TEXT_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
            });
        let count = |name| {
            let count = query.text(name).map_or(Ok(0), |count| count.parse::<u32>());
            count.map(u64::from).map_err(|_| AisError::Bad(format!("{name}: expected a number of files")))
        };
        let (unsaved, notices) = (count("unsaved")?, count("notices")?);
        core.mounts.note(caller.name(), Unsaved { mount, unsaved, host, dir, file, cause, notices, notice });
    }
    let space = if is_known && query.flag("space") { core.mounts.space(core, &bucket).await } else { None };
    let view = core.view().map_err(error::of)?;
    Ok(json(&MountMap { space, ..MountMap::of(&view, bucket, &query, asked.source(core).is_forwarded) }))
}
