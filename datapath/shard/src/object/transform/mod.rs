//! Sends objects through transformers (ETL), for clients that read them and for jobs that store the results.
//!
//! ```text
//! object -> [stage 1] -> [stage 2] -> client or work file
//! ```
//!
//! All stages work at the same time, and every arrow holds at most a few pieces. A result is complete only if
//! its last stage says so. So a transformer that dies never gives an answer that looks complete.

mod answer;
mod elsewhere;
mod results;
mod store;

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Either, LocalBoxFuture, select, try_join_all};
use weir_ais::Pipeline;
use weir_auth::Grant;
use weir_cluster::{EtlObjectError, EtlStage, EtlState};
use weir_etl::{EtlError, Frame, Order, Running};
use weir_ring::{Buf, Fd, Handle};
use weir_types::{Bucket, ByteRange, ObjectName, limits};

use crate::fail::Failure;
use crate::object::get::{self, Whole};
use crate::object::place::{Place, There};
use crate::shard::Shard;
pub use answer::answer;
pub use elsewhere::Elsewhere;
use results::Results;
pub use store::{Transforming, store, task};

/// Pause between two checks of whether a starting transformer is ready.
const LOOK: Duration = Duration::from_millis(50);
/// How long an object waits for a transformer that is starting on this target.
const START_MAX: Duration = Duration::from_secs(30);
/// Small pieces are sent together, up to this many bytes.
const GATHER_BYTES: usize = 64 << 10;

/// An object on its way into a pipeline.
pub enum Object<'s> {
    /// On this node.
    Here(Box<Whole<'s>>),
    /// On another node.
    There(Elsewhere<'s>),
}

impl Object<'_> {
    fn size(&self) -> u64 {
        match self {
            Self::Here(whole) => whole.record().size,
            Self::There(elsewhere) => elsewhere.size(),
        }
    }
}

/// A part of a result.
pub enum Part<'p> {
    /// The result begins. Its size, if the transformer knows it.
    Begin(Option<u64>),
    /// The next bytes.
    Data(&'p [u8]),
}

/// Sends an object through a pipeline, and its result to `sink`. Failures are recorded under the job ID `job`, which is
/// empty for a client's read.
pub(crate) async fn transform(
    shard: &Shard,
    pipeline: &Pipeline,
    job: &str,
    (bucket, name): (&Bucket, &ObjectName),
    object: Object<'_>,
    mut sink: impl AsyncFnMut(Part<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let stages = stages(shard, pipeline).await?;
    let (began, mut bytes) = (shard.handle.now(), 0);
    let counting = async |part: Part<'_>| {
        if let Part::Data(data) = &part {
            bytes += data.len() as u64;
        }
        sink(part).await
    };
    let done = through(shard, &stages, &pipeline.args, (bucket, name), object, counting).await;
    if done.is_ok() {
        let sums = &shard.view().ledger.on_demand;
        let sums = if job.is_empty() { &sums.etl_inline } else { &sums.etl_offline };
        sums.results.add(bytes);
        sums.nanos.fetch_add((shard.handle.now() - began).as_nanos() as u64, Relaxed);
    }
    if let (Err(Failure::Transform(error)), Some(first)) = (&done, stages.first())
        && !matches!(error, EtlError::Busy(_))
    {
        let text = format!("ETL error: {error}");
        first.note_error(job, EtlObjectError { object: format!("{bucket}/{name}"), text, status: 500 });
    }
    done
}

/// The transformers of a pipeline. Waits for those that are starting on this target.
async fn stages(shard: &Shard, pipeline: &Pipeline) -> Result<Vec<Arc<Running>>, Failure> {
    let transformers = &shard.shared.etl;
    let mut stages = Vec::with_capacity(pipeline.stages.len());
    let give_up = shard.handle.now() + START_MAX;
    for name in &pipeline.stages {
        stages.push(loop {
            let stage = shard.shared.view.load().etls.get(name).map(|etl| etl.stage);
            match transformers.get(name) {
                // This target's view may still say `Initializing` when the gateway has told the client `Running`.
                Some(running)
                    if stage == Some(EtlStage::Initializing) && running.state() == EtlState::Ready =>
                {
                    break running;
                }
                _ if stage != Some(EtlStage::Running) => return Err(EtlError::NotFound(name.clone()).into()),
                Some(running) if running.state() != EtlState::Starting => break running,
                _ if shard.handle.now() < give_up => shard.handle.sleep(LOOK).await,
                _ => return Err(EtlError::Busy(format!("etl {name} is starting on this target")).into()),
            }
        });
    }
    Ok(stages)
}

/// Notes that a job found no object under a name.
pub(crate) fn note_missing(
    shard: &Shard,
    pipeline: &Pipeline,
    job: &str,
    bucket: &Bucket,
    name: &ObjectName,
) {
    let first = pipeline.stages.first().and_then(|first| shard.shared.etl.get(first));
    if let Some(first) = first {
        let (object, text) = (format!("{bucket}/{name}"), "object not found".to_owned());
        first.note_error(job, EtlObjectError { object, text, status: 404 });
    }
}

