//! The S3 API: the gate admits a request, the router parses it, the permit for its bucket is checked, and a
//! handler answers it.

mod browser;
mod copy;
mod document;
mod errors;
mod facts;
mod form;
mod multipart;
mod passed;
mod plain;
pub(crate) mod proxy;
mod read;
mod through;
mod versions;
mod write;

use weir_ais::Pipeline;
use weir_auth::{BodyRule, ChunkSigner, Grant, NewTags, Permit, Step};
use weir_conn::{Conn, ConnError};
use weir_s3::body::{BodyPlan, Framing};
use weir_s3::chunked::{ChunkVerifier, ChunkedBody, Unverified};
use weir_s3::conditions::WriteConditions;
use weir_s3::tags::Tags;
use weir_s3::{ObjectOp, S3Code, S3Error, S3Op, Setting};
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::fields::{FAILOVER_HEADER, REACHED_HEADER};
use weir_shard::http::ids::{HOST_ID, REQUEST_ID, host_id};
use weir_shard::http::request::{Handled, Request, overloaded};
use weir_shard::object::cold;
use weir_shard::object::moves::{self, Fate};
use weir_shard::object::place::{Located, Place, PlaceError, There};
use weir_shard::object::{transform, uploads};
use weir_shard::peers::{Intent, stand_in};
use weir_shard::records::note;
use weir_shard::relay::{Around, Held, Mode, Payload, Relay};
use weir_shard::{Failure, Op, Side};
use weir_types::policy::Need;
use weir_types::{Access, Bucket, BucketName, NULL_VERSION, ObjectName, Provider};

use crate::ais::append::parts_at_first;
use errors::Refusal;

/// The request and its rights, for the handlers of this API.
pub(crate) struct S3<'r, 'h> {
    pub(crate) request: &'r Request<'h>,
    pub(crate) grant: Grant,
}

/// Serves one request of the S3 API.
pub(crate) async fn serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    match browser::claims(request) {
        true => Box::pin(browser::serve(request, conn, body)).await,
        false => admit_and_serve(request, conn, body).await,
    }
}

/// Answers with an error. A caller without a valid credential gets that of the gate instead.
pub(crate) async fn admit_and_refuse(
    request: &Request<'_>,
    conn: &Conn,
    error: S3Error,
) -> Result<Handled, ConnError> {
    let error = request.admit().map_or_else(S3Error::of, |_| error);
    refuse(request, conn, Op::Control, error.into()).await
}

async fn admit_and_serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    match request.admit() {
        Ok(grant) => {
            let s3 = S3 { request, grant };
            // Boxed: each request would allocate the state of both futures.
            match plain::PlainGet::of(&s3) {
                Some(get) => Box::pin(s3.plain_get(conn, body, get)).await,
                None => Box::pin(serve_admitted(request, s3.grant, conn, body)).await,
            }
        }
        Err(denied) => {
            let kind = match weir_s3::route(&request.head, &request.shard.s3) {
                Ok(S3Op::Object { op, .. }) => nature(&op).0,
                _ => Op::Control,
            };
            let error = match denied {
                weir_auth::Denied::Misdirected | weir_auth::Denied::Clock => {
                    S3Error::of(denied).with_header(FAILOVER_HEADER, "1")
                }
                _ => S3Error::of(denied),
            };
            refuse(request, conn, kind, error.into()).await
        }
    }
}

