//! Listings without recursion, in which a directory is one entry. If the prefix is a directory's name without
//! the slash, the content of the directory is listed instead of the directory itself, as in AIS.

use weir_agreement::ControlError;
use weir_store::ListQuery;
use weir_types::Bucket;
use weir_work::LocalPage;

use crate::core::ControlCore;

/// One page of the cluster's objects and directories.
pub(super) async fn page(
    core: &ControlCore,
    bucket: &Bucket,
    query: &ListQuery,
    with_pending: bool,
) -> Result<LocalPage, ControlError> {
    let list = |query: ListQuery| async move {
        match with_pending {
            true => core.list_with_pending(bucket, &query).await,
            false => core.list_page(bucket, &query).await,
        }
    };
    let ListQuery { prefix, start_after, delimiter, limit } = query;
    if delimiter.is_empty() || prefix.is_empty() || prefix.ends_with(delimiter.as_str()) {
        return list(query.clone()).await;
    }
    let dir = format!("{prefix}{delimiter}");
    let mut out = LocalPage::default();
    if *start_after < dir {
        let before = list(query.clone()).await?;
        if !before.common_prefixes.contains(&dir) {
            return Ok(before);
        }
        out.extend(&before, |name| name < dir.as_str());
    }
    let is_inside = start_after.starts_with(&dir);
    if (is_inside || *start_after < dir) && count(&out) < *limit {
        let start_after = if is_inside { start_after.clone() } else { String::new() };
        let limit = limit - count(&out);
        let query = ListQuery { prefix: dir.clone(), start_after, delimiter: delimiter.clone(), limit };
        let inside = list(query).await?;
        out.extend(&inside, |_| true);
        if inside.next.is_some() {
            return Ok(LocalPage { next: inside.next, ..out });
        }
    }
    // If the page is full, its last entry says where the next one continues.
    if count(&out) < *limit {
        let start_after = start_after.max(&dir).clone();
        let query = ListQuery { start_after, limit: limit - count(&out), ..query.clone() };
        let behind = list(query).await?;
        out.extend(&behind, |name| !name.starts_with(&dir));
        out.next = behind.next;
    }
    Ok(out)
}

fn count(page: &LocalPage) -> usize {
    page.rows.len() + page.common_prefixes.len()
}
