//! Stores files that the control core downloads from URLs. The control core reads a file, and this target's
//! shard takes its pieces one by one and commits the object like a PUT.

use std::rc::Rc;

use weir_ais::{AisOp, DownloadOp};
use weir_auth::Grant;
use weir_http::{HeaderSlots, OwnedHead, parse_head};
use weir_store::{Attrs, Buffer as _, ContentHeaders, Expected, Terms};
use weir_types::{Access, Bucket, CustomMeta, ObjectName, limits};

use crate::fail::Failure;
use crate::object::moves;
use crate::object::place::PlaceError;
use crate::object::put;
use crate::shard::{ControlCall, ControlOp, ControlReply, Shard};

const BROKEN: Failure = Failure::Overloaded("the download has ended before the file was complete");

/// Stores a file. Returns its size in bytes.
pub(super) async fn store(shard: &Rc<Shard>, bucket: &Bucket, name: &ObjectName) -> Result<u64, Failure> {
    let grant = Grant::of_job("download", [(bucket.clone(), Access::PUT)]);
    let allowed = grant.require(Access::PUT, bucket).map_err(|_| Failure::Place(PlaceError::Masked))?;
    let place = shard.place(bucket, name, allowed).await?;
    moves::own(shard, &place).await?;
    let mut pieces = Pieces { shard, grant, bucket, name, ticket: None };
    let head = pieces.next().await?;
    let fields = |wanted: &'static str| {
        head.headers.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value.as_str())
    };
    pieces.ticket = fields("ticket").next().and_then(|ticket| ticket.parse().ok());
    let size = fields("size").next().and_then(|size| size.parse().ok());
    put::admit(&place, size).await?;
    let kinds = put::kinds(&place, None);
    let volume = place.volume();
    let mut writer = volume.writer(&put::options(size, place.durability(), &kinds)).await?;
    let mut buf = volume.disk().clone().heap(limits::IO_BUFFER_BYTES);
    loop {
        let piece = pieces.next().await?;
        if piece.status == 204 {
            break;
        }
        // All pieces but the last are multiples of a buffer, so the writes are aligned.
        for bytes in piece.body.chunks(limits::IO_BUFFER_BYTES) {
            buf.set_len(bytes.len());
            buf.copy_from_slice(bytes);
            let (back, written) = writer.write(buf).await;
            written?;
            buf = back;
        }
    }
    let prepared = writer.finish(&Expected { size, checksums: Vec::new() }).await?;
    let mut custom = CustomMeta::default();
    for (key, value) in fields("custom").filter_map(|pair| pair.split_once('=')) {
        // Metadata that does not fit into the record is left out. The next job then downloads the file again.
        if let Err(error) = custom.set(key, value) {
            tracing::debug!(%name, "metadata of the downloaded file is left out: {error}");
        }
    }
    let content_type = fields("content-type").next().map(str::to_owned);
    let encoding = fields("content-encoding").next().map(str::to_owned);
    let attrs = Attrs {
        custom,
        content: ContentHeaders { content_type, encoding, ..ContentHeaders::default() },
        etag: prepared.md5_etag(),
        ..Attrs::default()
    };
    Ok(put::commit(shard, &place, prepared, attrs, Terms::default(), None).await?.record.size)
}

/// The pieces of a file, in order.
struct Pieces<'p> {
    shard: &'p Shard,
    grant: Grant,
    bucket: &'p Bucket,
    name: &'p ObjectName,
    ticket: Option<u64>,
}

impl Pieces<'_> {
    async fn next(&self) -> Result<ControlReply, Failure> {
        let (bucket, name, ticket) = (self.bucket.clone(), self.name.clone(), self.ticket);
        let call = ControlCall {
            op: ControlOp::Ais(Box::new(AisOp::Download(DownloadOp::Next { bucket, name, ticket }))),
            head: head()?,
            body: Vec::new(),
            grant: self.grant.clone(),
            peer: ([127, 0, 0, 1], 0).into(),
            request_id: String::new(),
        };
        let asked = self.shard.shared.control.submit(call);
        let asked = asked.ok_or(Failure::Overloaded("the control core's queue is full"))?;
        asked.await.filter(|reply| reply.status < 300).ok_or(BROKEN)
    }
}

/// The head of a request that no client sent. Only logs and error messages use it.
fn head() -> Result<OwnedHead, Failure> {
    let mut slots = HeaderSlots::default();
    let parsed = parse_head(b"GET /v1/download HTTP/1.1\r\nHost: localhost\r\n\r\n", &mut slots);
    parsed.ok().flatten().map(|(head, _)| head.to_owned()).ok_or(BROKEN)
}
