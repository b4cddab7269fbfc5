//! A GET of a remote object without conditions or parameters, which is most of a cache's work. It skips the router, and a
//! [hit](Hit) also the lookup that can wait for the origin.

use std::rc::Rc;

use weir_conn::{Conn, ConnError};
use weir_s3::ObjectOp;
use weir_s3::op::GetObject;
use weir_shard::http::body::Body;
use weir_shard::http::request::{Handled, Request};
use weir_shard::object::checksum;
use weir_shard::object::get::{Hit, NoHit};
use weir_shard::object::opened::Dialect;
use weir_shard::object::place::Place;
use weir_shard::{Op, hot};
use weir_types::{BucketName, RangeSpec};

use super::errors::Refusal;
use super::facts::Facts;
use super::read::{Selection, with_range};
use super::{S3, refuse};

/// Such a request.
pub(super) struct PlainGet {
    bucket: BucketName,
    place: Rc<Place>,
    range: Option<RangeSpec>,
    checksum_mode: bool,
}

impl PlainGet {
    /// `None` for any other request, and for one that this node cannot begin at once.
    pub(super) fn of(S3 { request, grant }: &S3<'_, '_>) -> Option<Self> {
        let head = &request.head;
        let (bucket, key) =
            hot::is_plain_get(request).then(|| weir_s3::object_of(head, &request.shard.s3))??;
        let range = head.header("range").map(RangeSpec::parse).transpose().ok()?;
        let place = Rc::new(hot::plain_place(request, grant, &bucket, &key)?);
        Some(Self { bucket, place, range, checksum_mode: weir_s3::wants_checksums(head) })
    }

    fn op(&self) -> GetObject {
        GetObject { range: self.range, checksum_mode: self.checksum_mode, ..GetObject::default() }
    }
}

impl S3<'_, '_> {
    pub(super) async fn plain_get(
        self,
        conn: &mut Conn,
        body: &mut Body,
        get: PlainGet,
    ) -> Result<Handled, ConnError> {
        let request = self.request;
        request.trail.note_action("GetObject");
        let done = match self.plain_hit(&get).await {
            Ok(hit) => self.send_hit(conn, &get, &hit).await,
            Err(_open) => {
                // Boxed: a hit would allocate the state of this future.
                Box::pin(async {
                    let follower = request.follower_of(&self.grant).cloned();
                    let s3 = S3 {
                        request: &Request { follower: follower.as_ref(), ..*request },
                        grant: self.grant,
                    };
                    s3.here(conn, body, &get.bucket, &get.place, ObjectOp::Get(get.op()), (Op::Get, None))
                        .await
                })
                .await
            }
        };
        match done {
            Ok(handled) => Ok(handled),
            Err(refusal) => refuse(request, conn, Op::Get, refusal).await,
        }
    }

    async fn plain_hit(&self, get: &PlainGet) -> Result<Hit, NoHit> {
        let (request, place) = (self.request, &get.place);
        if request.head.refuses_caches() {
            return Err(NoHit::default());
        }
        let hit = Hit::open(request.shard, place, get.range).await?;
        let lacks_checksum = get.checksum_mode
            && get.range.is_none()
            && checksum::is_unknown(place, hit.object.object.record());
        if lacks_checksum || hot::may_spread(request, place, hit.range.len) {
            Err(hit.give_up())
        } else {
            Ok(hit)
        }
    }

    async fn send_hit(&self, conn: &Conn, get: &PlainGet, hit: &Hit) -> Result<Handled, Refusal> {
        let (request, place, record) = (self.request, &*get.place, hit.object.object.record());
        let selection =
            Selection { range: hit.range, partial: get.range.is_some(), whole: get.range.is_none() };
        hit.count(request.shard, place);
        // The answer to a range has no checksum.
        let described = hit.object.lines(Dialect::s3(get.checksum_mode && selection.whole), || {
            self.lines(&get.op(), &Facts::of(&hit.record()), &selection)
        });
        let of_range = selection.partial.then(|| with_range(described.clone(), hit.range, record.size));
        let end = place.expiration(record).map(|end| (weir_s3::lifecycle::EXPIRATION, end));
        let head = self.plain_head(of_range.as_ref().unwrap_or(described), &selection, end);
        hot::note_hit(request, (Dialect::s3(get.checksum_mode), place, hit), get.range, || {
            of_range.unwrap_or_default()
        });
        let status = if selection.partial { 206 } else { 200 };
        let sent = hit.send(request.shard, conn, place, head).await.map(|()| Handled {
            op: Op::Get,
            status,
            broken: false,
        });
        Refusal::unless_sent(request, status, sent, Refusal::from)
    }
}
