//! Joins the download of an object or block, or takes its lead.

use std::sync::Arc;

use weir_disks::RingFile;
use weir_disks::room::Reserved;
use weir_store::{Attrs, Change, Expected, Flight, FlightHead, Lead, Outcome};

use crate::fail::Failure;
use crate::object::flight_file::{self, flight_error};
use crate::object::place::Place;
use crate::shard::Shard;

/// The committer's answer to a request for an absent object or block.
pub(crate) enum Joined {
    /// It has arrived meanwhile.
    Present,
    /// Another task brings it.
    Follows(Arc<Flight<RingFile>>),
    /// The caller must bring it.
    Leads(Lead<RingFile>),
}

/// Joins the flight of an object or block, or gets the lead of a new one.
pub(crate) async fn join(shard: &Shard, place: &Place) -> Result<Joined, Failure> {
    let begin = Change::ColdBegin { bucket: place.bucket.clone(), name: place.name.clone() };
    Ok(match place.change(shard, begin).await? {
        Outcome::Follow(flight) => Joined::Follows(flight),
        Outcome::Lead(lead) => Joined::Leads(lead),
        _ => Joined::Present,
    })
}

/// A block or fragment that this shard must download.
pub(crate) struct Claimed {
    pub(crate) number: u64,
    pub(crate) place: Place,
    pub(crate) lead: Lead<RingFile>,
    pub(crate) reserved: Reserved,
}

impl Claimed {
    /// Writes the block's `size` bytes as `next` returns them, and commits it.
    pub(crate) async fn store<B: AsRef<[u8]>>(
        self,
        shard: &Shard,
        size: u64,
        next: impl AsyncFnMut() -> Result<Option<B>, Failure>,
    ) -> Result<(), Failure> {
        let Self { place, lead, reserved, .. } = self;
        let written = async {
            let head = FlightHead { size: Some(size), attrs: Attrs::default() };
            let writer = flight_file::write(shard, (&place, &lead), head, &[], false, next).await?;
            Ok::<_, Failure>(writer.finish(&Expected { size: Some(size), checksums: Vec::new() }).await?)
        };
        match written.await {
            Ok(prepared) => {
                let (attrs, terms) = Default::default();
                if flight_file::commit(shard, (&place, lead), prepared, attrs, terms).await {
                    reserved.keep();
                }
                Ok(())
            }
            Err(failure) => {
                lead.fail(flight_error(&failure));
                Err(failure)
            }
        }
    }
}