async fn serve_admitted(
    request: &Request<'_>,
    mut grant: Grant,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    let op = match weir_s3::route(&request.head, &request.shard.s3) {
        Ok(op) => op,
        Err(error) => return refuse(request, conn, Op::Control, error.into()).await,
    };
    request.trail.note_action(op.name());
    if let S3Op::Object { op, .. } = &op {
        grant.set_step(step(op));
        grant.set_new_tags(|| match op.has_tags_elsewhere() {
            true => NewTags::Later,
            false => NewTags::These(op.tags().map(Tags::to_text).unwrap_or_default()),
        });
    }
    let follower = request.follower_of(&grant).cloned();
    let request = &Request { follower: follower.as_ref(), ..*request };
    let s3 = S3 { request, grant };
    let (kind, fate) = match &op {
        S3Op::Object { op, .. } => nature(op),
        S3Op::ListBuckets(_) | S3Op::Bucket { .. } => (Op::Control, None),
    };
    let done = match (request.caught_up().await, op) {
        (Err(behind), _) => Err(behind.into()),
        (Ok(()), op) if s3.has_blocked_acl(&op) => {
            Err(S3Error::new(S3Code::AccessDenied, "the bucket's public access block refuses a public ACL")
                .into())
        }
        (Ok(()), S3Op::Object { bucket, key, version, op }) => {
            let version = version.as_deref();
            let done = match s3.locate_for(intent(&op), (&bucket, &key), op.need(version.is_some())).await {
                Ok(Located::Here(place)) => match versions::place_of(place, &op, version) {
                    Ok(place) => match s3.with_passed(usable(place, &op), &op).await {
                        Ok(place) => s3.here(conn, body, &bucket, &place, op, (kind, fate)).await,
                        Err(refusal) => Err(refusal),
                    },
                    Err(error) => Err(error.into()),
                },
                Ok(Located::There(there))
                    if request.side == Side::Peers
                        && match intent(&op) {
                            Intent::Read => stand_in::is_allowed(&there.view, &there.bucket, &key),
                            Intent::Write => request.is_for_stand_in(),
                            Intent::AtOwner => false,
                        } =>
                {
                    Box::pin(s3.stand_in(conn, body, (&key, version), op, &there)).await
                }
                Ok(Located::There(there)) => {
                    Box::pin(s3.pass_on(conn, body, (&bucket, &key), &op, &there)).await
                }
                Err(refusal) => Err(refusal),
            };
            done.map_err(|refusal| {
                versions::refusal_of(refusal, version.filter(|version| *version != NULL_VERSION))
            })
        }
        (Ok(()), other) => Box::pin(s3.control(conn, body, other)).await,
    };
    match done {
        Ok(handled) => Ok(handled),
        Err(refusal) => refuse(request, conn, kind, refusal).await,
    }
}

async fn refuse(request: &Request<'_>, conn: &Conn, op: Op, refusal: Refusal) -> Result<Handled, ConnError> {
    Box::pin(refusal.end(request, conn, op, |error| words(request, error))).await
}

/// Formats an error as an S3 answer.
fn words(request: &Request<'_>, error: &S3Error) -> Answer {
    if error.code == S3Code::SlowDown {
        overloaded(request.shard);
    }
    note::error(error.code.as_str(), &error.message);
    let mut error = error.clone();
    if let (S3Code::InvalidRange, Some(range)) = (error.code, request.head.header("range")) {
        error = error.with("RangeRequested", range);
    }
    let mut answer = Answer::new(error.status());
    for (name, value) in
        error.headers.iter().filter(|(name, _)| *name != FAILOVER_HEADER || request.side == Side::Peers)
    {
        answer = answer.header(name, value.clone());
    }
    let has_time = error.headers.iter().any(|(name, _)| *name == "Retry-After");
    if error.status() == 503 && !has_time {
        answer = answer.header("Retry-After", "1");
    }
    if weir_s3::render::error_has_body(&error, request.head.method.as_str()) {
        let (id, host) = (request.id_text(), host_id(request.shard));
        answer = answer.body("application/xml", weir_s3::render::error(&error, request.head.path, &id, host));
    }
    identified(request, answer)
}

/// Adds the fields with the request's number and the node's ID.
fn identified(request: &Request<'_>, answer: Answer) -> Answer {
    answer.header(REQUEST_ID, request.id_text()).header(HOST_ID, host_id(request.shard))
}

