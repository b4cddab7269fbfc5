//! Reads and writes the job's own files, and reads pieces of input shards. The node's shard threads do the I/O.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_channel::mpsc;
use futures_util::SinkExt;
use futures_util::future::join;
use weir_archive::{Content, Form, Piece, PieceOf};
use weir_store::Watch;
use weir_types::{ByteRange, Error, ObjectName};
use weir_work::{Contents, MakeCall, Missing, ReadCall, ReadWhat};

use super::attempts::Failing;
use super::{Stop, Work};
use crate::runner::parts::Progress;

/// Maximum number of names to try in the search for one that this target owns.
const SALTS: u32 = 100_000;

/// Sends the content of a file, piece by piece.
pub(super) type Pages = mpsc::Sender<Vec<Piece>>;

/// A file that is written while its content is made.
pub(super) struct FileOut<'w> {
    /// Its name.
    pub(super) name: String,
    pub(super) pages: Pages,
    /// Resolves when the file is stored. It must be awaited while the content is sent.
    pub(super) stored: std::pin::Pin<Box<dyn Future<Output = Result<u64, Error>> + Send + 'w>>,
}

impl Work<'_> {
    fn node(&self) -> Result<&dyn Contents, Stop> {
        self.core.backend.contents().map_err(|error| Stop::Failed(error.message))
    }

    /// Chooses an object name that this target owns, so that the target can write the file itself. The name
    /// is `path` with a numbered directory inserted before the last component.
    pub(super) fn own_name(&self, path: &str) -> Result<ObjectName, Stop> {
        let view = self.core.view().map_err(|error| Stop::Failed(error.to_string()))?;
        // With N targets, this takes N tries on average.
        let (dir, file) = path.rsplit_once('/').unwrap_or(("", path));
        let mut names = (0..SALTS).map(|salt| format!("{dir}/{salt}/{file}"));
        let name = names.find(|name| view.is_own(&self.order.work, name));
        let name = name.and_then(|name| ObjectName::new(name).ok());
        name.ok_or_else(|| Stop::Failed("this target is out of service: start the job again".into()))
    }

    /// Begins a file.
    pub(super) fn begin_file(&self, path: &str) -> Result<FileOut<'_>, Stop> {
        let name = self.own_name(path)?;
        let (pages, pieces) = mpsc::channel(0);
        let call = self.call(name.clone(), Form::Plain, pieces);
        Ok(FileOut { name: name.to_string(), pages, stored: Box::pin(self.node()?.make(call)) })
    }

    fn call(&self, name: ObjectName, form: Form, pieces: mpsc::Receiver<Vec<Piece>>) -> MakeCall {
        MakeCall {
            bucket: self.order.work.clone(),
            name,
            form,
            append: false,
            pieces,
            unpack: false,
            missing: Missing::Fail,
            made_by: None,
            watch: Arc::new(Unwatched(self.progress.clone())),
        }
    }

    /// Stores a file. Returns its name.
    pub(super) async fn store(&self, path: &str, content: Content, unpack: bool) -> Result<String, Stop> {
        self.goes_on()?;
        let mut failing = Failing::default();
        loop {
            let name = self.own_name(path)?;
            let (mut pages, pieces) = mpsc::channel(0);
            let call = MakeCall { unpack, ..self.call(name.clone(), Form::Plain, pieces) };
            let content = content.clone();
            let send = async move {
                let piece = Piece { name: String::new(), content };
                // A failed send means that the writer has failed. `make` then returns the error.
                let _ = pages.send(vec![piece]).await.is_ok() && pages.send(Vec::new()).await.is_ok();
            };
            match join(send, self.node()?.make(call)).await.1 {
                Ok(_) => return Ok(name.to_string()),
                Err(error) if error.is_temporary() => self.pause(&mut failing, &error.to_string()).await?,
                Err(error) => return Err(Stop::Failed(error.to_string())),
            }
        }
    }

    /// Reads pieces. Waits for a while if their owner or origin does not answer.
    pub(super) async fn read(
        &self,
        pieces: Vec<PieceOf>,
        what: ReadWhat,
    ) -> Result<Vec<Option<Vec<u8>>>, Stop> {
        self.goes_on()?;
        let mut failing = Failing::default();
        loop {
            let read = self.node()?.read(ReadCall { pieces: pieces.clone(), what }).await;
            let read = read.and_then(|read| {
                let found = read.into_iter().zip(&pieces).map(|(read, piece)| match read {
                    Ok(bytes) => Ok(Some(bytes)),
                    Err(error) if error.is_not_found() => Ok(None),
                    Err(error) => Err(error.about(&piece.object)),
                });
                found.collect::<Result<Vec<_>, _>>()
            });
            match read {
                Ok(read) => return Ok(read),
                Err(error) if error.is_temporary() => self.pause(&mut failing, &error.to_string()).await?,
                Err(error) => return Err(Stop::Failed(error.to_string())),
            }
        }
    }

    /// A range of one of the job's files.
    pub(super) fn of_file(&self, name: &str, start: u64, len: u64) -> Result<PieceOf, Stop> {
        let object = ObjectName::new(name).map_err(|error| Stop::Failed(error.to_string()))?;
        let range = Some(ByteRange { start, len });
        Ok(PieceOf { range, ..PieceOf::object(Arc::new(self.order.work.clone()), object) })
    }

    /// Size of one of the job's files in bytes.
    pub(super) async fn size_of_file(&self, name: &str) -> Result<u64, Stop> {
        let file = PieceOf { range: None, ..self.of_file(name, 0, 0)? };
        let size = self.read(vec![file], ReadWhat::Size).await?.pop().flatten();
        size.and_then(|size| Some(u64::from_le_bytes(*size.first_chunk()?))).ok_or_else(file_is_gone)
    }

    /// Reads ranges of the job's files.
    pub(super) async fn read_files(&self, ranges: Vec<PieceOf>) -> Result<Vec<Vec<u8>>, Stop> {
        let read = self.read(ranges, ReadWhat::Content).await?;
        read.into_iter().map(|bytes| bytes.ok_or_else(file_is_gone)).collect()
    }
}

fn file_is_gone() -> Stop {
    Stop::Failed("a file of the sort is missing: start the job again".into())
}

/// Stops the writing of a file when the job is over, but does not count the file as progress.
pub(super) struct Unwatched(pub(super) Arc<Progress>);

impl Watch for Unwatched {
    fn moved(&self, _objects: u64, _bytes: u64) {}
    fn failed(&self, _what: String) {}
    fn left(&self, _names: u64, _why: &str) {}
    fn is_over(&self) -> bool {
        self.0.is_over()
    }
}

/// Counts the bytes of a shard that is being created.
pub(super) struct Counted {
    pub(super) progress: Arc<Progress>,
    pub(super) bytes: AtomicU64,
}

impl Watch for Counted {
    fn moved(&self, _objects: u64, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
    fn failed(&self, _what: String) {}
    fn left(&self, _names: u64, _why: &str) {}
    fn is_over(&self) -> bool {
        self.progress.is_over()
    }
}
