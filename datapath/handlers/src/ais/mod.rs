//! The AIS API: the gate admits a request, the router parses it, the permit for its bucket is checked, and a
//! handler answers it.

mod announced;
pub(crate) mod append;
mod audited;
pub(crate) mod batch;
mod errors;
mod facts;
mod listing;
mod members;
mod message;
mod mount;
mod mount_copy;
mod mount_locks;
mod mount_report;
mod mount_sharing;
mod mount_write;
mod multipart;
mod pin;
mod presigned;
pub(crate) mod put_member;
mod read;
mod redirect;
mod replays;
mod spread;
mod stand_in;
mod transform;
mod write;

use weir_ais::mount::{CHECK_HEADER, DIR_REMOVED_HEADER, DIR_TIME_HEADER, KEEP_HEADER, LOCK_HEADER};
use weir_ais::{AisError, AisOp, ObjectOp, Where};
use weir_auth::{BodyRule, Grant};
use weir_conn::{Conn, ConnError, Scarce};
use weir_http::Method;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::fields::VERSION_HEADER;
use weir_shard::http::request::{Handled, Request, overloaded};
use weir_shard::object::moves;
use weir_shard::object::place::{Located, Place, PlaceError, There};
use weir_shard::peers::stand_in::{is_allowed, may_write};
use weir_shard::peers::{Intent, is_reachable};
use weir_shard::records::note;
use weir_shard::relay::{Around, Held};
use weir_shard::{ControlOp, Failure, Op, Side, Transforming};
use weir_types::{Access, Bucket, Checksum, ChecksumKind, ObjectName};

use errors::Refusal;

/// The request and its rights, for the handlers of this API.
pub(crate) struct Ais<'r, 'h> {
    pub(crate) request: &'r Request<'h>,
    pub(crate) grant: Grant,
}

/// Serves one AIS request. A process that is both gateway and target serves the names that its target owns,
/// and redirects to itself only in [`announced`].
pub(crate) async fn serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    let grant = match redirect::vouched(request).unwrap_or_else(|| request.admit()) {
        Ok(grant) => grant,
        Err(denied) => {
            return refuse(request, conn, kind_of_refused(&request.head), AisError::of(denied).into()).await;
        }
    };
    let head = &request.head;
    if grant.body_rule().is_aws_chunked() {
        let error = AisError::Bad("aws-chunked bodies are for the S3 API".into());
        return refuse(request, conn, Op::Control, error.into()).await;
    }
    let ais = Ais { request, grant };
    if batch::claims(head.path) {
        if let Err(error) = ais.expect_authenticated_body() {
            return refuse(request, conn, Op::Get, error.into()).await;
        }
        conn.holds(Scarce::Buffers);
        conn.holds(Scarce::PackingThreads);
        return match Box::pin(ais.batch(conn, body)).await {
            Ok(handled) => Ok(handled),
            Err(refusal) => refuse(request, conn, Op::Get, refusal).await,
        };
    }
    if head.method == Method::Post && head.path.starts_with(weir_ais::mount::PATH) {
        return match Box::pin(ais.take_report(conn)).await {
            Ok(handled) => Ok(handled),
            Err(refusal) => refuse(request, conn, Op::Control, refusal).await,
        };
    }
    let op = match weir_ais::route(head.method, head.path, head.query) {
        Ok(op) => op,
        Err(error) => return refuse(request, conn, Op::Control, error.into()).await,
    };
    let kind = kind(&op);
    let done = match op {
        _ if presigned::has_arguments_in_body(&op, body)
            && let Err(error) = ais.expect_authenticated_body() =>
        {
            Err(error.into())
        }
        AisOp::Object { bucket, object, op, marker } => {
            let is_read = stand_in::can_answer(&op) && ais.mount_field(CHECK_HEADER).is_none();
            let intent = match is_read {
                true => Intent::Read,
                false if stand_in::can_write(&op) && !request.is_of_mount() => Intent::Write,
                false => Intent::AtOwner,
            };
            let asked =
                redirect::Asked { bucket: &bucket, name: &object, marker: marker.as_ref(), kind, intent };
            ais.object(conn, body, &asked, op).await
        }
        AisOp::Unsupported(what) => Err(AisError::from(what).into()),
        other => Box::pin(ais.control(conn, body, other)).await,
    };
    match done {
        Ok(handled) => Ok(handled),
        Err(refusal) => refuse(request, conn, kind, refusal).await,
    }
}

