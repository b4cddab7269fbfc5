//! Reads a file or a document at the node that owns its object. Nodes ask each other for `/v1/hf/BUCKET/NAME`.

use std::ops::Range;

use bytes::Bytes;
use weir_auth::Grant;
use weir_conn::Conn;
use weir_disks::uring::RingBuf;
use weir_http::{BodyLength, Method, percent_decode};
use weir_origin::{LentToken, hub_masks};
use weir_shard::http::body::Body;
use weir_shard::http::fields::LENT_HEADER;
use weir_shard::http::request::{HUB_PATH, Handled, Request};
use weir_shard::object::place::{Located, Place, PlaceError, There};
use weir_shard::object::{evict, get, latest};
use weir_shard::peers::{self, Failover, Intent, LinkError};
use weir_shard::records::note;
use weir_shard::relay::spread;
use weir_shard::relay::{Mode, Relay};
use weir_shard::{Failure, Op, Side};
use weir_store::Record;
use weir_types::hub::{self, Document, Head, Subject};
use weir_types::limits::HUB_DOCUMENT_BYTES_MAX;
use weir_types::{Access, Bucket, ByteRange, ObjectName, RangeSpec};

use super::Hub;
use super::errors::{CODE_HEADER, HubError, Refusal};
use super::tree::encoded;

/// Tries for a public file with the caller's token. A try may join the failing download of a caller without a token.
const SPARE_TOKEN_TRIES: u32 = 3;
/// With this field and value, a node has the owner revalidate a document.
const CACHE_CONTROL: &str = "cache-control";
const NO_CACHE: &str = "no-cache";

/// An object, and the right to read it.
struct Object {
    bucket: Bucket,
    name: ObjectName,
    grant: Grant,
    token: Option<LentToken>,
}

impl Object {
    /// An object that the caller may read, as [`Hub::readable`] has decided.
    fn new(bucket: &str, name: &str, token: Option<&LentToken>, run: u64) -> Result<Self, HubError> {
        let bucket =
            hub::bucket(bucket).ok_or_else(|| HubError::new(400, "", "expected a bucket of the hub"))?;
        let name = ObjectName::new(name).map_err(|error| HubError::new(400, "", error.to_string()))?;
        let grant = Grant::of_job("the hub's clients", [(bucket.clone(), Access::GET)]).of_run(run);
        Ok(Self { bucket, name, grant, token: token.cloned() })
    }

    fn path(&self) -> String {
        format!("{HUB_PATH}{}/{}", self.bucket.name, encoded(self.name.as_str()))
    }
}

impl Hub<'_, '_> {
    /// The owner of an object. This node stands in if a peer asks it for the object of another one.
    async fn locate(&self, object: &Object) -> Result<Located, HubError> {
        let (shard, Object { bucket, name, .. }) = (self.request.shard, object);
        let permit = object.grant.require_object(Access::GET, bucket, name.as_str()).map_err(HubError::of)?;
        let here = |place: Place| Located::Here(Place::lent(place, object.token.clone()));
        let owner = match shard.place_for(peers::Intent::Read, bucket, name, permit.clone()).await {
            Ok(place) => return Ok(here(place)),
            Err(PlaceError::Elsewhere(owner)) => *owner,
            // A node without origins cannot add the bucket to the cluster, but the owner can.
            Err(error @ PlaceError::Cluster(_)) if self.request.side == Side::Public => {
                There::of(shard.view(), bucket, name)
                    .filter(|owner| !owner.is_this_node())
                    .ok_or_else(|| HubError::of(error))?
            }
            Err(error) => return Err(HubError::of(error)),
        };
        if self.request.side == Side::Public {
            return Ok(Located::There(Box::new(owner)));
        }
        shard.place_as_stand_in(shard.view(), bucket, name, permit).map(here).map_err(HubError::of)
    }

