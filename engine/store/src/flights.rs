//! The downloads in progress on one mountpath. All threads share the table, so a miss finds or begins its download without a
//! message to the committer.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weir_types::{Bucket, ObjectName};

use crate::generation::Slot;
use crate::{Disk, Flight, FlightError, Outcome, StoreError, Volume};

/// Parts of the table, each with its own lock. Even with all of a node's requests in flight, each has few entries.
const STRIPES: usize = 1024;

/// Weak, because a flight keeps its work file open. One that ends without a commit must give that space back.
type Entry<F> = (Bucket, ObjectName, Weak<Flight<F>>);

pub(crate) struct Flights<F>(Box<[Mutex<Vec<Entry<F>>>]>);

impl<F> Default for Flights<F> {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| Mutex::default()).collect())
    }
}

impl<F> Flights<F> {
    fn stripe(&self, bucket: &Bucket, name: &ObjectName) -> &Mutex<Vec<Entry<F>>> {
        &self.0[Slot::of(bucket, name).number() % STRIPES]
    }

    /// Follows the flight of this name, or leads a new one if there is none. `None` if the name has a flight that takes no more
    /// readers. Its commit may have begun, so only the committer [replaces](Self::forget) it.
    pub(crate) fn join(&self, bucket: &Bucket, name: &ObjectName, map_version: u64) -> Option<Outcome<F>> {
        let mut stripe = self.stripe(bucket, name).lock();
        stripe.retain(|(.., flight)| flight.strong_count() > 0);
        let mut of_name = stripe.iter().filter(|entry| (&entry.1, &entry.0) == (name, bucket));
        if let Some(flight) = of_name.find_map(|(.., flight)| flight.upgrade()) {
            return flight.takes_readers(map_version).then_some(Outcome::Follow(flight));
        }
        let flight = Flight::new(map_version);
        stripe.push((bucket.clone(), name.clone(), Arc::downgrade(&flight)));
        Some(Outcome::Lead(flight.lead()))
    }

    /// Removes the flight of this name if it takes no more readers.
    pub(crate) fn forget(&self, bucket: &Bucket, name: &ObjectName, map_version: u64) {
        let takes_readers = |flight: &Weak<Flight<F>>| {
            flight.upgrade().is_some_and(|flight| flight.takes_readers(map_version))
        };
        self.stripe(bucket, name)
            .lock()
            .retain(|entry| (&entry.1, &entry.0) != (name, bucket) || takes_readers(&entry.2));
    }

    /// Ends the flights of a bucket that is being removed: their objects must not bring the bucket back.
    pub(crate) fn break_off(&self, bucket: &Bucket) {
        for stripe in &self.0 {
            let flights = Vec::from_iter(
                stripe.lock().iter().filter(|entry| entry.0 == *bucket).map(|entry| entry.2.clone()),
            );
            flights
                .iter()
                .filter_map(Weak::upgrade)
                .for_each(|flight| flight.break_off(FlightError::Abandoned));
        }
    }
}

impl<D: Disk> Volume<D> {
    /// Carries out `Change::ColdBegin` on the caller's thread, as if it came before the changes that wait for the committer.
    /// `None` if only the committer can, as after a change of the cluster map that it has not seen.
    pub async fn begin_download(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        map_version: u64,
    ) -> Result<Option<Outcome<D::File>>, StoreError> {
        let mountpath = self.mountpath();
        mountpath.refuse_poisoned()?;
        let joined = (map_version == mountpath.map_version())
            .then(|| mountpath.flights.join(bucket, name, map_version))
            .flatten();
        if !matches!(joined, Some(Outcome::Lead(_))) {
            return Ok(joined);
        }
        // An earlier flight leaves the table only after its commit, so this finds its object.
        match self.head(bucket, name).await {
            Ok(record) if record.partial().is_none() => Ok(Some(Outcome::Present(record))),
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(joined),
        }
    }
}
