//! Sends the replicas or slices of a protected object while its owner receives it
//! (docs/decisions/0088-early-bytes.md).
//!
//! Nothing here can fail a PUT. If a target does not take its bytes, it gets them again with the change.

use futures_util::future::join_all;
use weir_disks::{RingFile, ThisTarget};
use weir_replicas::Receivers;
use weir_store::{Prepared, SentEarly, SliceRows};
use weir_types::checksum::Crc32c;
use weir_types::{Scheme, limits};

use super::grant_for;
use crate::http::fields::{EARLY_REPLICA, EARLY_SLICE};
use crate::object::place::Place;
use crate::peers::{EarlyPut, LinkError};
use crate::shard::Shard;

/// The transfers of one object. Dropping this closes their connections, and the targets then remove the bytes.
pub(crate) struct Early<'s> {
    shard: &'s Shard,
    slices: Option<(Scheme, SliceRows)>,
    /// One for each target, in the order of the slices.
    streams: Vec<Stream>,
}

#[derive(Default)]
struct Stream {
    /// `None` after a failure.
    put: Option<EarlyPut>,
    /// The checksum of a slice.
    sum: Crc32c,
}

impl<'s> Early<'s> {
    /// Begins the transfers. `None` if the object needs none, or if the shard has too many.
    pub(crate) async fn begin(shard: &'s Shard, place: &Place, size: u64) -> Option<Self> {
        let Receivers { scheme, targets } =
            Receivers::of::<ThisTarget<'_>>(&place.view, place.named(), size)?;
        let (slices, kind, bytes) = match scheme {
            Some(scheme) => {
                (Some((scheme, SliceRows::new(scheme).ok()?)), EARLY_SLICE, size.div_ceil(scheme.data.into()))
            }
            None => (None, EARLY_REPLICA, size),
        };
        let streams = shard.early_streams.get() + targets.len();
        if streams > limits::EARLY_STREAMS_MAX {
            return None;
        }
        shard.early_streams.set(streams);
        let mut early = Self { shard, slices, streams: targets.iter().map(|_| Stream::default()).collect() };
        let grant = &grant_for(&place.bucket);
        let begun = early.streams.iter_mut().zip(targets).map(|(stream, to)| async move {
            stream.put =
                or_later(EarlyPut::begin(shard, grant, (place.at(to), &place.name), kind, bytes).await);
        });
        join_all(begun).await;
        Some(early)
    }

    /// Sends the next bytes of the object. A slow target slows the PUT down, as it would at its end.
    pub(crate) async fn send(&mut self, mut bytes: &[u8]) {
        let Some((_, rows)) = &mut self.slices else {
            join_all(self.streams.iter_mut().map(|stream| stream.send(self.shard, bytes))).await;
            return;
        };
        while rows.fill(&mut bytes) {
            send_row(self.shard, rows, &mut self.streams).await;
        }
    }

    /// Sends the last row. Call this after the last byte of the object.
    pub(crate) async fn flush(&mut self) {
        if let Some((_, rows)) = &mut self.slices {
            send_row(self.shard, rows, &mut self.streams).await;
        }
    }

    /// Waits until the targets have all bytes, and notes their tickets in the object.
    pub(crate) async fn note_in(&mut self, object: &mut Prepared<RingFile>) {
        let (shard, whole_sum) = (self.shard, object.crc32c);
        let scheme = self.slices.as_ref().map(|(scheme, _)| *scheme);
        let sent = self.streams.iter_mut().enumerate().map(|(number, stream)| async move {
            let mut put = stream.put.take()?;
            let (ticket, target) = (or_later(put.ticket(shard).await)?, put.there.owner.to_string());
            stream.put = Some(put);
            let crc32c = if scheme.is_some() { stream.sum.finish() } else { whole_sum };
            Some(SentEarly { target, slice: scheme.map(|scheme| (scheme, number)), ticket, crc32c })
        });
        object.sent_early = join_all(sent).await.into_iter().flatten().collect();
    }

    /// Keeps the connections for other requests. Call this when the object is committed.
    pub(crate) fn end(mut self) {
        self.streams.iter_mut().filter_map(|stream| stream.put.take()).for_each(|put| put.end(self.shard));
    }
}

impl Drop for Early<'_> {
    fn drop(&mut self) {
        self.shard.early_streams.update(|streams| streams - self.streams.len());
    }
}

impl Stream {
    async fn send(&mut self, shard: &Shard, bytes: &[u8]) {
        if let Some(mut put) = self.put.take() {
            self.put = or_later(put.send(shard, bytes).await).map(|()| put);
        }
    }
}

async fn send_row(shard: &Shard, rows: &mut SliceRows, streams: &mut [Stream]) {
    let Ok(cells) = rows.cells() else { return streams.iter_mut().for_each(|stream| stream.put = None) };
    let sent = streams.iter_mut().zip(cells).map(|(stream, cell)| {
        stream.sum.update(cell);
        stream.send(shard, cell)
    });
    join_all(sent).await;
}

fn or_later<T>(done: Result<T, LinkError>) -> Option<T> {
    done.inspect_err(|error| tracing::debug!("a target gets its bytes only with the change: {error}")).ok()
}
