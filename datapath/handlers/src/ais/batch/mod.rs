//! Get-batch: many objects, members and ranges in one archive, in the order of the request.
//!
//! ```text
//! client -> gateway: redirect to the target that owns most items
//! client -> target:  asks each owner for its items, all at the same time
//!                    owner: reads ahead, sends its items in order  -> one stream
//! client <- target:  takes each next item from the head of its owner's stream
//! ```
//!
//! The next item is always at the head of a known stream, so nothing is kept out of order. A slow client stops the
//! target, and the target's sockets stop the owners. An archive that is not complete never gets its last chunk.

mod ahead;
mod archive;
mod direct;
mod frames;
mod give;
mod item;
mod out;
mod reads;
mod sources;
mod stream;
mod window;

use std::collections::HashMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use weir_ais::direct::Status;
use weir_ais::headers::names::JOB_ID;
use weir_ais::{
    AisError, BatchItem, BatchOut, BatchRequest, BatchResponse, BatchRoute, CONTENT_JSON, Cname, Query,
    admit_direct,
};
use weir_archive::Format;
use weir_cluster::{Demand, Node, NodeId, OnDemand};
use weir_conn::Conn;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::{PlaceError, There};
use weir_shard::peers;
use weir_shard::peers::stand_in;
use weir_shard::records::note;
use weir_shard::{Failure, Op, Side};
use weir_types::meter::{self, Cause};
use weir_types::usage::Totals;
use weir_types::{Access, Error};

use super::Ais;
use super::errors::Refusal;
use archive::ArchiveOut;
pub(crate) use item::{Mode, Unread, Why};
use out::Out;
pub(crate) use sources::Sources;

/// Status of the redirect. Clients send the request body again after 307, but not after the 301 of an object's GET.
const REDIRECT: u16 = 307;
/// The longest pause before a batch asks its rate limit again. The limit saves up the requests of one second.
const RATE_PAUSE_MAX: Duration = Duration::from_millis(250);

/// Sizes of the items, or why they cannot be read.
type Known = Vec<Result<u64, Unread>>;

/// Whether a path is that of a get-batch or of a direct batch.
pub(super) fn claims(path: &str) -> bool {
    BatchRoute::claims(path) || Mode::direct_at(path).is_some()
}

impl Ais<'_, '_> {
    /// Serves a batch of either kind.
    pub(super) async fn batch(&self, conn: &mut Conn, body: &mut Body) -> Result<Handled, Refusal> {
        let head = &self.request.head;
        if let Some(mode) = Mode::direct_at(head.path) {
            return self.direct_batch(conn, body, mode).await;
        }
        let route = BatchRoute::read(head.method, head.path, head.query)?;
        let shard = self.request.shard;
        let view = shard.view();
        let is_forwarded = self.request.source().is_forwarded;
        if self.request.side == Side::Public && shard.front(&view).is_none() && !is_forwarded {
            let auth = !shard.gate.anonymous_allowed();
            admit_direct(head.method, route.marker.as_ref(), auth, &self.node())?;
        }
        let message = self.message_of(conn, body, weir_ais::MessageSize::as_batch).await?;
        let request = BatchRequest::read(&message, route.bucket.as_ref())?;
        if self.request.side == Side::Peers {
            let mode = Query::parse(head.query)?.get(sources::MODE).unwrap_or_default();
            let unknown = || AisError::Bad(format!("get-batch: unknown mode {mode:?}"));
            let mode = Mode::parse(&mode).ok_or_else(unknown)?;
            return self.give(conn, request, mode).await;
        }
        if let Some(marker) = &route.marker
            && !shard.reach(marker.index).await
        {
            return Err(Failure::Behind.into());
        }
        self.permitted(&request).await?;
        match (&view.me.target, &view.me.gateway) {
            (None, Some(gateway)) if !is_forwarded => {
                let there = self.assembler(&request).await?;
                self.redirect(conn, Op::Get, &there, gateway.as_str(), REDIRECT).await
            }
            _ => self.assemble(conn, Rc::new(request)).await,
        }
    }

    /// Fails unless all buckets exist and the client may read their objects.
    async fn permitted(&self, request: &BatchRequest) -> Result<(), Refusal> {
        let mut last = None;
        for item in &request.items {
            if last != Some(&item.bucket) {
                self.locate(&item.bucket, &item.object, Access::GET).await?;
                last = Some(&item.bucket);
            }
        }
        Ok(())
    }

