//! The sources of a simulated read, for the steps of [`weir_cache::fill`]. A read returns the number of the write that it has seen.

use std::sync::Arc;

use futures_util::future::join;
use weir_agreement::runtime;
use weir_cache::fill::{self, Attempt, Filler, Reader};
use weir_cache::resolve::{Download, Extent, Lookup, Resolved, resolve};
use weir_store::{
    Attrs, Expected, FlightError, FlightHead, Lead, Prepared, Record, StoreError, WriteOptions,
};
use weir_types::{BlocksId, EntryId, reserved};

use crate::cached::{Failed, RemoteKey, attrs_of};
use crate::content::{self, write_of};
use crate::origin;
use crate::shard::BODY_MAX;
use crate::store::File;
use crate::world::by_chance;

pub(super) struct Read<'r> {
    pub(super) key: &'r RemoteKey<'r>,
    pub(super) extent: Extent,
}

impl Reader for Read<'_> {
    type Object = Arc<Record>;
    type File = File;
    type Readable = u64;
    type Error = Failed;

    async fn resolve(&self) -> Result<Resolved<Arc<Record>, File>, Failed> {
        match resolve(self.key, Lookup { reads: Some(self.extent), ..Lookup::FRESH }).await? {
            Resolved::Deleted => Err(FlightError::NotFound.into()),
            state => Ok(state),
        }
    }

    async fn stored(&self, record: Arc<Record>, _: Option<EntryId>) -> Result<u64, Failed> {
        Ok(write_of(&record))
    }

    async fn blocks(&self, header: &Arc<Record>) -> Result<Attempt<u64>, Failed> {
        Ok(self.key.block(header).await?.map_or(Attempt::Again, Attempt::Open))
    }

    async fn arriving(
        &self,
        download: Download<File>,
        _: Option<&Arc<Record>>,
    ) -> Result<Attempt<u64>, Failed> {
        let said = match download {
            Download::Follower(_, said) => said,
            Download::Leader(lead) => {
                let flight = lead.flight().clone();
                let (_, head) = join(fill::download(self, lead, None), flight.head()).await;
                head.map(|head| Arc::new(weir_cache::resolve::Storage::record_of(self.key, &head)))
            }
        };
        match said {
            Ok(record) => Ok(Attempt::Open(write_of(&record))),
            Err(FlightError::Abandoned) => Ok(Attempt::Again),
            Err(error) if error.is_local() => Ok(Attempt::Uncached),
            Err(error) => Err(error.into()),
        }
    }

    async fn origin(&self) -> Result<u64, Failed> {
        let (question, said) = self.key.read_origin(Arc::default(), None).await;
        question.settle(self.key, &said).await;
        Ok(write_of(&*said?))
    }
}

impl<'r> Filler for Read<'r> {
    type Key = RemoteKey<'r>;
    type Source = Arc<Record>;

    fn key(&self) -> &RemoteKey<'r> {
        self.key
    }

    async fn request(&self, _: Option<&Record>) -> Result<Arc<Record>, FlightError> {
        origin::read(self.key.name(), None).await
    }

    fn head(&self, there: &Arc<Record>) -> FlightHead {
        FlightHead { size: Some(there.size), attrs: attrs_of(there) }
    }

    async fn write(
        &self,
        there: Arc<Record>,
        head: &mut FlightHead,
        lead: &Lead<File>,
    ) -> Result<Prepared<File>, FlightError> {
        let (volume, write, size) = (&self.key.place.shard.store.volume, write_of(&there), head.size);
        let written = async {
            if self.extent == Extent::Range {
                let id = BlocksId::of(self.key.name(), there.size, &write.to_string(), "");
                head.attrs.custom.set(reserved::BLOCKS, id.to_string()).expect("the metadata is small");
                return volume.header(there.size).await;
            }
            let options = WriteOptions { size_hint: size, small_in_memory: false, ..WriteOptions::default() };
            let mut writer = volume.writer(&options).await?;
            lead.begin(head.clone(), &writer);
            runtime::sleep(by_chance(BODY_MAX)).await;
            writer.write(content::bytes_of(write)).await.1?;
            writer.finish(&Expected { size, checksums: Vec::new() }).await
        };
        written.await.map_err(|error: StoreError| FlightError::from(&error))
    }

    fn may_keep(&self, _: &Attrs) -> bool {
        true
    }

    async fn commit(&self, lead: Lead<File>, prepared: Prepared<File>, attrs: Attrs) -> bool {
        self.key.store(prepared, attrs, Some(lead)).await;
        true
    }
}
