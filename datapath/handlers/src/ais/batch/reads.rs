//! Opens the items of a batch that this node reads, and loads the small ones.
//!
//! An object is authorized, placed, revalidated and opened as for a GET. The following items of that object share the
//! result, which is as fresh as their own would be: the client has asked for all of them at the same time.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;

use weir_ais::direct::{OBJECT_BYTES_MAX, Status};
use weir_ais::{BatchItem, BatchRequest};
use weir_archive::ArchiveError;
use weir_auth::Grant;
use weir_conn::BULK_BYTES_MIN;
use weir_shard::object::get::{self, Readable};
use weir_shard::object::member_pages::PageFile;
use weir_shard::object::place::{Place, PlaceError};
use weir_shard::object::{cold, latest, moves, source};
use weir_shard::peers::stand_in;
use weir_shard::records::note;
use weir_shard::relay::spread;
use weir_shard::{Failure, Shard};
use weir_types::{Access, ByteRange, RangeSpec, limits};

use super::item::{Found, Identity, Mode, Outcome, Unread, Why};
use crate::archive::{self, Archive, MemberError, Part, Source, Together};

/// Objects that a batch keeps open for its later items. Beyond these, the shard's cache of open objects serves.
const SHARED_MAX: usize = 32;

/// Why this node reads items.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// It owns them.
    Owner,
    /// They are remote objects whose owner is away.
    StandIn,
}

type Open = (Rc<Source>, Identity);

/// The reads of one batch on this node.
pub(super) struct Reads<'b> {
    shard: &'b Rc<Shard>,
    grant: &'b Grant,
    request: &'b BatchRequest,
    mode: Mode,
    role: Role,
    together: Together<'b>,
    /// The latest open objects, each with the item that opened it.
    shared: RefCell<VecDeque<(&'b BatchItem, Open)>>,
}

impl<'b> Reads<'b> {
    pub(super) fn new(
        shard: &'b Rc<Shard>,
        grant: &'b Grant,
        (request, numbers): (&'b BatchRequest, &'b [usize]),
        mode: Mode,
        role: Role,
    ) -> Self {
        let together = Together::new(&request.items, numbers);
        Self { shard, grant, request, mode, role, together, shared: RefCell::default() }
    }

    /// Reads the data that the mode asks for from one item.
    pub(super) async fn read(&self, number: usize) -> Outcome {
        let map = self.shard.view().smap.version;
        self.try_read(number).await.unwrap_or_else(|error| match Unread::from(error) {
            // This node and its peers refuse to move or repair an object under an outdated map.
            Unread { why: Why::Failed, text, .. } if self.shard.view().smap.version != map => {
                Unread::new(Why::Elsewhere, text).into()
            }
            unread => unread.into(),
        })
    }

    // The boxes keep the future of a range of an open object small.
    async fn try_read(&self, number: usize) -> Result<Outcome, MemberError> {
        let item = &self.request.items[number];
        let (source, object) = match self.shared(item) {
            Some(open) => open,
            None => match Box::pin(self.open(item)).await? {
                Continue(open) => open,
                Break(outcome) => return Ok(outcome),
            },
        };
        if let Some(unread) = self.refusal(item, object) {
            return Ok(Outcome { found: Err(unread), object });
        }
        let part = match item.member() {
            _ if !self.mode.reads_items() => {
                return Ok(Outcome { found: Ok(Box::pin(self.of_archive(item, source)).await?), object });
            }
            Some(member) => Box::pin(self.member(number, member, source.clone())).await?,
            None => source.part(self.shard, self.wanted(item, object.size)?, item.crc32c),
        };
        if is_changed(item, source.record()) {
            return Err(ArchiveError::Damaged { what: "the object was changed meanwhile", at: 0 }.into());
        }
        Ok(Outcome { found: Ok(self.ready(part, source).await?), object })
    }

    fn shared(&self, item: &BatchItem) -> Option<Open> {
        let shared = self.shared.borrow();
        let (_, open) = shared.iter().find(|(first, _)| {
            (&first.object, &first.bucket, &first.version) == (&item.object, &item.bucket, &item.version)
                // The origin has not confirmed the object of a pinned item.
                && (first.pinned.is_none() || item.pinned.is_some())
        })?;
        (!self.expects_another(item, open.1)).then(|| open.clone())
    }

