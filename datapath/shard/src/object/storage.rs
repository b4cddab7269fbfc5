//! The disks and the origin of a remote key, as [`weir_cache`] uses them. The lookups of lower layers reach fills only through these traits.

use crate::fail::Failure;
use crate::object::fill::{self};
use crate::object::flight_file::flight_error;
use crate::object::flights::Joined;
use crate::object::remote_key::{RemoteKey, amend, described, modified_ns};
use crate::object::{cold, evict, flights, lookup, opened, pending};
use crate::shard::Shard;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use weir_cache::back::Queue;
use weir_cache::resolve::Storage;
use weir_cache::{Cache, Demand, Moment, Name, Owner, Proof, Question, Said, Want, version};
use weir_disks::RingFile;
use weir_disks::committer::now_ns;
use weir_store::{Change, CustomChange, FlightError, FlightHead, Outcome, Record};
use weir_types::{EntryId, OriginKind};

/// A new stamp writes a whole extent again. One above this size gets it only if it is read this often within its TTL.
const STAMPED_BYTES_MAX: u64 = 4 << 10;
const READS_FOR_STAMP_MIN: u64 = 4;

impl RemoteKey<'_> {
    /// Asks for the bytes of any other version than the copy's, and begins their download (decision 40).
    async fn download_unless(&self, shard: &Rc<Shard>, copy: &Record, etag: String) -> Result<Said, Failure> {
        let (place, (cache, name, _)) = (self.place, Owner::place(self));
        let question = Question::begin(cache, name, Arc::default());
        let stream = match cold::origins(shard, place)?
            .get_unless(&cold::remote_bucket(place), &place.name, etag)
            .await
        {
            Ok(Some(stream)) => stream,
            Ok(None) => return Ok(Ok(Arc::new(copy.clone()))),
            Err(error) => return Ok(Err(FlightError::of_origin(error))),
        };
        let said = cold::said(place, Ok(&stream.facts));
        question.answered(cache, name, Some(copy), &said);
        evict::version(shard, place, copy).await?;
        if place.keeps_copies()
            && let Joined::Leads(lead) = flights::join(shard, place).await?
        {
            fill::start(shard, place, lead, Some((stream, question)));
        }
        Ok(said)
    }
}

impl Owner for RemoteKey<'_> {
    type Error = Failure;

    fn place(&self) -> (&Cache, Name<'_>, Demand) {
        (&self.shard.shared.cache, self.place.cached_name(self.shard), self.place.demand())
    }

    async fn here(&self) -> Option<Arc<Record>> {
        opened::head(self.shard, self.place).await.ok()
    }

    async fn ask(&self, copy: Option<&Record>) -> Said {
        let (shard, place) = (self.shard, self.place);
        place.note_asked();
        // The answer "not modified" has no metadata, so only AIS's ways to read the latest version use it. Readers of a
        // partial object want no download of all its bytes.
        let want = place.demand().want;
        let is_of_ais = want == Want::Latest || want < Want::Latest && lookup::is_always_asked(place);
        let whole = copy.filter(|copy| is_of_ais && copy.partial().is_none() && cold::may_fetch(place));
        let etag = whole.and_then(|copy| copy.remote.as_ref()?.etag.clone());
        let said = match (self.downloads.filter(|_| !self.has_missed.get()), whole, etag) {
            (Some(shard), Some(copy), Some(etag)) => Box::pin(self.download_unless(shard, copy, etag)).await,
            _ => match cold::origins(shard, place) {
                Ok(origins) => Ok(cold::said(
                    place,
                    origins.head(&cold::remote_bucket(place), &place.name).await.as_ref(),
                )),
                Err(failure) => Err(failure),
            },
        };
        place.report_to_owner(shard).await.and(said).map_err(|failure| flight_error(&failure))?
    }

    async fn remove(&self, old: &Record) -> Result<(), Failure> {
        evict::version(self.shard, self.place, old).await
    }

    async fn amend(&self, copy: &Record, there: &Record, stamp: Option<Moment>) {
        // Other origins change the ETag with the metadata, or state other headers for a HEAD than for a GET.
        let is_s3 = self.place.bucket.origin_kind().is_some_and(OriginKind::speaks_s3);
        let (mut custom, like) =
            if is_s3 { (described(copy, there), there) } else { (copy.custom.clone(), copy) };
        stamp.into_iter().for_each(|asked| version::stamp(&mut custom, asked));
        let is_as_it_was = BTreeMap::from_iter(custom.iter()) == BTreeMap::from_iter(copy.custom.iter());
        if is_as_it_was && (&like.content, modified_ns(like)) == (&copy.content, modified_ns(copy)) {
            return;
        }
        let change = CustomChange::OfOrigin(custom, like.content.clone(), modified_ns(like));
        if let Err(error) = amend(self.shard, self.place, copy, change).await {
            tracing::debug!(name = %self.place.name, "the cached object keeps its metadata: {error}");
        }
    }

    fn is_worth_a_stamp(&self, copy: &Record, age: Moment) -> bool {
        let place = self.place;
        let is_rewritten = copy.partial().is_none()
            && copy.size > STAMPED_BYTES_MAX
            && place.volume().mountpath().segment_of(&place.bucket, &place.name).is_some();
        let last_read = || place.disk().room.last_read_ns(place.digest());
        !is_rewritten || last_read().is_some_and(|ns| now_ns().saturating_sub(ns) < age / READS_FOR_STAMP_MIN)
    }

    async fn sleep(&self, time: Duration) {
        self.shard.handle.sleep(time).await;
    }

    async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        self.shard.handle.timeout(time, work).await.ok()
    }
}

