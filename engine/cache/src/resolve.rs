//! Resolves a remote key at its owner. Every reader and job begins here, in a node and in the simulation.
//!
//! | step | ends with |
//! |---|---|
//! | 1. look for a pending change, which hides the cache and the origin | `Pending` or `Deleted` |
//! | 2. open the cached object, and revalidate it by [`read`] | `Whole`; `Partial` for a range |
//! | 3. join the key's download, or take the lead of a new one | `Arriving` |
//! | 4. otherwise, or if the node cannot cache the object | `Partial` or `Unknown` |
//!
//! If another request changes the key between two steps, the lookup starts again.
//! If step 2 misses after a change of owners, the object first [migrates](migrate) from the previous owner.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_store::{Flight, FlightError, FlightHead, Lead, Outcome, Record};
use weir_types::{EntryId, Error, NULL_VERSION};

use crate::back::{Queue, Waiter};
use crate::migrate::{self, Migrator};
use crate::read::{self, Checked, Due, Owner, Proof, Said};
use crate::rule::Want;
use crate::version::is_same;

/// How often a lookup starts before it gives up on the cache.
pub const LOOKUPS_MAX: usize = 4;

/// The state of a remote key, with the means to read it. [`weir_work::KeyState`] is the same for a row of a listing.
pub enum Resolved<O, F> {
    /// An acknowledged object that the origin may lack, and its entry.
    Pending(O, EntryId),
    /// An acknowledged deletion that the origin may lack.
    Deleted,
    /// A cached object with all its bytes.
    Whole(O),
    /// The header of an object of which some or all blocks are cached.
    Partial(O),
    /// A download, and the header of the blocks that it completes.
    Arriving(Box<Download<F>>, Option<O>),
    /// Only the origin has the object, if it exists. A revalidation or a previous owner may have given its metadata.
    Unknown(Option<Arc<Record>>),
}

/// A reader's part in a download.
pub enum Download<F> {
    /// The reader must run it.
    Leader(Lead<F>),
    /// Another reader runs it, and got this response, which is fresh enough for this reader.
    Follower(Arc<Flight<F>>, Said),
}

/// How far a lookup goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lookup {
    /// Whether a cached object must be within its TTL.
    pub revalidates: bool,
    /// The bytes that the caller is about to read. Without any, the result is never `Arriving`.
    pub reads: Option<Extent>,
}

/// How much of an object a caller reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Extent {
    /// A range, which blocks can serve.
    Range,
    /// All of it, which blocks can serve if none is missing.
    All,
    /// All of it, in one stored object.
    File,
}

impl Lookup {
    /// Sends no request to the origin.
    pub const LOCAL: Self = Self { revalidates: false, reads: None };
    /// Finds an object that may be served, and starts no download.
    pub const FRESH: Self = Self { revalidates: true, reads: None };
}

/// The disks of a key's owner.
pub trait Storage: Owner<Error: From<Error>> + Waiter {
    /// An open object.
    type Object;
    /// The work file of a download.
    type File;

    /// Opens one of the key's entries. `None` if it is gone.
    async fn open_entry(&self, queue: &Queue, id: EntryId) -> Result<Option<Self::Object>, Self::Error>;

    /// Opens the cached object, or the header of its blocks.
    async fn open_cached(&self) -> Result<Option<Self::Object>, Self::Error>;

    /// The metadata of an open object, and the proof that was last kept for it.
    fn inspect<'o>(&self, object: &'o Self::Object) -> (&'o Arc<Record>, Proof);

    /// Keeps a proof for later reads of the object.
    fn keep_proof(&self, object: &Self::Object, proof: Proof);

    /// Called before an open object waits for its revalidation. It must then hold nothing that other reads need.
    fn before_revalidation(&self, _object: &Self::Object) {}

    /// The committer's response to `Change::ColdBegin`. `None` if the node cannot cache the object.
    async fn begin_download(&self) -> Result<Option<Outcome<Self::File>>, Self::Error>;

    /// The metadata of an object that is being downloaded.
    fn record_of(&self, head: &FlightHead) -> Record;

    /// Waits for the commits of the key that have begun.
    async fn wait_for_commits(&self) -> Result<(), Self::Error>;
}

type State<S> = Resolved<<S as Storage>::Object, <S as Storage>::File>;

impl<O, F> Resolved<O, F> {
    /// The object, if the cluster has all its bytes.
    pub fn complete(self) -> Option<O> {
        match self {
            Self::Pending(object, _) | Self::Whole(object) => Some(object),
            Self::Deleted | Self::Partial(_) | Self::Arriving(..) | Self::Unknown(_) => None,
        }
    }

    /// The cached object, or its header.
    pub fn cached(self) -> Option<O> {
        match self {
            Self::Whole(object) | Self::Partial(object) => Some(object),
            Self::Arriving(_, header) => header,
            Self::Pending(..) | Self::Deleted | Self::Unknown(_) => None,
        }
    }
}