    /// Opens an item's object, unless its metadata already decides the outcome.
    async fn open(&self, item: &'b BatchItem) -> Result<ControlFlow<Outcome, Open>, Failure> {
        let (shard, place) = (self.shard, self.place(item).await?);
        if item.pinned.is_some() || item.version.is_some() {
            place.pin();
        }
        if self.request.latest && self.mode.is_direct() {
            place.raise(weir_shard::Want::NoCache);
        } else if self.request.latest && item.version.is_none() {
            source::refresh(shard, &place).await?;
        }
        if self.mode == Mode::Sizes && item.member().is_none() && cold::may_fetch(&place) {
            let object = Identity::of(&*Box::pin(latest::record(shard, &place)).await?);
            return Ok(Break(Outcome {
                found: Ok(Found::Size(self.wanted(item, object.size)?.len)),
                object,
            }));
        }
        if self.mode == Mode::DirectMembers
            && let Some(outcome) = Box::pin(self.stored_page(item, &place)).await?
        {
            return Ok(Break(outcome));
        }
        let (readable, object) = loop {
            let readable = self.readable(item, &place).await?;
            let object = Identity::of(&readable.record);
            if !((self.expects_another(item, object) || is_changed(item, &readable.record))
                && place.suspect())
            {
                break (readable, object);
            }
        };
        if let Some(unread) = self.refusal(item, object).or_else(|| self.diversion(item, &place, &readable)) {
            return Ok(Break(Outcome { found: Err(unread), object }));
        }
        let was_local = readable.is_local() && !readable.record.is_stub();
        let found = readable.into_seekable(shard, &place).await?;
        let source = Source::new(place, found);
        // After a download or a restore, the key may have a newer version.
        let object = if was_local { object } else { Identity::of(source.record()) };
        if source.is_local() && (item.range.is_some() || item.archpath.is_some()) {
            let mut shared = self.shared.borrow_mut();
            shared.truncate(SHARED_MAX - 1);
            shared.push_front((item, (source.clone(), object)));
        }
        Ok(Continue((source, object)))
    }

    /// The file for the page of members that an item asks for.
    fn page_file(&self, item: &BatchItem, place: &Place) -> Option<PageFile> {
        PageFile::of(self.shard, place, item.pinned?.0, item.range.map_or(0, |range| range.start))
    }

    /// A page of members without a read of its shard, if one is stored and the shard still has the item's version.
    async fn stored_page(&self, item: &BatchItem, place: &Place) -> Result<Option<Outcome>, Failure> {
        let Some(file) = self.page_file(item, place) else { return Ok(None) };
        let Some(page) = file.load(self.shard).await else { return Ok(None) };
        let object = Identity::of(&*latest::record(self.shard, place).await?);
        Ok((!self.expects_another(item, object)).then(|| Outcome { found: Ok(page.into()), object }))
    }

    async fn place(&self, item: &BatchItem) -> Result<Place, Failure> {
        let view = self.shard.view();
        let bucket = view.behind(&item.bucket);
        let permit = self.grant.admit_to_object(Access::GET, &bucket, item.object.as_str());
        let permit = permit.map_err(|denied| match self.mode.is_direct() {
            true => PlaceError::Lookup(weir_types::Error::new(weir_types::Reason::Forbidden, denied)),
            false => PlaceError::Masked,
        })?;
        let place = match self.role {
            Role::StandIn if stand_in::is_allowed(&view, &bucket, &item.object) => {
                self.shard.place_as_stand_in(view.clone(), &bucket, &item.object, permit)?
            }
            _ => self.shard.place(&bucket, &item.object, permit).await?,
        };
        note::bucket(&place.bucket);
        place.expect_disk()?;
        Ok(place)
    }

    async fn readable(&self, item: &BatchItem, place: &Place) -> Result<Readable, Failure> {
        let last = |start: u64, len: u64| start.saturating_add(len.saturating_sub(1));
        let range = item.range.filter(|_| self.mode.reads_items() && item.archpath.is_none());
        let range =
            range.map(|range| RangeSpec::From(range.start, range.len.map(|len| last(range.start, len))));
        if item.pinned.is_none() && item.version.is_none() {
            latest::note_range(place, range);
        }
        if item.crc32c.is_some() {
            place.note_samples();
        }
        let is_archive = item.archpath.is_some() || !self.mode.reads_items();
        let open = async || get::open_for(self.shard, place, range, is_archive).await;
        let mut readable = open().await;
        if readable.as_ref().is_err_and(Failure::is_not_found) && !place.holders().is_empty() {
            // Another target may still hold the object.
            Box::pin(moves::own(self.shard, place)).await?;
            readable = open().await;
        }
        match readable {
            Err(failure) if failure.is_not_found() && place.may_have_left(self.shard) => Err(Failure::Behind),
            readable => readable,
        }
    }