async fn through(
    shard: &Shard,
    stages: &[Arc<Running>],
    args: &str,
    (bucket, name): (&Bucket, &ObjectName),
    object: Object<'_>,
    sink: impl AsyncFnMut(Part<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut begin = pin!(shard.shared.etl.begin(stages));
    let exchanges = loop {
        match shard.handle.timeout(Duration::from_secs(1), begin.as_mut()).await {
            Ok(exchanges) => break exchanges?,
            Err(_) => weir_conn::Scarce::Transformers.note_shortage(),
        }
    };
    let order =
        |size, first| Order { path: format!("{}/{name}", bucket.name), args: args.to_owned(), size, first };
    let mut budget = Duration::ZERO;
    let (mut inputs, mut results) = (Vec::new(), Vec::new());
    for (stage, exchange) in stages.iter().zip(exchanges) {
        // A stage also waits for the stages before it, so its time limit includes theirs.
        budget += stage.object_max();
        let socket = Fd::from(exchange.socket().map_err(|error| EtlError::Busy(error.to_string()))?);
        inputs.push(Input::new(shard.handle.clone(), socket.clone()));
        results.push(Results::new(shard.handle.clone(), socket, exchange, stage.name(), budget));
    }
    let mut inputs = inputs.into_iter();
    let (mut last, first) =
        results.pop().zip(inputs.next()).ok_or(Failure::Unsupported("an empty pipeline"))?;
    let size = object.size();
    let mut moving: Vec<LocalBoxFuture<'_, Result<(), Failure>>> = Vec::with_capacity(stages.len());
    moving.push(feed(first, order(Some(size), true), object).boxed_local());
    for (mut from, mut to) in results.into_iter().zip(inputs) {
        let order = &order;
        moving.push(
            async move {
                from.read(size, async |part| match part {
                    Part::Begin(size) => to.gather(&order(size, false).to_frame()).await,
                    Part::Data(bytes) => to.data(bytes).await,
                })
                .await?;
                to.end().await
            }
            .boxed_local(),
        );
    }
    let (last, moving) = (pin!(last.read(size, sink)), try_join_all(moving));
    match select(last, moving).await {
        Either::Left((done, _)) => done,
        Either::Right((Ok(_), last)) => last.await,
        Either::Right((Err(failure), _)) => Err(failure),
    }
}

/// Sends the object to the first stage.
async fn feed(mut to: Input, order: Order, object: Object<'_>) -> Result<(), Failure> {
    to.gather(&order.to_frame()).await?;
    match object {
        Object::Here(whole) => {
            let all = ByteRange { start: 0, len: whole.record().size };
            whole
                .read(all, async |piece, bytes| match bytes.len() {
                    0..GATHER_BYTES => to.data(piece.get(bytes).unwrap_or_default()).await,
                    _ => to.large(piece.0, bytes).await,
                })
                .await?;
        }
        Object::There(mut elsewhere) => {
            while let Some(piece) = elsewhere.next().await? {
                for part in piece.chunks(limits::ETL_PIECE_BYTES_MAX) {
                    to.data(part).await?;
                }
            }
        }
    }
    to.end().await
}

/// The input of a stage. A transformer need not read the whole object, so it is no error if it stops reading.
struct Input {
    handle: Handle,
    socket: Fd,
    gathered: Vec<u8>,
    is_closed: bool,
}

impl Input {
    fn new(handle: Handle, socket: Fd) -> Self {
        Self { handle, socket, gathered: Vec::new(), is_closed: false }
    }

    /// Adds bytes to those that are sent next.
    async fn gather(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.gathered.extend_from_slice(bytes);
        if self.gathered.len() >= GATHER_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn data(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if !bytes.is_empty() {
            self.gathered.extend_from_slice(&Frame::Data.head(bytes.len()));
            self.gather(bytes).await?;
        }
        Ok(())
    }

    /// Sends a piece without copying it first.
    async fn large(&mut self, piece: Buf, bytes: std::ops::Range<usize>) -> Result<(), Failure> {
        self.gathered.extend_from_slice(&Frame::Data.head(bytes.len()));
        self.flush().await?;
        self.send(piece, bytes).await;
        Ok(())
    }

    async fn end(&mut self) -> Result<(), Failure> {
        self.gathered.extend_from_slice(&Frame::End.head(0));
        self.flush().await
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        let mut buf = self.handle.buffers().heap(self.gathered.len());
        buf.set_len(self.gathered.len());
        buf.copy_from_slice(&self.gathered);
        self.gathered.clear();
        let all = 0..buf.len();
        self.send(buf, all).await;
        Ok(())
    }

    /// Sends bytes without a time limit. The code that reads the result enforces the transformer's time limit.
    async fn send(&mut self, mut buf: Buf, mut range: std::ops::Range<usize>) {
        while !range.is_empty() && !self.is_closed {
            let sent;
            (sent, buf) = self.handle.send(&self.socket, buf, range.clone()).await;
            match sent {
                Ok(n @ 1..) => range.start += n,
                _ => self.is_closed = true,
            }
        }
    }
}

/// Opens an object of this node for a pipeline.
pub async fn open<'s>(shard: &'s Rc<Shard>, place: &Place) -> Result<Object<'s>, Failure> {
    Ok(Object::Here(Box::new(get::open_whole(shard, place).await?)))
}

/// Opens an object of another node for a pipeline whose result goes to the bucket `to`.
pub async fn open_elsewhere<'s>(
    shard: &'s Shard,
    grant: &'s Grant,
    there: &'s There,
    object: (&'s Bucket, &'s ObjectName),
    to: &Bucket,
) -> Result<Object<'s>, Failure> {
    let latest = crate::object::source::must_be_latest(&there.bucket, to);
    Ok(Object::There(Elsewhere::open(shard, grant, there, object, latest).await?))
}