/// Resolves the key. A hit allocates nothing: the other paths are boxed, so that its future stays small.
pub async fn resolve<S: Migrator>(key: &S, lookup: Lookup) -> Result<State<S>, S::Error> {
    let (cache, name, _) = key.place();
    assert!(name.bucket.is_remote(), "only a remote key has an origin");
    let (mut lookups, mut may_migrate) = (0, lookup != Lookup::LOCAL);
    loop {
        if let Some(rule) = name.view.write_back.of(name.bucket, name.name.as_str())
            && let Some(state) = Box::pin(pending(key, &cache.pending().queue(name.bucket, rule))).await?
        {
            return Ok(state);
        }
        let state = match key.open_cached().await? {
            None if std::mem::take(&mut may_migrate) && !migrate::sources(name).is_empty() => {
                if lookup.reads.is_none() {
                    return Ok(Resolved::Unknown(Box::pin(migrate::metadata(key)).await?));
                }
                Box::pin(key.start_migration()).await;
                continue;
            }
            None => Resolved::Unknown(None),
            Some(object) if !lookup.revalidates => of_cached(key, object),
            Some(object) => match expect_fresh(key, &object) {
                Ok(()) => of_cached(key, object),
                Err(due) => Box::pin(revalidate(key, object, due)).await?,
            },
        };
        lookups += 1;
        let extent = match (&state, lookup.reads) {
            (Resolved::Whole(_), _) | (Resolved::Partial(_), Some(Extent::Range)) | (_, None) => {
                return Ok(state);
            }
            (Resolved::Partial(header), Some(Extent::All)) if key.inspect(header).0.is_complete() => {
                return Ok(state);
            }
            _ if lookups > LOOKUPS_MAX => return Ok(state),
            (_, Some(extent)) => extent,
        };
        if let Some(state) = Box::pin(download(key, state, extent)).await? {
            return Ok(state);
        }
    }
}

/// Fails if a cached object needs a request to the origin before it is served.
#[inline]
pub fn expect_fresh<S: Storage>(key: &S, object: &S::Object) -> Result<(), Due> {
    let ((cache, name, demand), (record, proof)) = (key.place(), key.inspect(object));
    let is_usual = demand.want.for_size(record.size) <= Want::Usual;
    if !is_usual || !proof.holds(cache, name) || cache.lacks_lease(name, demand.came) {
        key.keep_proof(object, read::judge(cache, name, demand, record)?);
    }
    Ok(())
}

/// Step 1. `None` if the key has no pending change.
async fn pending<S: Storage>(key: &S, queue: &Queue) -> Result<Option<State<S>>, S::Error> {
    let name = key.place().1;
    if let Some(version) = name.version {
        // A pending change has no version, but it may replace this one.
        if version == NULL_VERSION {
            queue.wait_for_key(key, name.name).await?;
        }
        return Ok(None);
    }
    let mut missed = None;
    while let Some(entry) = queue.newest(&|| key.view(), name.name).await? {
        let Some(stored) = &entry.object else { return Ok(Some(Resolved::Deleted)) };
        if missed.replace(entry.id) == Some(entry.id) {
            return Err(Error::unavailable("the file of a pending change is missing: try again").into());
        }
        // Without the file, the origin has got the change meanwhile.
        if let Some(object) = key.open_entry(queue, entry.id).await? {
            assert_eq!(key.inspect(&object).0.size, stored.size, "an entry never changes");
            return Ok(Some(Resolved::Pending(object, entry.id)));
        }
    }
    Ok(None)
}

fn of_cached<S: Storage>(key: &S, object: S::Object) -> State<S> {
    if key.inspect(&object).0.partial().is_some() {
        Resolved::Partial(object)
    } else {
        Resolved::Whole(object)
    }
}

/// Step 2, for an object whose TTL has expired.
async fn revalidate<S: Storage>(key: &S, object: S::Object, due: Due) -> Result<State<S>, S::Error> {
    let record = key.inspect(&object).0.clone();
    let began = key.place().0.now();
    key.before_revalidation(&object);
    let checked = read::check(key, &record, due).await;
    let (cache, name, demand) = key.place();
    match &checked {
        // No cache rule spares a request for the latest version its wait.
        Ok(Checked::Current) if demand.want < Want::Latest => {
            cache.waits().note_hit(name, began, cache.now())
        }
        Ok(Checked::Outdated(Some(_))) => cache.waits().note_change(name),
        // A failed check has removed the cached object if the origin lacks it.
        Err(_) if key.here().await.is_none() => cache.waits().note_change(name),
        _ => {}
    }
    if let Checked::Outdated(at_origin) = checked? {
        return Ok(Resolved::Unknown(at_origin));
    }
    // The origin may have sent other metadata for the same version.
    let now = key.open_cached().await.ok().flatten();
    Ok(of_cached(key, now.filter(|now| is_same(key.inspect(now).0, &record)).unwrap_or(object)))
}

/// Step 3. `None` if the lookup must start again.
async fn download<S: Storage>(
    key: &S,
    state: State<S>,
    extent: Extent,
) -> Result<Option<State<S>>, S::Error> {
    let (cache, name, demand) = key.place();
    assert!(name.version.is_none(), "a named version never becomes the key's cached object");
    if matches!(state, Resolved::Unknown(_)) {
        read::refuse_absent(cache, name, demand)?;
    }
    let download = match key.begin_download().await? {
        None => return Ok(Some(state)),
        // Another reader may have made the header between this reader's step 2 and its lead.
        Some(Outcome::Lead(_)) if extent == Extent::Range && key.here().await.is_some() => return Ok(None),
        Some(Outcome::Lead(lead)) => Download::Leader(lead),
        Some(Outcome::Follow(flight)) => {
            let head = flight.head().await.map(|head| Arc::new(key.record_of(&head)));
            match &head {
                // The download made a header, or its leader went away.
                Err(FlightError::Abandoned) => return Ok(None),
                Ok(_) | Err(FlightError::NotFound) if !read::may_follow(key, head.clone()).await? => {
                    flight.outdated().store(true, Ordering::Release);
                    // Its commit may have begun already.
                    return key.wait_for_commits().await.map(|()| None);
                }
                _ => Download::Follower(flight, head),
            }
        }
        Some(_) => return Ok(None),
    };
    Ok(Some(Resolved::Arriving(Box::new(download), state.cached())))
}