fn kind_of_refused(head: &weir_http::Head<'_>) -> Op {
    match batch::claims(head.path) {
        true => Op::Get,
        false => weir_ais::route(head.method, head.path, head.query).map_or(Op::Control, |op| kind(&op)),
    }
}

fn kind(op: &AisOp) -> Op {
    match op {
        AisOp::Object { op, .. } => match op {
            ObjectOp::Get(_) | ObjectOp::GetMembers(_) | ObjectOp::GetTransformed(..) => Op::Get,
            ObjectOp::Head(_) | ObjectOp::HeadMember(_) => Op::Head,
            ObjectOp::Put { .. }
            | ObjectOp::PutMember { .. }
            | ObjectOp::Append { .. }
            | ObjectOp::Flush { .. }
            | ObjectOp::Patch { .. } => Op::Put,
            ObjectOp::Copy { .. } | ObjectOp::Transform { .. } => Op::Copy,
            ObjectOp::Delete { .. } => Op::Delete,
            ObjectOp::PutPart { .. } | ObjectOp::Post { .. } => Op::Multipart,
        },
        _ => Op::Control,
    }
}

async fn refuse(request: &Request<'_>, conn: &Conn, op: Op, refusal: Refusal) -> Result<Handled, ConnError> {
    Box::pin(refusal.end(request, conn, op, |error| words(request, error))).await
}

/// Formats an error as an AIS answer.
fn words(request: &Request<'_>, error: &AisError) -> Answer {
    if error.status() == 503 || error.status() == 429 {
        overloaded(request.shard);
    }
    note::refusal(error.status(), error.tcode(), &error.to_string());
    let remote = request.peer.to_string();
    let node = format!("t[{}]", request.shard.shared.identity.target);
    let at =
        Where { method: request.head.method.as_str(), path: request.head.path, remote: &remote, node: &node };
    let mut answer = Answer::new(error.status()).header("X-Content-Type-Options", "nosniff");
    if request.head.method == Method::Head {
        answer = answer.header(weir_ais::headers::names::ERROR, error.hdr_error(&at));
    } else {
        let (kind, text) = error.body(&at);
        answer = answer.body(kind, text);
    }
    if let Some(seconds) = error.retry_after_s() {
        answer = answer.header("Retry-After", seconds.to_string());
    }
    if let Some(range) = error.content_range() {
        answer = answer.header("Content-Range", range);
    }
    if let Some(allow) = error.allow() {
        answer = answer.header("Allow", allow);
    }
    answer
}