impl<'h> S3<'_, 'h> {
    /// Finds the node that owns an object, if the caller has the right `needed` in its bucket.
    async fn locate(&self, bucket: &BucketName, key: &ObjectName, needed: Need) -> Result<Located, Refusal> {
        self.locate_for(Intent::Read, (bucket, key), needed).await
    }

    /// The same for a request that may be a change.
    async fn locate_for(
        &self,
        intent: Intent,
        (bucket, key): (&BucketName, &ObjectName),
        needed: Need,
    ) -> Result<Located, Refusal> {
        let shard = self.request.shard;
        let known = match proxy::bucket(self.request, bucket).or_else(|| shard.bucket_by_name(bucket)) {
            None => {
                // A caller without the right must not cause requests to origins, nor add their buckets.
                self.grant.expect_by_name(needed.access, bucket).map_err(S3Error::of)?;
                Box::pin(cold::find_bucket(shard, bucket, key, |bucket| self.payer(bucket, key))).await?
            }
            known => known,
        };
        let Some(found) = known else {
            // A caller without this right must not learn whether the bucket exists.
            let unknown = Bucket::global(Provider::Ais, bucket.clone());
            let _may_look = self.permit(needed, &unknown, key)?;
            return Err(S3Error::no_such_bucket(bucket.as_str()).into());
        };
        note::bucket(&found);
        let permit = self.permit(needed, &found, key)?;
        let placed = match self.request.held() {
            Some(_) => shard.place_under(shard.view(), &found, key, permit),
            None => shard.place_for(intent, &found, key, permit).await,
        };
        match placed {
            Ok(place) => Ok(Located::Here(place.for_changes_of(self.request))),
            Err(PlaceError::Elsewhere(there)) => Ok(Located::There(there)),
            Err(error) => Err(Failure::from(error).into()),
        }
    }

    /// Relays a request to the node that owns the object. A request that a peer has relayed is not relayed
    /// again: in that case, one of the two nodes does not have the current map.
    async fn pass_on(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        (bucket, key): (&BucketName, &ObjectName),
        op: &ObjectOp,
        there: &There,
    ) -> Result<Handled, Refusal> {
        if self.request.side == Side::Peers {
            return Err(Failure::Place(PlaceError::Elsewhere(Box::new(there.clone()))).into());
        }
        let payload = match op.body() {
            None => Payload::Nothing,
            Some(plan) => {
                self.unwrap(body, plan)?;
                match plan.framing {
                    Framing::Plain => Payload::Plain,
                    Framing::AwsChunked { .. } => Payload::AwsChunked,
                }
            }
        };
        let host_bucket = self.request.is_virtual_hosted().then_some(bucket.as_str());
        // The answer to CompleteMultipartUpload has the object's URL, but the owner sees another host and
        // path than the client. If the head has no room for one more field, it is relayed without it.
        let reached = matches!(op, ObjectOp::CompleteUpload(_))
            .then(|| self.request.head.with_field(REACHED_HEADER, &self.location()).ok())
            .flatten();
        let head = reached.as_ref().map_or(self.request.head, |reached| reached.head());
        let request = &Request { head, ..*self.request };
        let (kind, intent) = (nature(op).0, intent(op));
        let relay = Relay { request, grant: &self.grant, there, op: kind, host_bucket, mode: Mode::Owner };
        Ok(relay.serve_with_failover(conn, body, payload, (key, intent)).await?)
    }

    /// Reads or writes a remote object at its origin, for a node that has given up on the owner.
    async fn stand_in(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        (key, version): (&ObjectName, Option<&str>),
        op: ObjectOp,
        owner: &There,
    ) -> Result<Handled, Refusal> {
        let permit = self.permit(op.need(version.is_some()), &owner.bucket, key)?;
        let place = self.request.shard.place_as_stand_in(owner.view.clone(), &owner.bucket, key, permit);
        let place = place.map_err(Failure::from)?.for_changes_of(self.request);
        let place = self.with_passed(usable(versions::place_of(place, &op, version)?, &op), &op).await?;
        self.refuse_guesses(&place, &op).await?;
        // Boxed: each connection would hold the state of this future twice.
        Box::pin(self.object(conn, body, &place, op)).await
    }

    /// The URL of the object, as the client addressed it.
    fn location(&self) -> String {
        let head = &self.request.head;
        // Use the last field of this name: the relaying node appends its own, and the client may have sent one too.
        if let Some(reached) =
            head.headers(REACHED_HEADER).last().filter(|_| self.request.side == Side::Peers)
        {
            return reached.to_owned();
        }
        format!("{}://{}{}", self.request.scheme(), head.host().unwrap_or_default(), head.path)
    }

    /// Whether the request has a public ACL, and its bucket refuses those.
    fn has_blocked_acl(&self, op: &S3Op) -> bool {
        let bucket = op
            .bucket()
            .filter(|_| op.has_public_acl())
            .and_then(|name| self.request.shard.bucket_by_name(name));
        bucket.is_some_and(|bucket| self.request.shard.view().documents.block(&bucket).block_public_acls)
    }

    /// Carries out a request for an object that this target owns, but that another target may still hold.
    async fn here(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        bucket: &BucketName,
        place: &Place,
        op: ObjectOp,
        (kind, fate): (Op, Option<Fate>),
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        self.refuse_guesses(place, &op).await?;
        let mut was_here = false;
        if self.request.held().is_none() && !place.stands_in() {
            let host_bucket = self.request.is_virtual_hosted().then_some(bucket.as_str());
            let held = Held { request: self.request, grant: &self.grant, op: kind, host_bucket };
            match fate {
                None => match held.read(conn, body, place).await? {
                    Around::Answered(handled) => return Ok(handled),
                    around => was_here = matches!(around, Around::Here),
                },
                Some(fate) => Box::pin(moves::own_for(shard, place, fate)).await?,
            }
        }
        let may_be_elsewhere = || was_here || place.may_be_elsewhere(self.request);
        let done = self.object(conn, body, place, op).await;
        done.map_err(|refusal| refusal.unless_moving(S3Error::status, may_be_elsewhere))
    }

    /// Refuses a change whose outcome would tell a caller without the right to read about the object's content.
    #[deny(clippy::wildcard_enum_match_arm)]
    async fn refuse_guesses(&self, place: &Place, op: &ObjectOp) -> Result<(), Refusal> {
        let (conditions, upload) = match op {
            ObjectOp::Put(put) => (&put.conditions, None),
            ObjectOp::Copy(copy) => (&copy.conditions, None),
            ObjectOp::Delete(delete) => (&delete.conditions, None),
            ObjectOp::CompleteUpload(complete) => (&complete.conditions, Some(&complete.upload_id)),
            ObjectOp::Get(_)
            | ObjectOp::Head(_)
            | ObjectOp::GetAttributes(_)
            | ObjectOp::GetTagging
            | ObjectOp::PutTagging(_)
            | ObjectOp::DeleteTagging
            | ObjectOp::GetAcl
            | ObjectOp::PutAcl(..)
            | ObjectOp::CreateUpload(_)
            | ObjectOp::UploadPart(_)
            | ObjectOp::UploadPartCopy(_)
            | ObjectOp::AbortUpload { .. }
            | ObjectOp::ListParts(_)
            | ObjectOp::Absent(..) => return Ok(()),
        };
        if self.grant.may_know(&place.bucket, place.name.as_str()) {
            return Ok(());
        }
        // The first part of an append is the object's old content. The completion reports a missing upload itself.
        let upload = match upload {
            Some(id) => Box::pin(uploads::info(self.request.shard, place, id)).await.ok(),
            None => None,
        };
        if conditions.names_etag() || upload.as_ref().and_then(parts_at_first).is_some() {
            return Err(S3Error::of(self.grant.denial(Access::HEAD_OBJECT)).into());
        }
        Ok(())
    }

    fn permit(&self, needed: Need, bucket: &Bucket, key: &ObjectName) -> Result<Permit, Refusal> {
        let permit = self.grant.admit_to_object(needed, bucket, key.as_str());
        permit.map_err(|denied| S3Error::of(denied).into())
    }

    async fn object(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        op: ObjectOp,
    ) -> Result<Handled, Refusal> {
        if place.bucket.is_remote() && self.request.head.refuses_caches() {
            place.raise(weir_shard::Want::NoCache);
        }
        if matches!(op, ObjectOp::Put(_) | ObjectOp::UploadPart(_)) {
            place.expect_body();
        }
        match op {
            ObjectOp::Get(get) => match self.pipeline()? {
                None => self.get(conn, place, &get).await,
                Some(pipeline) => Box::pin(self.get_transformed(conn, place, &pipeline)).await,
            },
            // Boxed: otherwise each GET would allocate and copy the state of the largest of these futures.
            ObjectOp::Head(get) => Box::pin(self.head(conn, place, &get)).await,
            ObjectOp::Put(put) if place.bucket.is_remote() => {
                Box::pin(self.put_through(conn, body, place, put)).await
            }
            ObjectOp::Delete(delete) if place.bucket.is_remote() => {
                Box::pin(self.delete_through(conn, place, &delete)).await
            }
            ObjectOp::Put(put) => Box::pin(self.put(conn, body, place, put)).await,
            ObjectOp::Copy(copy) => Box::pin(self.copy(conn, place, copy)).await,
            ObjectOp::Delete(delete) => Box::pin(self.delete(conn, place, &delete)).await,
            ObjectOp::GetAttributes(wanted) => Box::pin(self.attributes(conn, place, &wanted)).await,
            ObjectOp::GetTagging => Box::pin(self.tagging(conn, place)).await,
            ObjectOp::PutTagging(plan) => Box::pin(self.put_tagging(conn, body, place, &plan)).await,
            ObjectOp::DeleteTagging => Box::pin(self.set_tags(conn, place, None, 204)).await,
            ObjectOp::GetAcl if place.bucket.has_s3_origin() => {
                Box::pin(self.setting_at_origin(conn, place, Setting::Read("acl"))).await
            }
            ObjectOp::GetAcl => Box::pin(self.acl(conn, place)).await,
            ObjectOp::PutAcl(..) if place.bucket.is_remote() => Err(Setting::unchangeable("acl").into()),
            ObjectOp::PutAcl(_, plan) => Box::pin(self.put_acl(conn, body, place, &plan)).await,
            ObjectOp::CreateUpload(create) => Box::pin(self.create_upload(conn, place, create)).await,
            ObjectOp::UploadPart(part) => Box::pin(self.upload_part(conn, body, place, part)).await,
            ObjectOp::UploadPartCopy(part) => Box::pin(self.upload_part_copy(conn, place, part)).await,
            ObjectOp::CompleteUpload(complete) => {
                Box::pin(self.complete_upload(conn, body, place, complete)).await
            }
            ObjectOp::AbortUpload { upload_id } => Box::pin(self.abort_upload(conn, place, upload_id)).await,
            ObjectOp::ListParts(list) => Box::pin(self.list_parts(conn, place, &list)).await,
            ObjectOp::Absent(setting, _) if place.bucket.is_remote() => {
                Box::pin(self.setting_at_origin(conn, place, setting)).await
            }
            ObjectOp::Absent(_, absent) => Box::pin(self.absent(conn, place, absent)).await,
        }
    }

    /// The transformers that a GET names. S3 has none, so the parameters are those of the AIS API.
    fn pipeline(&self) -> Result<Option<Pipeline>, Refusal> {
        let query = self.request.head.query;
        if !query.contains("etl_") {
            return Ok(None);
        }
        let read = weir_ais::Query::parse(query).and_then(|query| weir_ais::read_pipeline(&query));
        read.map_err(|error| S3Error::new(S3Code::InvalidArgument, error.to_string()).into())
    }

    async fn get_transformed(
        &self,
        conn: &Conn,
        place: &Place,
        pipeline: &Pipeline,
    ) -> Result<Handled, Refusal> {
        let fields =
            [(REQUEST_ID, self.request.id_text()), (HOST_ID, host_id(self.request.shard).to_owned())];
        place.expect_disk().map_err(Failure::from)?;
        Ok(transform::answer(self.request, conn, place, pipeline, &fields).await?)
    }

    /// Removes S3's chunks from the body and verifies them as the gate has decided. So a handler cannot
    /// choose a weaker check.
    fn unwrap(&self, body: &mut Body, plan: &BodyPlan) -> Result<(), Refusal> {
        let Some(decoder) = ChunkedBody::new(plan.framing) else {
            if self.grant.body_rule().is_aws_chunked() {
                return Err(S3Error::new(S3Code::InvalidRequest, "expected an aws-chunked body").into());
            }
            return Ok(());
        };
        let verifier: Box<dyn ChunkVerifier> = match self.grant.body_rule() {
            BodyRule::SignedChunks { signer, .. } => Box::new(Signed(signer.clone())),
            BodyRule::UnsignedChunks { .. } | BodyRule::Plain | BodyRule::Sha256(_) => Box::new(Unverified),
        };
        body.unwrap_aws(decoder, verifier, plan.length);
        Ok(())
    }

    async fn answer(&self, conn: &Conn, op: Op, mut answer: Answer) -> Result<Handled, Refusal> {
        if self.request.shard.shared.disks_encrypted
            && op != Op::Control
            && let Some((name, value)) = weir_s3::Encryption::confirmation(&self.request.head)
            && answer.headers.iter().all(|(known, _)| !known.eq_ignore_ascii_case(name))
        {
            answer = answer.header(name, value);
        }
        Ok(self.request.answer(conn, op, identified(self.request, answer)).await?)
    }
}