    pub(super) async fn read_document(
        &self,
        name: &str,
        token: Option<&LentToken>,
        revalidates: bool,
    ) -> Result<Bytes, HubError> {
        let (shard, object) = (self.request.shard, Object::new(hub::API, name, token, self.request.run)?);
        match self.locate(&object).await? {
            Located::Here(place) => {
                if revalidates {
                    place.suspect();
                }
                self.evict_if_masked(&place).await?;
                Ok(self.read_whole(&place).await?.1.into())
            }
            Located::There(there) => {
                let mut fields = Vec::from_iter(token.map(|token| (LENT_HEADER, token.reveal().to_owned())));
                fields.extend(revalidates.then(|| (CACHE_CONTROL, NO_CACHE.to_owned())));
                let ask = async |there: &There| {
                    let asked = (object.path(), &fields[..]);
                    let answer =
                        peers::whole_answer(shard, &object.grant, there, asked, HUB_DOCUMENT_BYTES_MAX)
                            .await?;
                    match answer.status {
                        503 => Err(Failure::Peer {
                            node: format!("t[{}]", there.owner),
                            error: LinkError::Answered(503),
                        }),
                        _ => Ok(answer),
                    }
                };
                let answer =
                    Box::pin(Failover::new(shard, &there, &object.name, Intent::Read).read(ask)).await?;
                if answer.status != 200 {
                    return Err(HubError::in_answer(&answer));
                }
                Ok(answer.body)
            }
        }
    }

    async fn read_whole(&self, place: &Place) -> Result<(Record, Vec<u8>), Failure> {
        let (whole, mut content) = (get::open_whole(self.request.shard, place).await?, Vec::new());
        let add = async |buf: RingBuf, range: Range<usize>| {
            content.extend_from_slice(&buf.as_ref()[range]);
            Ok(())
        };
        whole.read(ByteRange { start: 0, len: whole.record().size }, add).await?;
        Ok((Record::clone(whole.record()), content))
    }