    /// The reachable target that owns most items. If no owner is reachable, a stand-in for the first item.
    async fn assembler(&self, request: &BatchRequest) -> Result<There, Refusal> {
        let (shard, view) = (self.request.shard, self.request.shard.view());
        let mut owned: HashMap<&NodeId, usize> = HashMap::new();
        let owner_of = |item: &BatchItem| view.owner(&view.behind(&item.bucket), item.object.as_str());
        for owner in request.items.iter().filter_map(owner_of) {
            *owned.entry(&owner.id).or_default() += 1;
        }
        let mut owners: Vec<_> = owned.into_iter().collect();
        owners.sort_by_key(|(_, items)| std::cmp::Reverse(*items));
        let no_target = || Failure::Place(PlaceError::NoTarget);
        let first = request.items.first().ok_or_else(no_target)?;
        let bucket = view.behind(&first.bucket).into_owned();
        let there =
            |owner: &NodeId| There { view: view.clone(), bucket: bucket.clone(), owner: owner.clone() };
        for (owner, _) in &owners {
            if peers::is_reachable(shard, &there(owner)).await {
                return Ok(there(owner));
            }
        }
        let away = there(owners.first().ok_or_else(no_target)?.0);
        match stand_in::choose(shard, &away, &first.object, weir_shard::peers::Intent::Read)
            .await
            .filter(|there| !there.is_this_node())
        {
            Some(there) => Ok(there),
            // The client may reach a target that this node cannot.
            None => {
                Ok(Some(away).filter(|away| away.node().is_some_and(Node::is_here)).ok_or_else(no_target)?)
            }
        }
    }

    /// Answers with the archive.
    async fn assemble(&self, conn: &Conn, request: Rc<BatchRequest>) -> Result<Handled, Refusal> {
        let format = match request.mime.as_str() {
            "" => Format::Tar,
            mime => Format::of_mime(mime).map_err(|error| AisError::Bad(error.to_string()))?,
        };
        // All sizes are needed before the first byte is sent in two cases. If the request is not streamed, a
        // description of the items precedes the archive. If it does not skip errors, a missing item must fail the whole
        // request.
        let known = match !request.streamed || !request.skips_errors {
            true => Some(self.look(&request).await?),
            false => None,
        };
        note::batch(&request.items);
        let first = request
            .items
            .first()
            .ok_or(Failure::from(weir_store::StoreError::Bug("a batch has no items")))?;
        let jobs = &self.request.shard.view().ledger.on_demand;
        let job = jobs.begin(OnDemand::BATCH, &first.bucket, weir_disks::committer::now_ns());
        let boundary = random_id() + &random_id();
        let (id, multipart) = (job.0.id.as_str(), format!("multipart/mixed; boundary={boundary}"));
        let content_type = if request.streamed { format.content_type() } else { &multipart };
        let mut out = Out::to_client(self.request, conn, &[("Content-Type", content_type), (JOB_ID, id)]);
        let chunked = out.is_chunked();
        if !request.streamed {
            let parts = before_archive(&request, known.as_deref().unwrap_or_default(), id, &boundary, format);
            out.write(&parts).await?;
        }
        let sent = self.send_items(out, (&request, &job), known, format, &boundary).await;
        let counts = &jobs.batches;
        sent.as_ref().map_or(&counts.failed, |()| &counts.sent).fetch_add(1, Relaxed);
        match sent {
            Ok(()) => Ok(Handled { op: Op::Get, status: 200, broken: !chunked }),
            Err(failure) => {
                failure.log_cut(&self.request.id_text());
                Err(Refusal::Broken { status: 200 })
            }
        }
    }

    /// Looks up all items. If the client wants all or nothing, fails with the first that cannot be read.
    async fn look(&self, request: &Rc<BatchRequest>) -> Result<Known, Refusal> {
        let all = (0..request.items.len()).collect();
        let mut sources =
            Sources::plan(self.request.shard, &self.grant, request.clone(), all, Mode::Sizes).await;
        let mut known = Vec::with_capacity(request.items.len());
        for number in 0..request.items.len() {
            let found = sources.next(number).await.map(|found| found.size());
            match found {
                Err(unread) if !request.skips_errors => return Err(self.unread(request, number, unread)),
                found => known.push(found),
            }
        }
        Ok(known)
    }

    /// The answer to a request whose item cannot be read.
    fn unread(&self, request: &BatchRequest, number: usize, unread: Unread) -> Refusal {
        let Some(item) = request.items.get(number) else { return Failure::Behind.into() };
        let path = item.member().map(|member| format!("{}/{member}", item.object));
        let name = path.and_then(|path| weir_types::ObjectName::new(path).ok());
        let name = name.as_ref().unwrap_or(&item.object);
        let error = Error::from(unread).about(Cname::new(&item.bucket, name));
        AisError::about(error, &self.node(), &item.bucket, name).into()
    }