/// The nodes that can carry an operation out. An upload needs its owner unless its ID names the upload at the origin.
fn intent(op: &ObjectOp) -> Intent {
    let of_upload = |id: &str| if uploads::local_id(id) == id { Intent::AtOwner } else { Intent::Write };
    match op {
        ObjectOp::UploadPart(part) => of_upload(&part.upload_id),
        ObjectOp::UploadPartCopy(part) => of_upload(&part.upload_id),
        ObjectOp::CompleteUpload(complete) => of_upload(&complete.upload_id),
        ObjectOp::ListParts(list) => of_upload(&list.upload_id),
        ObjectOp::AbortUpload { upload_id } => of_upload(upload_id),
        _ if nature(op).1.is_none() => Intent::Read,
        _ => Intent::Write,
    }
}

/// The place for an operation, without its disk if that has failed and the origin can do without it.
fn usable(place: Place, op: &ObjectOp) -> Place {
    if place.bucket.is_remote() && intent(op) == Intent::Write { place.for_write_through() } else { place }
}

fn step(op: &ObjectOp) -> Step {
    match op {
        ObjectOp::CreateUpload(_) => Step::Begin,
        ObjectOp::UploadPart(_) | ObjectOp::UploadPartCopy(_) => Step::Part,
        ObjectOp::CompleteUpload(_) => Step::Complete,
        _ => Step::Whole,
    }
}