impl Storage for RemoteKey<'_> {
    type Object = lookup::Found;
    type File = RingFile;

    async fn open_entry(&self, queue: &Queue, id: EntryId) -> Result<Option<Self::Object>, Failure> {
        match opened::open(self.shard, &pending::entry_place(self.shard, &queue.entries, id)?).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    async fn open_cached(&self) -> Result<Option<Self::Object>, Failure> {
        let (shard, place) = (self.shard, self.place);
        if place.stands_in() {
            return Ok(None);
        }
        match opened::open_record(shard, place).await {
            // Blocks are useless without their origin.
            Ok(found) if found.0.object.record().partial().is_some() && !cold::may_fetch(place) => Ok(None),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) if cold::may_fetch(place) && error.is_stall() => Ok(None),
            Err(error) if cold::may_fetch(place) && (error.is_damage() || error.is_io()) => {
                // Boxed: this path is rare, and each connection would hold the state of its future.
                Box::pin(evict::damaged(shard, place, &error)).await;
                Ok(None)
            }
            found => Ok(Some(found?)),
        }
    }

    fn inspect<'o>(&self, (opened, _): &'o Self::Object) -> (&'o Arc<Record>, Proof) {
        (opened.object.record(), opened.proof.get())
    }

    fn keep_proof(&self, (opened, _): &Self::Object, proof: Proof) {
        opened.proof.set(proof);
    }

    fn before_revalidation(&self, (opened, _): &Self::Object) {
        opened.drop_unpermitted();
    }

    async fn begin_download(&self) -> Result<Option<Outcome<RingFile>>, Failure> {
        let (shard, place) = (self.shard, self.place);
        self.has_missed.set(true);
        if !cold::may_fetch(place) || !place.keeps_copies() {
            return Ok(None);
        }
        cold::origins(shard, place)?;
        // A read needs no committer. So it goes on if the disk takes no changes, or has too many waiting.
        let begin = Change::ColdBegin { bucket: place.bucket.clone(), name: place.name.clone() };
        Ok(place.change(shard, begin).await.ok())
    }

    fn record_of(&self, head: &FlightHead) -> Record {
        cold::record_of(self.place, head)
    }

    async fn wait_for_commits(&self) -> Result<(), Failure> {
        match self.place.wait_for_changes(self.shard).await {
            // The reader goes on to the origin, and may see a newer version than a late commit stores.
            Err(weir_disks::CommitError::Store(error)) if error.is_stall() => {
                self.shard.shared.cache.doubt_copy(self.place.digest());
                Ok(())
            }
            waited => Ok(waited?),
        }
    }
}