impl Ais<'_, '_> {
    async fn object(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &redirect::Asked<'_>,
        op: ObjectOp,
    ) -> Result<Handled, Refusal> {
        if let Some(answer) = announced::back_to_proxy(self.request, asked, &op) {
            return self.answer(conn, asked.kind, answer).await;
        }
        self.admit_as_target(asked)?;
        self.caught_up(asked).await?;
        let checked = if matches!(op, ObjectOp::Head(_)) { self.mount_number(CHECK_HEADER)? } else { None };
        if let Some(text) = checked.and(self.mount_field(LOCK_HEADER)) {
            return Box::pin(self.lock_file(conn, body, asked, text)).await;
        }
        let needed = match checked {
            Some(_) if self.mount_field(DIR_REMOVED_HEADER).is_some() => Access::DELETE_OBJECT,
            Some(_) => Access::PUT,
            None => access(&op),
        };
        let located = match self.locate_for(asked.intent, (asked.bucket, asked.name), needed).await {
            // A caller who may only write needs POST for its multipart uploads.
            Err(refusal) if matches!(op, ObjectOp::Post { .. }) => {
                self.locate(asked.bucket, asked.name, Access::PUT).await.map_err(|_| refusal)?
            }
            // A caller who may list a directory can hold it. That check reveals no more than a listing.
            Err(refusal)
                if checked.is_some()
                    && needed == Access::PUT
                    && self.mount_field(DIR_TIME_HEADER).is_some() =>
            {
                self.locate(asked.bucket, asked.name, Access::LIST_OBJECTS).await.map_err(|_| refusal)?
            }
            located => located?,
        };
        if self.is_locked(asked, &op) {
            return Err(AisError::Locked("the object's directory is being renamed: try again".into()).into());
        }
        if self.is_copy_outdated(asked, &op)? {
            return self.answer(conn, asked.kind, Answer::new(410)).await;
        }
        if let Some(bytes) = checked {
            return match &located {
                Located::Here(place) => Box::pin(self.check(conn, place, bytes)).await,
                Located::There(owner) => Box::pin(self.elsewhere(conn, body, asked, owner)).await,
            };
        }
        if matches!(op, ObjectOp::Get(_))
            && let Some(pass) = self.pass(conn)
        {
            return Box::pin(self.hand_over(conn, asked.name, &located, pass)).await;
        }
        if matches!(op, ObjectOp::Get(_))
            && let Some(handled) = self.spread(conn, body, asked, &located).await?
        {
            return Ok(handled);
        }
        let place = match located {
            Located::Here(place) if asked.intent == Intent::Write => place.for_write_through(),
            Located::Here(place) => place,
            Located::There(there) => return Box::pin(self.of_other(conn, body, asked, op, &there)).await,
        };
        if let Some(answer) = announced::to_this_node(self.request, conn, asked, &op) {
            return self.answer(conn, asked.kind, answer).await;
        }
        if place.stands_in() {
            return Box::pin(self.at_origin(conn, body, &place, op)).await;
        }
        let mut was_here = false;
        if self.request.held().is_none() {
            match op {
                ObjectOp::Get(_) | ObjectOp::Head(_) | ObjectOp::GetMembers(_) | ObjectOp::HeadMember(_) => {
                    let held =
                        Held { request: self.request, grant: &self.grant, op: asked.kind, host_bucket: None };
                    match held.read(conn, body, &place).await? {
                        Around::Answered(handled) => return Ok(handled),
                        around => was_here = matches!(around, Around::Here),
                    }
                }
                // Only a PUT may ignore a damaged object at a holder. A DELETE may not: its body says whether to delete
                // or to evict, and is not read yet.
                ObjectOp::Put { .. }
                    if self.terms(&place)?.is_empty() && self.mount_field(KEEP_HEADER).is_none() =>
                {
                    Box::pin(moves::own_for(self.request.shard, &place, moves::Fate::Replaced)).await?;
                }
                _ => Box::pin(moves::own(self.request.shard, &place)).await?,
            }
        }
        let may_be_elsewhere = || was_here || place.may_be_elsewhere(self.request);
        let done = match !matches!(op, ObjectOp::Get(_)) && self.request.is_of_mount() {
            true => Box::pin(self.for_mount(conn, body, &place, op)).await,
            false => self.here(conn, body, &place, op).await,
        };
        done.map_err(|refusal| refusal.unless_moving(AisError::status, may_be_elsewhere))
    }

    /// Answers a request for an object that another node owns.
    async fn of_other(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &redirect::Asked<'_>,
        op: ObjectOp,
        owner: &There,
    ) -> Result<Handled, Refusal> {
        let is_copy = matches!(op, ObjectOp::Copy { .. } | ObjectOp::Transform { .. });
        let has_stand_ins = is_allowed(&owner.view, &owner.bucket, asked.name);
        if matches!(op, ObjectOp::Copy { .. }) && self.needs_source_owner(owner, asked.name)? {
            self.elsewhere(conn, body, asked, owner).await
        } else if is_copy && self.request.side == Side::Peers {
            self.copy_of_other(conn, asked, op, owner).await
        } else if is_copy
            && (!self.may_redirect(asked) || has_stand_ins && !is_reachable(self.request.shard, owner).await)
        {
            // A request is relayed only once, so it must go to the owner of the new name.
            Box::pin(self.copy_without_owner(conn, body, asked, op, owner)).await
        } else if has_stand_ins && stand_in::can_answer(&op) {
            self.read_remote(conn, body, asked, op, owner).await
        } else if asked.intent == Intent::Write && may_write(&owner.view, &owner.bucket, asked.name) {
            self.write_remote(conn, body, asked, op, owner).await
        } else {
            self.elsewhere(conn, body, asked, owner).await
        }
    }

