//! Sends a range of an object whose owner has only a stub. The bytes come from the data slices as the client takes
//! them, so the first byte does not wait for the last one, and nothing is written to a disk.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use weir_auth::Grant;
use weir_disks::uring::RingBuf;
use weir_store::{Buffer as _, Record, SlicedRange, StoreError};
use weir_types::{Access, ByteRange, limits};

use super::Outgoing;
use crate::fail::Failure;
use crate::object::opened;
use crate::object::place::{Place, There};
use crate::peers::{Fetched, Taking};
use crate::shard::Shard;

/// Sends the range. If a data slice is missing or breaks off, the object is restored first, with the parity slices.
pub(super) async fn body(
    shard: &Shard,
    out: &mut Outgoing<'_>,
    place: &Place,
    stub: &Record,
    range: ByteRange,
) -> Result<(), Failure> {
    if let Some(sent) = from_data_slices(shard, out, place, stub, range).await {
        return sent;
    }
    let (opened, _) = opened::restored(shard, place, stub.commit).await?;
    if opened.object.record().content_id() != stub.content_id() {
        return Err(StoreError::Contended("the object was replaced while its slices were read").into());
    }
    let rest = out.rest_of(range);
    super::body(shard, out, &opened, rest).await
}

/// Returns `None` if a slice cannot be read, and an error if the client's connection fails.
async fn from_data_slices(
    shard: &Shard,
    out: &mut Outgoing<'_>,
    place: &Place,
    stub: &Record,
    range: ByteRange,
) -> Option<Result<(), Failure>> {
    let (id, view, of) = (stub.slices()?, &place.view, SlicedRange { size: stub.size, range });
    let (bucket, name) = (view.bmd.slices(&place.bucket)?, id.name(&place.name)?);
    let grant = Grant::of_job("replicas", [(bucket.clone(), Access::ALL)]);
    let holders = place.protected()?.synced_slice_holders(id.scheme).into_iter();
    let holders: Vec<_> =
        holders.map(|to| There { view: view.clone(), bucket: bucket.clone(), owner: to.clone() }).collect();
    // Only a holder knows which slice it has. So ask all holders: each sends its part of the range, which may be empty.
    let asked = holders
        .iter()
        .map(async |there| Taking { shard, grant: &grant, there, name: &name }.take_range(of).await);
    let found = join_all(asked).await.into_iter().flatten().flatten();
    let mut slices: BTreeMap<usize, Fetched<'_>> =
        found.map(|slice| (slice.record().slice_number(), slice)).collect();
    // Check for missing slices before the head is sent, so that the client gets a status if the restore fails too.
    if (0..id.scheme.slices())
        .any(|number| of.in_slice(id.scheme, number).len > 0 && !slices.contains_key(&number))
    {
        return None;
    }
    let mut buf = RingBuf(shard.handle.buffers().heap(limits::IO_BUFFER_BYTES));
    for (number, len) in of.pieces(id.scheme) {
        buf.set_len(len);
        buf.0 = slices.get_mut(&number)?.fill(buf.0).await.ok().filter(|(_, got)| *got == len)?.0;
        if let Err(failure) = out.send_bytes(&buf).await {
            return Some(Err(failure));
        }
    }
    slices.into_values().for_each(Fetched::close);
    Some(Ok(()))
}