/// The counter of an operation in the metrics, and its effect on the existing object. A read has no effect.
#[deny(clippy::wildcard_enum_match_arm)]
fn nature(op: &ObjectOp) -> (Op, Option<Fate>) {
    let is_plain = |conditions: &WriteConditions| *conditions == WriteConditions::default();
    match op {
        ObjectOp::Get(_) => (Op::Get, None),
        ObjectOp::Head(_)
        | ObjectOp::GetAttributes(_)
        | ObjectOp::GetTagging
        | ObjectOp::GetAcl
        | ObjectOp::Absent(..) => (Op::Head, None),
        ObjectOp::Put(put) if is_plain(&put.conditions) => (Op::Put, Some(Fate::Replaced)),
        ObjectOp::Put(_) => (Op::Put, Some(Fate::Counts)),
        ObjectOp::Delete(delete) if is_plain(&delete.conditions) => (Op::Delete, Some(Fate::Removed)),
        ObjectOp::Delete(_) => (Op::Delete, Some(Fate::Counts)),
        ObjectOp::Copy(_) => (Op::Copy, Some(Fate::Counts)),
        ObjectOp::PutTagging(_) | ObjectOp::DeleteTagging | ObjectOp::PutAcl(..) => {
            (Op::Head, Some(Fate::Counts))
        }
        ObjectOp::CreateUpload(_)
        | ObjectOp::UploadPart(_)
        | ObjectOp::UploadPartCopy(_)
        | ObjectOp::CompleteUpload(_)
        | ObjectOp::AbortUpload { .. }
        | ObjectOp::ListParts(_) => (Op::Multipart, Some(Fate::Counts)),
    }
}

/// Verifies chunk signatures for the decoder of this API.
struct Signed(Box<ChunkSigner>);

impl ChunkVerifier for Signed {
    fn data(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
    fn chunk(&mut self, signature: &str) -> weir_s3::Result<()> {
        self.0.finish_chunk(signature).map_err(S3Error::of)
    }
    fn trailer(&mut self, canonical: &[u8], signature: &str) -> weir_s3::Result<()> {
        let text =
            std::str::from_utf8(canonical).map_err(|_| S3Error::from(S3Code::MalformedTrailerError))?;
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        self.0.finish_trailer(fields, signature).map_err(S3Error::of)
    }
}
