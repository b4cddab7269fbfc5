//! Creates the inventory of a remote bucket. One target lists the origin. A part that fails or is stopped leaves no
//! inventory, and a repeated one begins with the first name.

use weir_agreement::ControlError;
use weir_cluster::{Job, JobOrder};
use weir_store::ListQuery;
use weir_types::Classified;

use crate::core::Core;
use crate::listings::{Description, NewInventory};
use crate::runner::parts::Progress;
use crate::runner::walk::{PAGE, Patience, is_there};

/// Carries out the job's only part.
pub(crate) async fn create(core: &Core, job: &Job, progress: &Progress) {
    if let Err(error) = list(core, job, progress).await {
        progress.fail(error.to_string());
    }
}

async fn list(core: &Core, job: &Job, progress: &Progress) -> Result<(), ControlError> {
    let JobOrder::CreateInventory { bucket, bid, name, prefix, .. } = &job.order else { return Ok(()) };
    let description = Description {
        bid: *bid,
        name: name.clone(),
        prefix: prefix.clone(),
        started_ns: job.started_ns,
        map_version: core.view()?.smap.version,
        ..Description::default()
    };
    let mut inventory = NewInventory::begin(core, &job.id, description).await?;
    let list = ListQuery { prefix: prefix.clone(), limit: PAGE, ..ListQuery::default() };
    let (mut query, mut patience) = (core.remote_query(bucket, list)?, Patience::default());
    while !progress.is_over() && core.view().is_ok_and(|view| is_there(&view, bucket, *bid, progress)) {
        let page = match core.job_page(bucket, &query).await {
            Err(error) if error.is_temporary() && patience.again(core).await => {
                continue;
            }
            page => page?,
        };
        progress.add(page.entries.len() as u64, 0);
        match inventory.add(core, &query.list, &page).await? {
            Some(unfinished) => inventory = unfinished,
            None => break,
        }
        query.advance(&page);
        patience = Patience::default();
    }
    Ok(())
}
