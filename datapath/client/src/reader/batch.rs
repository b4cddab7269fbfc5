//! Reads many items with one direct batch for each owner. A GET reads each item that the batches leave open: a large or
//! hot one, one that needs a failover, or any item of a cluster that has no direct batches.

use std::collections::HashMap;
use std::sync::Mutex;

use weir_ais::ItemRange;
use weir_ais::direct::{self, Frame, Status};
use weir_types::ObjectName;

use super::get::Referral;
use super::{Buffer, Item, Room};
use crate::{Body, Client, Error, Method, Node, Request, Response, Result, To, Tries};

/// An item and its progress.
struct Slot<'a> {
    item: &'a Item,
    result: Option<Result<Buffer>>,
    /// Set if the batch has left the item to a GET.
    referral: Option<Referral>,
    room: Option<Box<dyn Room>>,
}

impl Client {
    /// Reads items, and returns their results in the same order.
    pub fn read_many(&self, items: &[Item]) -> Vec<Result<Buffer>> {
        self.read_many_into(items, Vec::new())
    }

    /// The same, with room for the items.
    pub(super) fn read_many_into(
        &self,
        items: &[Item],
        rooms: Vec<Option<Box<dyn Room>>>,
    ) -> Vec<Result<Buffer>> {
        // An invalid key would fail its whole batch.
        let refusal = |item: &Item| {
            ObjectName::new(&*item.object.name).err().map(|error| Err(Error::Config(error.to_string())))
        };
        let mut rooms = rooms.into_iter();
        let slot = |item| Slot { item, result: refusal(item), referral: None, room: rooms.next().flatten() };
        let mut slots = Vec::from_iter(items.iter().map(slot));
        let batches = self.read_batches(&mut slots);
        let open = Vec::from_iter(slots.iter_mut().filter(|slot| slot.result.is_none()).map(Mutex::new));
        let get = |slot: &Mutex<&mut Slot<'_>>| {
            let slot = &mut **slot.lock().expect("only one task has the slot");
            batches.clone().and_then(|()| self.get_item(slot.item, slot.referral.as_ref(), &mut slot.room))
        };
        let mut gets = self.map_in_parallel(&open, get).into_iter();
        slots
            .into_iter()
            .map(|slot| slot.result.or_else(|| gets.next()).expect("each open item has a GET"))
            .collect()
    }

    fn read_batches(&self, slots: &mut [Slot<'_>]) -> Result<()> {
        #[allow(clippy::mutable_key_type, reason = "a node is hashed by its URL")]
        let mut by_owner = HashMap::<_, Vec<_>>::new();
        for run in slots.chunk_by_mut(|a, b| a.item.object.bucket == b.item.object.bucket) {
            let owners = self.owners(&run[0].item.object.bucket)?;
            for slot in run.iter_mut().filter(|slot| slot.result.is_none() && slot.item.may_fit_batch()) {
                by_owner.entry(owners.of(&slot.item.object.name)).or_default().push(slot);
            }
        }
        let batches = by_owner
            .iter_mut()
            .flat_map(|(owner, slots)| slots.chunks_mut(direct::ITEMS_MAX).map(move |slots| (owner, slots)));
        self.in_parallel(batches, |(owner, slots)| self.read_batch(owner.as_ref(), slots))
    }

    /// If a response breaks off, the next request has only the remaining items.
    fn read_batch(&self, owner: Option<&Node>, mut slots: &mut [&mut Slot<'_>]) -> Result<()> {
        let mut tries = Tries::default();
        loop {
            let (items, mut done) = (slots.iter().map(|slot| slot.item), 0);
            let mut response = match self.post_items(direct::PATH, owner, items, &mut tries) {
                // A proxy may refuse the batch as a whole.
                Err(error @ Error::Refused { .. }) if !error.is_temporary() => return Ok(()),
                response => response?,
            };
            let received = slots.iter_mut().try_for_each(|slot| {
                let (frame, content) = self.receive_frame(&mut response, done, &mut slot.room)?;
                match frame.status {
                    Status::UseGet => {
                        let replica = String::from_utf8_lossy(&content).into_owned();
                        slot.referral = Some(Referral { version: frame.version, replica });
                    }
                    status if status.is_temporary() => {}
                    // If the origin's HEAD has no ETag, the version consists of size and time. Only a GET compares those.
                    Status::Changed if slot.item.member.is_none() && slot.item.crc32c.is_none() => {}
                    _ => slot.result = Some(slot.item.outcome(&frame, content)),
                }
                done += 1;
                tries.note_progress();
                Ok(())
            });
            match received {
                Ok(()) => return finish(response),
                Err(error) => self.pause(&mut tries, error)?,
            }
            slots = &mut slots[done..];
        }
    }

    /// Sends a batch.
    pub(super) fn post_items<'a>(
        &self,
        path: &str,
        owner: Option<&Node>,
        items: impl IntoIterator<Item = &'a Item>,
        tries: &mut Tries,
    ) -> Result<Response> {
        let body = Body::Bytes(direct::Request::write(items.into_iter().map(Item::as_direct)).into());
        let request = Request::new(Method::Post, path).body(body).idempotent();
        self.send_with(&request.to(owner.cloned().map_or(To::Gateway, To::Routed)), tries)
    }

    /// The final frame of the item with this number, and its bytes.
    pub(super) fn receive_frame(
        &self,
        response: &mut Response,
        number: usize,
        room: &mut Option<Box<dyn Room>>,
    ) -> Result<(Frame, Buffer)> {
        loop {
            self.check_cancelled()?;
            let mut header = [0; Frame::BYTES];
            response.fill(&mut header)?;
            let frame =
                Frame::read(&header, number).map_err(|error| response.unexpected("a frame", error))?;
            let mut content = Buffer::within(room, frame.len)?;
            self.fill_in_steps(&mut content, |room| response.fill(room))?;
            if frame.status != Status::Wait {
                return Ok((frame, content));
            }
        }
    }
}

/// Reads the end of the body, so that the connection is reused. Losing the connection here loses no item.
pub(super) fn finish(mut response: Response) -> Result<()> {
    match response.receive(&mut [0]) {
        Ok(1..) => Err(response.unexpected("one frame for each item", "more")),
        _ => Ok(()),
    }
}

impl Item {
    fn may_fit_batch(&self) -> bool {
        let len = self.as_direct().range.and_then(|range| range.len);
        self.member.is_some() || len.is_none_or(|len| len <= direct::OBJECT_BYTES_MAX)
    }

    fn as_direct(&self) -> direct::Item<'_> {
        let range = self.range.as_ref().map(|range| ItemRange {
            start: range.start,
            len: (range.end < u64::MAX).then(|| range.end.saturating_sub(range.start)),
        });
        let Self { ref object, version, crc32c, .. } = *self;
        direct::Item {
            bucket: &object.bucket,
            key: &object.name,
            member: self.member.as_deref(),
            range,
            version,
            crc32c,
        }
    }

    pub(super) fn outcome(&self, frame: &Frame, content: Buffer) -> Result<Buffer> {
        match frame.status {
            Status::Ok if self.version.is_none_or(|version| version == frame.version) => Ok(content),
            Status::Ok | Status::Changed => Err(Error::Changed(self.to_string())),
            status => Err(Error::refused(status as u16, String::from_utf8_lossy(&content))),
        }
    }
}
