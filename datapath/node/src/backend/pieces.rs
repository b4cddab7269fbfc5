//! Passes work to the shards for jobs that build new objects from pieces of existing objects.

use futures_channel::oneshot;
use weir_handlers::{MakeTask, OnMissing, ReadPart, ReadTask};
use weir_shard::Inbound;
use weir_work::{BackendError, MakeCall, Missing, ReadCall, ReadWhat, Unread};

use super::NodeBackend;
use crate::failures::{no_room, outcome};

/// Writes an object out of pieces.
pub(super) async fn make(node: &NodeBackend, call: MakeCall) -> Result<u64, BackendError> {
    let (done, made) = oneshot::channel();
    let MakeCall { bucket, name, form, append, pieces, unpack, missing, made_by, watch } = call;
    let missing = match missing {
        Missing::Skip => OnMissing::Skip,
        Missing::Report => OnMissing::Report,
        Missing::Fail => OnMissing::Fail,
    };
    let task = MakeTask { bucket, name, form, append, pieces, unpack, missing, made_by, watch, done };
    node.give(Inbound::Work(Box::new(move |shard| weir_handlers::make(shard, task))))?;
    Ok(outcome(made.await.map(|made| made.map(Some)))?.unwrap_or_default())
}

/// Reads pieces into memory.
pub(super) async fn read(
    node: &NodeBackend,
    call: ReadCall,
) -> Result<Vec<Result<Vec<u8>, Unread>>, BackendError> {
    let (done, read) = oneshot::channel();
    let what = match call.what {
        ReadWhat::Content => ReadPart::Content,
        ReadWhat::Size => ReadPart::Size,
        ReadWhat::LatestSize => ReadPart::LatestSize,
        ReadWhat::Members => ReadPart::Members,
        ReadWhat::Indexed => ReadPart::Indexed,
    };
    let task = ReadTask { pieces: call.pieces, what, done };
    node.give(Inbound::Work(Box::new(move |shard| weir_handlers::read(shard, task))))?;
    let failure = |error: weir_types::Error| match error {
        error if error.is_not_found() => Unread::Missing,
        error if error.is_temporary() => Unread::Later(error.message),
        error => Unread::Never(error.message),
    };
    let read = read.await.map_err(|_| no_room())?;
    Ok(read.into_iter().map(|piece| piece.map_err(failure)).collect())
}
