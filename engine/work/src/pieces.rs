//! The requests that jobs on archives send to their node: write an object from pieces, and read pieces.

use std::sync::Arc;

use async_trait::async_trait;
use futures_channel::mpsc;
use weir_archive::{Form, Piece, PieceOf};
use weir_store::Watch;
use weir_types::{Bucket, Error, ObjectName};

use crate::TransformCall;

/// Work on the bytes of objects, for jobs.
#[async_trait]
pub trait Contents: Send + Sync {
    /// Writes an object that this node owns out of pieces of other objects. Returns its size.
    async fn make(&self, call: MakeCall) -> Result<u64, Error>;

    /// Reads pieces of objects into memory, wherever they are, in their order.
    async fn read(&self, call: ReadCall) -> Result<Vec<Result<Vec<u8>, Error>>, Error>;

    /// Transforms an object that this node owns, and stores the result at the owner of its name. Returns the
    /// object's size. Returns `None` if the object exists neither here nor at its origin.
    async fn transform_object(&self, call: &TransformCall) -> Result<Option<u64>, Error>;
}

/// A request to write an object that this target owns.
pub struct MakeCall {
    /// The object's bucket.
    pub bucket: Bucket,
    /// The object's name.
    pub name: ObjectName,
    /// The object's form.
    pub form: Form,
    /// Whether to add the pieces to an archive that exists.
    pub append: bool,
    /// The pieces, in batches. An empty batch ends the object. If the channel closes before that, nothing is stored.
    pub pieces: mpsc::Receiver<Vec<Piece>>,
    /// Whether to unpack the objects, which are compressed archives.
    pub unpack: bool,
    /// The reaction to a piece that does not exist.
    pub missing: Missing,
    /// ID of the job, if the object must record which job created it.
    pub made_by: Option<String>,
    /// Receives the progress for each piece.
    pub watch: Arc<dyn Watch>,
}

/// The reaction to a piece that does not exist, or that can never be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Missing {
    /// Leave it out, and name it. Only a damaged piece is an error.
    Skip,
    /// Leave it out, and report an error.
    Report,
    /// Store nothing.
    Fail,
}

/// Pieces to read into memory.
#[derive(Clone, Debug)]
pub struct ReadCall {
    /// The pieces. The caller bounds their sizes.
    pub pieces: Vec<PieceOf>,
    /// The data of each piece.
    pub what: ReadWhat,
}

/// The data that a [`ReadCall`] returns for each piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadWhat {
    /// Its bytes.
    Content,
    /// Its size, as 8 bytes, little-endian.
    Size,
    /// Like `Size`, after comparing a cached copy with its origin.
    LatestSize,
    /// The members of an archive, in archive order: see [`weir_archive::listed`]. The range of the piece
    /// selects members, not bytes.
    Members,
    /// The number of files in the index of an archive, as 8 bytes, little-endian. Empty if the archive has no index.
    Indexed,
}
