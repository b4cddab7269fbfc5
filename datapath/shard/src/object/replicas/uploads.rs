//! Sends a piece of an open upload to one of its replicas.

use weir_replicas::Verdict;
use weir_replicas::uploads::Piece;
use weir_store::StoreError;

use super::put_stored;
use crate::fail::Failure;
use crate::object::local_uploads::{here, if_open};
use crate::object::place::Place;
use crate::peers::{Replica, Sending, UploadPiece};

/// Sends this owner's current state of a piece.
pub(super) async fn send(to: Replica<'_>, place: &Place, id: &str, piece: Piece) -> Result<Verdict, Failure> {
    let about = |part| Replica { upload: Some(UploadPiece { id, part }), ..to };
    if piece == Piece::Reset {
        return about(None).remove().await;
    }
    let (Piece::Part(number) | Piece::PartIfMissing(number)) = piece else {
        return match if_open(here(to.shard, place, id).await)? {
            Some(upload) => {
                about(None).put(Sending { record: &upload.record, parts: &[], crc32c: None }, &[]).await
            }
            None => about(None).remove().await,
        };
    };
    let (to, place) = (about(Some(number)), place.again(to.shard, Some(id)).await?);
    let part = place.volume().part_object(&place.bucket, &place.name, id, number).await?;
    let part = part.ok_or_else(|| StoreError::NoSuchUpload { id: id.to_owned() })?;
    if piece == Piece::PartIfMissing(number) && to.has_part(part.record().commit).await? {
        return Ok(Verdict::Done);
    }
    put_stored(&to, &part, part.record(), Some(part.crc32c().await?)).await
}