    /// Whether the client seems to know another version than this one, which may be an outdated cached object.
    fn expects_another(&self, item: &BatchItem, object: Identity) -> bool {
        match (item.pinned, item.range) {
            (Some(version), _) => version != object.version,
            (None, range) => self.has_get(item) && range.is_some_and(|range| range.start >= object.size),
        }
    }

    /// Whether the client can read the item with a plain GET instead.
    fn has_get(&self, item: &BatchItem) -> bool {
        self.mode == Mode::Direct && item.archpath.is_none()
    }

    /// The reason why a direct batch does not carry an item of this object.
    fn refusal(&self, item: &BatchItem, object: Identity) -> Option<Unread> {
        if item.pinned.is_some_and(|version| version != object.version) {
            return Some(Unread::direct(
                Status::Changed,
                "the object no longer has the requested version".into(),
            ));
        }
        let is_large = self.has_get(item) && self.wanted(item, object.size).ok()?.len > OBJECT_BYTES_MAX;
        is_large.then(|| Unread::direct(Status::UseGet, String::new()))
    }

    /// Sends the reader of a hot object to another target. Each sample of a shard has only one reader, and stays here.
    fn diversion(&self, item: &BatchItem, place: &Place, readable: &Readable) -> Option<Unread> {
        let may_divert = self.request.is_routed && self.has_get(item) && item.crc32c.is_none();
        let range = may_divert.then(|| self.wanted(item, readable.record.size))?.ok()?;
        let target = spread::divert(self.shard, place, readable, range)?;
        Some(Unread::direct(Status::UseGet, target.to_string()))
    }

    /// The wanted range of an object or a member of this size.
    fn wanted(&self, item: &BatchItem, size: u64) -> Result<ByteRange, Failure> {
        match item.range {
            Some(range) if self.mode.is_direct() => Ok(range.clip(size)),
            Some(range) => Ok(range.resolve(size)?),
            None => Ok(ByteRange { start: 0, len: size }),
        }
    }

    async fn member(&self, number: usize, path: &str, source: Rc<Source>) -> Result<Part, MemberError> {
        let mut archive = Archive::of(self.shard, source, "").await?;
        let entry = archive.find(path).await?;
        let mut part = archive.part(&entry, self.wanted(&self.request.items[number], entry.size)?).await?;
        if self.mode != Mode::Sizes {
            self.together.supply(number, &archive, &mut part).await;
        }
        Ok(part)
    }

    /// Reads the data that the mode asks for from a whole archive.
    async fn of_archive(&self, item: &BatchItem, source: Rc<Source>) -> Result<Found, MemberError> {
        let archive = Archive::of(self.shard, source.clone(), "").await?;
        let (first, most) = item.range.map_or((0, None), |range| (range.start, range.len));
        Ok(Found::from(match self.mode {
            Mode::Members => archive.files(first, most).await?,
            Mode::Entries => archive.entries(first, most).await?,
            Mode::DirectMembers => {
                let (page, place) = (archive.page(first).await?, source.stored_at());
                if let Some(file) = self.page_file(item, place) {
                    file.store(self.shard, (place, source.record()), &page).await;
                }
                page
            }
            Mode::Indexed => archive.indexed_files().await?.into_iter().flat_map(u64::to_le_bytes).collect(),
            _ => return self.ready(archive.without_compression().await?, source).await,
        }))
    }

    /// Loads a small part into memory. [`super::ahead`] decides when to read the others.
    async fn ready(&self, part: Part, source: Rc<Source>) -> Result<Found, MemberError> {
        let size = part.size();
        let can_wait = || size > BULK_BYTES_MIN as u64 && part.is_in_page_cache() == Some(true);
        Ok(match self.mode {
            Mode::Sizes => Found::Size(size),
            _ if size > limits::BATCH_SMALL_BYTES_MAX || can_wait() => Found::Part(Box::new(part), source),
            _ => Found::Bytes(part.load(self.shard, &source).await?),
        })
    }
}

/// Whether a job's item names another version of its shard than this one.
fn is_changed(item: &BatchItem, record: &weir_store::Record) -> bool {
    item.version.as_ref().is_some_and(|version| *version != archive::version_of(record))
}
