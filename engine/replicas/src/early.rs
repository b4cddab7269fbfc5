//! An owner may send the bytes of a new object to other targets while it still receives them
//! (docs/decisions/0088-early-bytes.md).
//!
//! These bytes change nothing: they wait in work files. The change has the same steps as without them, but its messages
//! name the files. A target that has no such file gets the bytes then.

use std::sync::Arc;

use weir_cluster::{ClusterView, NodeId};
use weir_store::{Prepared, Record, SentEarly, StoreError};
use weir_types::Scheme;

use crate::owner::replicas_after;
use crate::peers::{Peers, mismatch};
use crate::slices::scheme_for;
use crate::{Answer, Named, Order, Target, Verdict};

/// The targets that will need the bytes of a new object, unless the replica plan changes.
pub struct Receivers<'v> {
    /// With a scheme, the targets get one slice each, in order. Without one, each gets the whole object.
    pub scheme: Option<Scheme>,
    /// The targets.
    pub targets: Vec<&'v NodeId>,
}

impl<'v> Receivers<'v> {
    /// `None` if the bucket is not protected, or if it answers a PUT before the other targets have it.
    pub fn of<T: Target>(view: &'v ClusterView, named: Named<'_>, size: u64) -> Option<Self> {
        let name = view.bmd.protected(named.bucket, named.digest)?;
        let sliced = scheme_for::<T>(view, named, size)
            .and_then(|scheme| Some(Self { scheme: Some(scheme), targets: name.slice_holders(scheme)? }));
        let receivers = sliced.unwrap_or_else(|| Self { scheme: None, targets: name.others() });
        (!receivers.targets.is_empty() && replicas_after(view, named.bucket).is_none()).then_some(receivers)
    }
}

/// The bytes that `to` has got of an object: the given slice, or the whole object.
pub(crate) fn sent_to<'p, F>(
    object: &'p Prepared<F>,
    to: &NodeId,
    slice: Option<(Scheme, usize)>,
) -> Option<&'p SentEarly> {
    object.sent_early.iter().find(|sent| sent.target == to.as_str() && sent.slice == slice)
}

impl<T: Target> Peers<'_, T> {
    /// Like [`Peers::tell`], for bytes that the target has got early. Returns `None` if it no longer has them.
    pub(crate) async fn tell_to_keep(
        &self,
        to: &NodeId,
        record: Arc<Record>,
        sent: &SentEarly,
    ) -> Result<Option<bool>, StoreError> {
        let turn = record.commit;
        match self.insist(to, turn, &Order::Keep { record, ticket: sent.ticket, crc32c: sent.crc32c }).await?
        {
            Some(Answer::Changed(Verdict::Done)) => Ok(Some(true)),
            Some(Answer::Changed(Verdict::Differs)) => Ok(None),
            Some(_) => Err(mismatch(to)),
            None => Ok(Some(false)),
        }
    }
}