    /// Counts an item as a request.
    fn count_item(&self, item: &BatchItem, size: Result<u64, &Unread>) {
        let status = size.map_or_else(|unread| unread.status, |_| Status::Ok);
        let totals = Totals {
            requests: 1,
            errors: (!matches!(status, Status::Ok | Status::Missing)).into(),
            throttled: (status == Status::Limited).into(),
            sent_bytes: size.unwrap_or(0),
            ..Totals::default()
        };
        if let Some(unread) = size.err().filter(|_| totals.errors > 0) {
            note::error("ItemFailed", &unread.text);
        }
        self.request.shard.count_item(&item.bucket, totals);
    }

    /// Waits until the caller's rate limit admits an item. An archive has no way to refuse single items.
    async fn wait_for_rate(&self) {
        let mut pause = Duration::from_millis(1);
        loop {
            meter::waiting(Cause::Limit, "", pin!(self.request.shard.handle.sleep(pause))).await;
            if self.request.pace(&self.grant).is_ok() {
                return;
            }
            pause = RATE_PAUSE_MAX.min(2 * pause);
        }
    }

    async fn send_items(
        &self,
        out: Out<'_>,
        (request, job): (&Rc<BatchRequest>, &Demand),
        known: Option<Known>,
        format: Format,
        boundary: &str,
    ) -> Result<(), Failure> {
        let shard = self.request.shard;
        let jobs = &shard.view().ledger.on_demand;
        let size_of = |number: usize| known.as_ref().and_then(|known| known.get(number)?.as_ref().ok());
        let is_readable = |number: &usize| known.is_none() || size_of(*number).is_some();
        let readable = (0..request.items.len()).filter(is_readable).collect();
        let mut sources = Sources::plan(shard, &self.grant, request.clone(), readable, Mode::Content).await;
        let mut archive = ArchiveOut::begin(out, format)?;
        for (number, item) in request.items.iter().enumerate() {
            if job.0.is_stopped() {
                return Err(weir_store::StoreError::GivenUp("a user stopped the job of the batch").into());
            }
            // The request has paid for the first item.
            if number > 0 && self.request.pace(&self.grant).is_err() {
                shard.count_item(&item.bucket, Totals { throttled: 1, ..Totals::default() });
                archive.wait(self.wait_for_rate()).await?;
            }
            if let Some(Err(unread)) = known.as_ref().and_then(|known| known.get(number)) {
                self.count_item(item, Err(unread));
            } else {
                let next = archive.wait(sources.next(number)).await?;
                self.count_item(item, next.as_ref().map(item::Found::size));
                let expected = size_of(number);
                match next {
                    // The client was told another size.
                    Ok(found) if expected.is_some_and(|size| *size != found.size()) => return Err(changed()),
                    Ok(found) => {
                        job.0.done.add(found.size());
                        item.member()
                            .map_or(&jobs.batches.objects, |_| &jobs.batches.members)
                            .add(found.size());
                        let name = item.name(request.bare_names, true);
                        archive.member(&name, found, (&mut sources, number)).await?;
                        continue;
                    }
                    Err(unread) if !request.skips_errors || expected.is_some() => {
                        tracing::debug!("{}: {}", item.object, unread.text);
                        return Err(changed());
                    }
                    Err(_) => {}
                }
            }
            jobs.batches.missing.fetch_add(1, Relaxed);
            archive.missing(&item.name(request.bare_names, false)).await?;
        }
        let mut out = archive.finish().await?;
        if !request.streamed {
            out.write(format!("\r\n--{boundary}--\r\n").as_bytes()).await?;
        }
        out.finish().await
    }
}

/// The error for an item that was changed or removed after its size was looked up for the answer.
fn changed() -> Failure {
    weir_store::StoreError::GivenUp("an item of the batch changed while the batch was sent").into()
}

/// The multipart body up to the archive: the description of the items, then the head of the archive's part. The
/// client's parser requires CR LF.
fn before_archive(
    request: &BatchRequest,
    known: &[Result<u64, Unread>],
    id: &str,
    boundary: &str,
    format: Format,
) -> Vec<u8> {
    let found = |found: &Result<u64, Unread>| found.as_ref().copied().map_err(|unread| unread.text.clone());
    let out = request.items.iter().zip(known).map(|(item, size)| BatchOut::new(item, found(size)));
    let described = weir_ais::json(&BatchResponse { uuid: id, out: out.collect() });
    let part = |name: &str, more: &str, kind: &str| {
        format!(
            "--{boundary}\r\nContent-Disposition: form-data; name=\"{name}\"{more}\r\nContent-Type: {kind}\r\n\r\n"
        )
    };
    let file = format!("; filename=\"{id}\"");
    let archive = format!("\r\n{}", part("archive", &file, format.content_type()));
    [part("metadata", "", CONTENT_JSON).as_bytes(), &described, archive.as_bytes()].concat()
}

/// 32 random hexadecimal digits.
fn random_id() -> String {
    use std::hash::{BuildHasher as _, RandomState};
    let random = || RandomState::new().hash_one(0u8);
    format!("{:016x}{:016x}", random(), random())
}