    /// Copies or transforms an object of another node to a name of this node.
    async fn copy_of_other(
        &self,
        conn: &mut Conn,
        asked: &redirect::Asked<'_>,
        op: ObjectOp,
        owner: &There,
    ) -> Result<Handled, Refusal> {
        match op {
            ObjectOp::Copy { to, name, latest } => {
                self.copy_from(conn, asked, owner, (&to, &name), latest).await
            }
            ObjectOp::Transform { to, name, pipeline, job } => {
                let how = Transforming { pipeline, job };
                Box::pin(self.transform_from(conn, asked, owner, (&to, &name), &how)).await
            }
            _ => Err(AisError::Internal("expected a copy or a transform".into()).into()),
        }
    }

    /// Carries out a request for an object of this target.
    async fn here(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        op: ObjectOp,
    ) -> Result<Handled, Refusal> {
        match op {
            ObjectOp::Get(args) => self.get(conn, place, args).await,
            // Boxed: otherwise each GET would allocate and copy the state of the largest of these futures.
            ObjectOp::Head(args) => Box::pin(self.head(conn, place, args)).await,
            ObjectOp::Put { .. } if self.request.is_of_mount() => {
                Box::pin(self.put_file(conn, body, place)).await
            }
            ObjectOp::Put { .. } => Box::pin(self.put(conn, body, place, Default::default())).await,
            ObjectOp::GetMembers(members) => {
                conn.holds(Scarce::Buffers);
                conn.holds(Scarce::PackingThreads);
                Box::pin(self.get_members(conn, place, members)).await
            }
            ObjectOp::HeadMember(members) => Box::pin(self.head_member(conn, place, members)).await,
            ObjectOp::GetTransformed(pipeline, args) => {
                Box::pin(self.get_transformed(conn, place, &pipeline, args)).await
            }
            ObjectOp::Transform { to, name, pipeline, job } => {
                let how = Transforming { pipeline, job };
                Box::pin(self.transform(conn, body, place, (&to, &name), &how)).await
            }
            ObjectOp::PutMember { path, mime } => {
                Box::pin(self.put_member(conn, body, place, (path, mime))).await
            }
            ObjectOp::PutPart { upload, part } => {
                Box::pin(self.put_part(conn, body, place, upload, part)).await
            }
            ObjectOp::Append { handle } => Box::pin(self.append(conn, body, place, handle)).await,
            ObjectOp::Flush { handle } => Box::pin(self.flush(conn, body, place, handle)).await,
            ObjectOp::Copy { to, name, latest } => {
                if latest {
                    self.refresh(place).await?;
                }
                match self.request.is_of_mount() {
                    true => Box::pin(self.copy_file(conn, place, &to, &name)).await,
                    false => Box::pin(self.copy(conn, body, place, &to, &name)).await,
                }
            }
            ObjectOp::Delete { upload } => Box::pin(self.delete(conn, body, place, upload)).await,
            ObjectOp::Patch { replace } => Box::pin(self.patch(conn, body, place, replace)).await,
            ObjectOp::Post { upload } => Box::pin(self.post(conn, body, place, upload)).await,
        }
    }

    /// The place of an object. Fails if another node owns it.
    pub(super) async fn place(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        needed: Access,
    ) -> Result<Place, Refusal> {
        match self.locate(bucket, name, needed).await? {
            Located::Here(place) => Ok(place),
            Located::There(there) => Err(Failure::Place(PlaceError::Elsewhere(there)).into()),
        }
    }

    /// Finds the node that owns an object, if the caller has the right `needed` in its bucket and the
    /// bucket's own mask allows it.
    async fn locate(&self, bucket: &Bucket, name: &ObjectName, needed: Access) -> Result<Located, Refusal> {
        self.locate_for(Intent::AtOwner, (bucket, name), needed).await
    }

