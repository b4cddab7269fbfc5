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
) -> Result<LocalPage, ControlError> {
    let ListQuery { prefix, start_after, delimiter, limit } = query;
    if delimiter.is_empty() || prefix.is_empty() || prefix.ends_with(delimiter.as_str()) {
        return core.list_page(bucket, query).await;
    }
    let dir = format!("{prefix}{delimiter}");
    let mut out = LocalPage::default();
    if *start_after < dir {
        let before = core.list_page(bucket, query).await?;
        if !before.common_prefixes.contains(&dir) {
            return Ok(before);
        }
        add(&mut out, &before, |name| name < dir.as_str());
    }
    let is_inside = start_after.starts_with(&dir);
    if (is_inside || *start_after < dir) && count(&out) < *limit {
        let start_after = if is_inside { start_after.clone() } else { String::new() };
        let limit = limit - count(&out);
        let query = ListQuery { prefix: dir.clone(), start_after, delimiter: delimiter.clone(), limit };
        let inside = core.list_page(bucket, &query).await?;
        add(&mut out, &inside, |_| true);
        if inside.next.is_some() {
            return Ok(LocalPage { next: inside.next, ..out });
        }
    }
    // If the page is full, its last entry says where the next one continues.
    if count(&out) < *limit {
        let start_after = start_after.max(&dir).clone();
        let query = ListQuery { start_after, limit: limit - count(&out), ..query.clone() };
        let behind = core.list_page(bucket, &query).await?;
        add(&mut out, &behind, |name| !name.starts_with(&dir));
        out.next = behind.next;
    }
    Ok(out)
}

fn count(page: &LocalPage) -> usize {
    page.rows.len() + page.common_prefixes.len()
}

/// Adds the objects and directories of another page whose names pass the filter.
fn add(out: &mut LocalPage, page: &LocalPage, wanted: impl Fn(&str) -> bool) {
    for row in page.rows.iter().filter(|row| wanted(row.name)) {
        let place = out.place_number(page.place(&row));
        out.rows.push(row.at(place));
    }
    out.common_prefixes.extend(page.common_prefixes.iter().filter(|prefix| wanted(prefix)).cloned());
}
