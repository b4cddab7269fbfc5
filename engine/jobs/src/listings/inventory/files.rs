//! The directory with the inventories of this process. `BID` is a complete one, and `BID.JOB` is being written.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::Mutex;
use weir_agreement::{ControlError, runtime};
use weir_cache::listing::Names;
use weir_cluster::JobId;
use weir_store::ListQuery;
use weir_types::Error;
use weir_types::limits::INVENTORIES_OPEN_MAX;

use super::Description;
use super::file::{Inventory, Writer};

/// The inventories of this process.
pub(in crate::listings) struct Inventories(Arc<Directory>);

struct Directory {
    path: PathBuf,
    /// Inventories that were read, by the ID of their bucket. A worker holds the lock while it opens or deletes a file.
    open: Mutex<HashMap<u64, Arc<Inventory>>>,
}

impl Directory {
    fn inventory(&self, bid: u64) -> io::Result<Option<Arc<Inventory>>> {
        let mut open = self.open.lock();
        if let Some(inventory) = open.get(&bid) {
            return Ok(Some(inventory.clone()));
        }
        let inventory = match Inventory::open(&self.path.join(bid.to_string())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            inventory => Arc::new(inventory?),
        };
        if let Some(other) = open.keys().next().copied().filter(|_| open.len() >= INVENTORIES_OPEN_MAX) {
            open.remove(&other);
        }
        open.insert(bid, inventory.clone());
        Ok(Some(inventory))
    }

    /// The files with the IDs of their buckets.
    fn files(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };
        let with_id = |path: PathBuf| Some((path.file_stem()?.to_str()?.parse().ok()?, path));
        Ok(entries.iter().map(fs::DirEntry::path).filter_map(with_id).collect())
    }
}

impl Inventories {
    pub(in crate::listings) fn new(state_dir: &Path) -> Self {
        Self(Arc::new(Directory { path: state_dir.join("inventories"), open: Mutex::default() }))
    }

    async fn on_worker<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Directory) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ControlError> {
        let directory = self.0.clone();
        let done = runtime::on_worker(move || work(&directory)).await?;
        done.map_err(|error| Error::internal(format!("{}: {error}", self.0.path.display())).into())
    }

    /// The descriptions of the inventory of one bucket, or of all.
    pub(in crate::listings) async fn described(
        &self,
        only: Option<u64>,
    ) -> Result<Vec<Description>, ControlError> {
        self.on_worker(move |directory| {
            let mut all = Vec::new();
            for (bid, path) in directory.files()? {
                if path.extension().is_none() && only.is_none_or(|only| only == bid) {
                    all.extend(directory.inventory(bid)?.map(|inventory| inventory.description().clone()));
                }
            }
            Ok(all)
        })
        .await
    }

    /// A page of a bucket's inventory. `None` if there is none of this name; an empty name matches any.
    pub(in crate::listings) async fn page(
        &self,
        bid: u64,
        name: String,
        query: ListQuery,
    ) -> Result<Option<(Names, bool)>, ControlError> {
        self.on_worker(move |directory| {
            let is_meant =
                |inventory: &Arc<Inventory>| name.is_empty() || inventory.description().name == name;
            directory.inventory(bid)?.filter(is_meant).map(|inventory| inventory.page(&query)).transpose()
        })
        .await
    }

    /// Deletes the files of all buckets whose IDs `is_kept` refuses. A job that writes such a file fails.
    pub(in crate::listings) async fn retain(
        &self,
        is_kept: impl Fn(u64) -> bool + Send + 'static,
    ) -> Result<(), ControlError> {
        self.on_worker(move |directory| {
            let mut open = directory.open.lock();
            for (bid, path) in directory.files()?.into_iter().filter(|(bid, _)| !is_kept(*bid)) {
                open.remove(&bid);
                fs::remove_file(path)?;
                fs::File::open(&directory.path)?.sync_all()?;
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn begin(&self, job: &JobId, description: Description) -> Result<Writer, ControlError> {
        let name = format!("{}.{job}", description.bid);
        self.on_worker(move |directory| {
            fs::create_dir_all(&directory.path)?;
            Writer::create(directory.path.join(name), description)
        })
        .await
    }

    pub(super) async fn push(&self, mut writer: Writer, names: Names) -> Result<Writer, ControlError> {
        self.on_worker(move |_| writer.push(&names).map(|()| writer)).await
    }

    pub(super) async fn finish(&self, writer: Writer, bid: u64) -> Result<(), ControlError> {
        let now_ns = runtime::now_ns();
        self.on_worker(move |directory| {
            let finished = writer.finish(&directory.path.join(bid.to_string()), now_ns);
            directory.open.lock().remove(&bid);
            finished
        })
        .await
    }
}