    /// The same for a request that a stand-in may be able to answer.
    async fn locate_for(
        &self,
        intent: Intent,
        (bucket, name): (&Bucket, &ObjectName),
        needed: Access,
    ) -> Result<Located, Refusal> {
        let shard = self.request.shard;
        let view = shard.view();
        let found = view.behind(bucket);
        let bucket: &Bucket = &found;
        let permit = self.grant.admit_to_object(needed, bucket, name.as_str()).map_err(AisError::of)?;
        let placed = match self.request.held() {
            Some(_) => shard.place_under(view.clone(), bucket, name, permit),
            None => shard.place_for(intent, bucket, name, permit).await,
        };
        if matches!(placed, Ok(_) | Err(PlaceError::Elsewhere(_))) {
            note::bucket(bucket);
        }
        match placed {
            Ok(place) => {
                if place.bucket.is_remote() && self.request.head.refuses_caches() {
                    place.raise(weir_shard::Want::NoCache);
                }
                Ok(Located::Here(self.at_asked_version(place).for_changes_of(self.request)))
            }
            Err(PlaceError::Elsewhere(there)) => Ok(Located::There(there)),
            Err(PlaceError::Masked) => {
                let action = self.request.head.method.as_str();
                Err(AisError::AccessDenied { bucket: bucket.clone(), action }.into())
            }
            Err(error) => Err(Failure::from(error).into()),
        }
    }

    /// The place of the version that another node reads as the source of a copy.
    fn at_asked_version(&self, place: Place) -> Place {
        let is_of_peer = self.request.side == Side::Peers && self.request.head.method == Method::Get;
        match is_of_peer.then(|| self.request.head.header(VERSION_HEADER)).flatten() {
            Some(version) => place.at_version(version),
            None => place,
        }
    }

    /// The checksum that a signed request states for its body. Nothing may be stored of a body that does not
    /// match.
    pub(super) fn signed_hash(&self) -> Option<Checksum> {
        match self.grant.body_rule() {
            BodyRule::Sha256(hash) => Some(Checksum { kind: ChecksumKind::Sha256, value: hash.to_vec() }),
            _ => None,
        }
    }

    async fn control(&self, conn: &mut Conn, body: &mut Body, op: AisOp) -> Result<Handled, Refusal> {
        let mut message = self.control_message(conn, body, &op).await?;
        let bytes = std::mem::take(&mut message.bytes);
        if self.request.is_audited() {
            audited::note(self.request, &bytes);
        }
        let creates_key = audited::creates_key(&op);
        let with_members = listing::WithMembers::read(&op, &bytes);
        let answered = self.request.control(ControlOp::Ais(Box::new(op)), self.grant.clone(), bytes).await;
        let busy = || AisError::Unavailable { what: "the control core's queue is full".into(), retry_s: 1 };
        let mut answer = answered.ok_or_else(busy)?;
        if creates_key && self.request.is_audited() {
            audited::note_key(self.request, &answer.body);
        }
        if let Some(wanted) = with_members.filter(|_| answer.status == 200) {
            answer = Box::pin(self.add_members(wanted, answer)).await?;
        }
        if self.request.head.method == Method::Get {
            message.hold_answer(conn, &self.grant, &answer.body)?;
        }
        Ok(self.request.answer(conn, Op::Control, answer).await?)
    }

    async fn answer(&self, conn: &Conn, op: Op, answer: Answer) -> Result<Handled, Refusal> {
        Ok(self.request.answer(conn, op, answer).await?)
    }

    /// This target's name, as AIS messages show it.
    fn node(&self) -> String {
        format!("t[{}]", self.request.shard.shared.identity.target)
    }
}

fn access(op: &ObjectOp) -> Access {
    match op {
        ObjectOp::Get(_) | ObjectOp::GetMembers(_) | ObjectOp::GetTransformed(..) => Access::GET,
        ObjectOp::Copy { .. } | ObjectOp::Transform { .. } => Access::GET,
        ObjectOp::Head(_) | ObjectOp::HeadMember(_) => Access::HEAD_OBJECT,
        ObjectOp::Put { .. } | ObjectOp::PutMember { .. } | ObjectOp::PutPart { .. } => Access::PUT,
        ObjectOp::Append { .. } | ObjectOp::Flush { .. } => Access::APPEND,
        ObjectOp::Delete { .. } => Access::DELETE_OBJECT,
        ObjectOp::Patch { .. } => Access::UPDATE_OBJECT,
        // The action is in the body. Actions that need more rights check them later.
        ObjectOp::Post { .. } => Access::HEAD_OBJECT,
    }
}
