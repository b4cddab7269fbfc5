//! Makes the place for a client's request. That may have to wait for an owner, add a bucket, or read the object's tags.

mod tags;

use weir_auth::Permit;
use weir_cluster::{ClusterError, ClusterView};
use weir_types::{Bucket, ObjectName, PassedHeaders};

use crate::object::cold;
use crate::object::place::{Place, PlaceError, restart};
use crate::peers::{Intent, stand_in};
use crate::shard::Shard;

impl Shard {
    /// Makes the place of an object. Fails if the bucket's own access mask does not allow the operation. If
    /// the cluster does not know the bucket, its provider's origin is asked, and the bucket is added. Waits for an
    /// owner that restarts, for a failover, and before a write for the lease.
    pub async fn place(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        permit: Permit,
    ) -> Result<Place, PlaceError> {
        self.place_for(Intent::AtOwner, bucket, name, permit).await
    }

    /// Like [`Shard::place`]. A request that a stand-in can answer does not wait for its owner, and an owner without a
    /// disk in service gets the place of a stand-in for it.
    pub async fn place_for(
        &self,
        intent: Intent,
        bucket: &Bucket,
        name: &ObjectName,
        mut permit: Permit,
    ) -> Result<Place, PlaceError> {
        if let Some(proviso) = permit.take_proviso() {
            return Box::pin(self.place_by_tags(bucket, name, permit, proviso)).await;
        }
        let mut view = self.view();
        if let Some(behind) = view.bmd.behind(bucket) {
            // Callers must resolve the bucket to its remote one first. Otherwise the object would never reach
            // the origin.
            let what = format!("{bucket} stands for {behind} (backend_bck): expected that name here");
            return Err(ClusterError::Conflict { what }.into());
        }
        if view.bucket(bucket).is_err() && self.may_adopt(bucket) {
            let mut adopted = self.shared.control.adopt_bucket(bucket.clone()).await;
            if adopted.is_err()
                && Box::pin(cold::is_readable(self, bucket, name, PassedHeaders::default())).await
            {
                adopted = self.shared.control.adopt_bucket(bucket.clone()).await;
            }
            if adopted? {
                view = self.view();
            }
        }
        let info = view.bucket(bucket)?;
        if !info.props.access.allows(permit.access()) {
            return Err(PlaceError::Masked);
        }
        let usable = |view| match self.own_place(view, bucket, name, permit.clone()) {
            Err(PlaceError::NoDisk) if intent.allows_stand_in(&self.view(), bucket, name) => {
                self.place_as_stand_in(self.view(), bucket, name, permit.clone())
            }
            placed => placed,
        };
        match usable(view) {
            Err(error) if error.may_pass() => {
                let intent = if restart::only_reads(permit.access()) { Intent::Read } else { intent };
                Box::pin(self.wait_for_owner(bucket, name, intent)).await
            }
            Ok(place) if self.is_undisputed(&place.view) => return Ok(place),
            Err(PlaceError::Elsewhere(_))
                if bucket.is_remote() && self.shared.reports.bypasses.has_unreported() =>
            {
                Box::pin(stand_in::wait_for_report(self, bucket, name)).await;
            }
            Ok(_) if self.awaits_lease() && !restart::only_reads(permit.access()) => {
                Box::pin(self.wait_for_lease()).await.map_err(weir_types::Error::from)?;
            }
            Ok(_) => Box::pin(self.wait_for_confirmation(bucket, name)).await,
            Err(error) => return Err(error),
        }
        let is_write = !restart::only_reads(permit.access());
        let is_promised = |view: &ClusterView| is_write && self.is_promised(view, bucket, name);
        Box::pin(self.wait_while(weir_cluster::failover::WAIT_MAX, is_promised)).await;
        let is_confirmed = self.is_ownership_confirmed(bucket, name);
        let place = usable(self.view())?;
        if is_confirmed && !is_promised(&place.view) { Ok(place) } else { Err(PlaceError::Unconfirmed) }
    }

    fn may_adopt(&self, bucket: &Bucket) -> bool {
        bucket.origin_kind().is_some_and(|kind| self.shared.origins.serves(kind))
    }
}