    /// Drops this node's copy of a document if it has hidden hashes. Release 9bec2aef cached such documents, and those
    /// about a commit never age.
    async fn evict_if_masked(&self, place: &Place) -> Result<(), Failure> {
        let shard = self.request.shard;
        if place.bucket.is_of_hub(hub::API)
            && let Some(subject) = with_hashes(place.name.as_str())
            && latest::in_cluster(shard, place).await?.is_some()
        {
            let (record, content) = self.read_whole(place).await?;
            if hub_masks::has_masked_hash(subject, &content) {
                evict::version(shard, place, &record).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn send_file(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        head: &Head,
        path: &str,
    ) -> Result<Handled, Refusal> {
        let (bucket, name) = head.file(path);
        let is_spare = bucket != hub::GATED;
        let token = if is_spare { self.token.as_ref() } else { self.lent_for(head) };
        let mut object = Object::new(bucket, &name, token, self.request.run)?;
        note::bucket(&object.bucket);
        note::forget_lookups();
        if bucket != hub::GATED && self.grant.require_object(Access::GET, &object.bucket, &name).is_ok() {
            // Each caller has its own share of the relays.
            object.grant = self.grant.clone();
        }
        let there = match self.locate(&object).await? {
            Located::Here(place) => return self.send_with_token(conn, place, &object).await,
            Located::There(there) => there,
        };
        let mut fields = self.request.head.without_field(LENT_HEADER);
        if let Some(token) = &object.token {
            let with_token = fields.head().with_field(LENT_HEADER, token.reveal());
            fields = with_token.map_err(|error| HubError::new(400, "", error.to_string()))?;
        }
        let (path, mut head) = (object.path(), fields.head());
        (head.path, head.query) = (&path, "");
        let request = &Request { head, ..*self.request };
        let op = if request.head.method == Method::Head { Op::Head } else { Op::Get };
        let relay =
            Relay { request, grant: &object.grant, there: &there, op, host_bucket: None, mode: Mode::Owner };
        let sent = relay.serve_read_unless(conn, body, &object.name, (CODE_HEADER, hub::NO_REVISION)).await?;
        sent.ok_or_else(|| {
            HubError::new(404, hub::NO_REVISION, format!("the hub lacks the commit of {name}")).into()
        })
    }

    pub(super) async fn send_to_peer(&self, conn: &mut Conn) -> Result<Handled, Refusal> {
        self.request.caught_up().await?;
        let path = percent_decode(self.request.head.path).unwrap_or_default();
        let (bucket, name) =
            path.strip_prefix(HUB_PATH).and_then(|rest| rest.split_once('/')).unwrap_or_default();
        let object = Object {
            grant: self.grant.clone(),
            ..Object::new(bucket, name, self.token.as_ref(), self.request.run)?
        };
        match self.locate(&object).await? {
            Located::Here(place) => {
                if bucket == hub::API && self.request.head.header(CACHE_CONTROL) == Some(NO_CACHE) {
                    place.suspect();
                }
                // Boxed: each request would hold the state of this future.
                Box::pin(self.evict_if_masked(&place)).await?;
                self.send_with_token(conn, place, &object).await
            }
            Located::There(_) => Err(Failure::Behind.into()),
        }
    }

    /// Like [`Self::send`]. A public file needs the caller's token only while the hub limits the origin's own.
    async fn send_with_token(
        &self,
        conn: &mut Conn,
        mut place: Place,
        object: &Object,
    ) -> Result<Handled, Refusal> {
        let is_spare = object.token.is_some() && hub::KINDS.contains(&object.bucket.name.as_str());
        let mut limit = None;
        if is_spare {
            place = place.lent(None);
        }
        let mut retries = if is_spare { SPARE_TOKEN_TRIES } else { 0 };
        loop {
            match self.send(conn, &place).await {
                Err(Refusal::Answer(error, false)) if error.status == 429 && retries > 0 => {
                    limit = Some(error)
                }
                // With an invalid token, the caller can still wait for the end of the limit.
                Err(Refusal::Answer(error, false)) if error.status == 403 => {
                    return Err(limit.unwrap_or(error).into());
                }
                sent => return sent,
            }
            (place, retries) = (place.lent(object.token.clone()), retries - 1);
        }
    }

    /// Answers a GET or HEAD of an object of this node.
    async fn send(&self, conn: &mut Conn, place: &Place) -> Result<Handled, Refusal> {
        let (shard, head) = (self.request.shard, &self.request.head);
        note::bucket(&place.bucket);
        let commit =
            place.name.as_str().split(['@', '/']).find(|part| hub::is_commit(part)).unwrap_or_default();
        let etag = |record: &Record| {
            record.remote.as_ref().and_then(|remote| remote.etag.clone()).unwrap_or_default()
        };
        if head.method == Method::Head {
            let record = latest::record(shard, place).await?;
            return self.describe(conn, commit, &etag(&record), record.size).await;
        }
        // HTTP lets a server ignore a range that it cannot read.
        let asked = head.header("range").and_then(|range| RangeSpec::parse(range).ok());
        place.set_counted(weir_auth::has_ticket(head));
        latest::note_range(place, asked);
        let readable = get::open(shard, place, asked).await?;
        let size = readable.record.size;
        let range = asked
            .map_or(Ok(ByteRange { start: 0, len: size }), |asked| asked.resolve(size))
            .map_err(Failure::from)?;
        let shown = asked.map(|_| format!("bytes {}-{}/{size}", range.start, range.start + range.len - 1));
        let status = if asked.is_some() { 206 } else { 200 };
        let head = self.file_head(
            status,
            (commit, &etag(&readable.record)),
            shown.as_deref(),
            BodyLength::Length(range.len),
        );
        let sent = spread::answer(self.request, conn, place, readable, range, (status, head)).await;
        Refusal::unless_sent(self.request, status, sent, Refusal::from)
    }
}

/// The subject of the document with this name, if that has the hashes of files.
fn with_hashes(name: &str) -> Option<Subject> {
    Document::parse(name).map(|document| document.subject).filter(|subject| hub_masks::has_hashes(*subject))
}
