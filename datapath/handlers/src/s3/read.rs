//! Reads: GetObject, HeadObject, GetObjectAttributes, tags and ACLs.

use weir_conn::Conn;
use weir_http::{BodyLength, FieldLines};
use weir_origin::OriginPart;
use weir_s3::attributes::AttributesView;
use weir_s3::conditions::{EtagMatch, ReadConditions};
use weir_s3::lifecycle::EXPIRATION;
use weir_s3::op::{Absent, GetAttributes, GetObject};
use weir_s3::tags::{OBJECT_TAGS_MAX, Tags};
use weir_s3::uploads::PartView;
use weir_s3::{S3Code, S3Error, Setting, render};
use weir_shard::Side;
use weir_shard::hot;
use weir_shard::http::answer::{Answer, add_field, report, start_head};
use weir_shard::http::fields::RECORD_HEADER;
use weir_shard::http::request::Handled;
use weir_shard::object::opened::{self, Dialect};
use weir_shard::object::place::Place;
use weir_shard::object::{checksum, get, latest, partial, remote_write};
use weir_shard::peers::record_text;
use weir_shard::records::peer::add_costs;
use weir_shard::relay::spread;
use weir_shard::{Failure, Op, Shard, Want};
use weir_store::Record;
use weir_types::{ByteRange, RangeSpec};

use super::errors::Refusal;
use super::facts::Facts;
use super::{HOST_ID, REQUEST_ID, S3, host_id};

const XML: &str = "application/xml";

/// With the parameter `cached`, the answer to a HEAD of a remote object says how many of its bytes are cached.
const CACHED_BYTES: &str = "Weir-Cached-Bytes";

/// A header field that does not follow from the object alone.
type MoreField = Option<(&'static str, String)>;

/// The part of the object that is sent.
pub(super) struct Selection {
    pub(super) range: ByteRange,
    /// Whether to answer 206 with `Content-Range`.
    pub(super) partial: bool,
    /// Whether the object's or the part's checksum applies to these bytes.
    pub(super) whole: bool,
}

impl S3<'_, '_> {
    pub(super) async fn get(
        &self,
        conn: &mut Conn,
        place: &Place,
        get: &GetObject,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        place.set_counted(weir_auth::has_ticket(&self.request.head));
        if is_pinned(get) {
            place.pin();
        } else if get.conditions.if_match.is_none() {
            latest::note_range(
                place,
                if get.part == Some(1) { Some(RangeSpec::From(0, None)) } else { get.range },
            );
        }
        place.note_single_read();
        let mut part = None;
        if place.bucket.is_remote() && may_send_nothing(get) {
            // Boxed: otherwise each connection would hold the state of this future.
            part = Box::pin(self.refuse_by_metadata(place, get)).await?;
        }
        let of_part = |part: &OriginPart| {
            RangeSpec::From(part.range.start, Some(part.range.start + part.range.len - 1))
        };
        let readable = get::open(shard, place, part.as_deref().map(of_part).or(get.range)).await?;
        let mut facts = Facts::of(&readable.record);
        if place.bucket.is_remote() && !fits(get, &facts, readable.record.size) && place.suspect() {
            drop(readable);
            return Box::pin(self.get(conn, place, get)).await;
        }
        if let (Some(RangeSpec::From(_, Some(last))), None) = (get.range, &get.conditions.if_match)
            && latest::is_misled(shard, place, last.saturating_add(1), &readable.record)
        {
            let why = "the pre-conditions of this range did not hold: it ends at a size that a cached listing or HEAD has \
                       shown, and the origin has replaced the object since. List the bucket again";
            return Err(S3Error::new(S3Code::PreconditionFailed, why).into());
        }
        facts.part_at_origin = part.map(|part| *part);
        if let Some(opened) = readable.opened().filter(|_| get.part.is_some()) {
            facts.part_sizes = Box::pin(opened.object.parts()).await?;
        }
        facts.check(&get.conditions)?;
        let selection = select(get, &facts, readable.record.size)?;
        if get.checksum_mode && selection.whole {
            self.read_checksum(place, &readable.record, &mut facts).await;
        }
        let is_plain =
            *get == GetObject { checksum_mode: get.checksum_mode, range: get.range, ..GetObject::default() };
        let dialect = Dialect::s3(get.checksum_mode);
        let end = place.expiration(&readable.record).map(|end| (EXPIRATION, end));
        let head = match readable.opened().filter(|_| is_plain && get.range.is_none()) {
            Some(opened) => {
                hot::note(self.request, dialect, place, &readable);
                self.plain_head(
                    opened.lines(dialect, || self.lines(get, &facts, &selection)),
                    &selection,
                    end,
                )
            }
            None => {
                let lines = self.lines_of(get, &facts, &readable.record, &selection);
                let head = self.plain_head(&lines, &selection, end);
                if let Some(asked) = get.range.filter(|_| is_plain && selection.partial) {
                    hot::note_range(
                        self.request,
                        (dialect, place, &readable),
                        (asked, selection.range),
                        lines,
                    );
                }
                head
            }
        };
        let status = if selection.partial { 206 } else { 200 };
        let sent = spread::answer(self.request, conn, place, readable, selection.range, (status, head)).await;
        Refusal::unless_sent(self.request, status, sent, Refusal::from)
    }

    /// Refuses a read of a remote object by its metadata alone, before any of its bytes are downloaded.
    /// Returns the part that the request names, if only the origin knows it.
    async fn refuse_by_metadata(
        &self,
        place: &Place,
        get: &GetObject,
    ) -> Result<Option<Box<OriginPart>>, Refusal> {
        let is_whole = latest::in_cluster(self.request.shard, place).await?.is_some();
        if is_whole && get.part.is_none() {
            return Ok(None);
        }
        let record = self.fitting_record(place, |facts, size| fits(get, facts, size)).await?;
        let mut facts = Facts::of(&record);
        self.read_parts(place, get, &record, &mut facts).await?;
        facts.check(&get.conditions)?;
        select(get, &facts, record.size)?;
        Ok(facts.part_at_origin.map(Box::new))
    }

    /// Adds what is known about the part that a request names, beyond the record.
    async fn read_parts(
        &self,
        place: &Place,
        get: &GetObject,
        record: &Record,
        facts: &mut Facts,
    ) -> Result<(), Refusal> {
        let Some(number) = get.part else { return Ok(()) };
        self.read_part_sizes(place, record, facts).await?;
        // The ETag of an object in parts ends with their number.
        let count = facts.etag.rsplit_once('-').and_then(|(_, count)| count.parse::<u32>().ok());
        if place.bucket.is_remote()
            && facts.part_sizes.is_empty()
            && count.is_some_and(|count| number <= count)
        {
            let part = Box::pin(remote_write::part_at_origin(self.request.shard, place, number)).await;
            // Without an answer about this version, the whole object is its first and only part.
            let part = if number == 1 { part.unwrap_or_default() } else { part? };
            facts.part_at_origin = part.filter(|part| part.etag == facts.etag);
        }
        Ok(())
    }

    pub(super) async fn head(
        &self,
        conn: &mut Conn,
        place: &Place,
        get: &GetObject,
    ) -> Result<Handled, Refusal> {
        place.raise(Want::Opening);
        let record = self.fitting_record(place, |facts, size| fits(get, facts, size)).await?;
        let mut facts = Facts::of(&record);
        self.read_parts(place, get, &record, &mut facts).await?;
        facts.check(&get.conditions)?;
        let selection = select(get, &facts, record.size)?;
        if get.checksum_mode && selection.whole {
            self.read_checksum(place, &record, &mut facts).await;
        }
        let more = match place.bucket.is_remote()
            && self.request.head.query.split('&').any(|pair| pair.starts_with("cached="))
        {
            true => Some((CACHED_BYTES, cached_bytes(self.request.shard, place).await.to_string())),
            // The node that makes a copy of the object asks whether the origin has this version.
            false
                if self.request.side == Side::Peers && self.request.head.header(RECORD_HEADER).is_some() =>
            {
                Some((RECORD_HEADER, record_text(&record)))
            }
            false => place.expiration(&record).map(|end| (EXPIRATION, end)),
        };
        let mut head = self.plain_head(&self.lines_of(get, &facts, &record, &selection), &selection, more);
        add_costs(&mut head);
        conn.send_two(&head, &[]).await?;
        Ok(Handled { op: Op::Head, status: if selection.partial { 206 } else { 200 }, broken: false })
    }

    /// The metadata of an object on this node or at its origin.
    pub(super) async fn record(&self, place: &Place) -> Result<Record, Refusal> {
        Ok(Record::clone(&*latest::record(self.request.shard, place).await?))
    }

    /// Like [`S3::record`]. If a request does not fit the cached metadata, the origin may have the object that it means.
    async fn fitting_record(
        &self,
        place: &Place,
        fits: impl Fn(&Facts, u64) -> bool,
    ) -> Result<Record, Refusal> {
        let record = self.record(place).await?;
        let asks_again =
            place.bucket.is_remote() && !fits(&Facts::of(&record), record.size) && place.suspect();
        if asks_again { self.record(place).await } else { Ok(record) }
    }

    /// Adds the origin's checksum, if the copy was read by ranges.
    async fn read_checksum(&self, place: &Place, record: &Record, facts: &mut Facts) {
        if checksum::is_unknown(place, record) {
            facts.checksums.extend(Box::pin(checksum::fetch(self.request.shard, place, record)).await);
        }
    }

    /// Reads the parts' sizes from the object's sidecar, if they did not fit into the record.
    async fn read_part_sizes(
        &self,
        place: &Place,
        record: &Record,
        facts: &mut Facts,
    ) -> Result<(), Refusal> {
        if record.parts_beside {
            let found = latest::in_cluster(self.request.shard, place).await?;
            let (opened, _) = match found.filter(|(opened, _)| !opened.object.record().is_stub()) {
                Some(found) => found,
                None => opened::open(self.request.shard, place).await?,
            };
            facts.part_sizes = opened.object.parts().await?;
        }
        Ok(())
    }

    /// The fields of [`Self::lines`], and the range.
    fn lines_of(&self, get: &GetObject, facts: &Facts, record: &Record, selection: &Selection) -> FieldLines {
        let lines = self.lines(get, facts, selection);
        if selection.partial { with_range(lines, selection.range, record.size) } else { lines }
    }

    /// The header fields that describe the object, and the node's ID.
    pub(super) fn lines(&self, get: &GetObject, facts: &Facts, selection: &Selection) -> FieldLines {
        let view = get.part.map_or_else(|| facts.view(), |number| facts.view_of_part(number));
        let mut lines = FieldLines::default();
        weir_s3::attrs::object_headers(&view, get, selection.whole, &mut |name, value| {
            report(name, lines.header(name, value).map(drop));
        });
        report(HOST_ID, lines.header(HOST_ID, host_id(self.request.shard)).map(drop));
        lines
    }

    pub(super) fn plain_head(&self, lines: &FieldLines, selection: &Selection, more: MoreField) -> Vec<u8> {
        let mut out = Vec::with_capacity(1024);
        let status = if selection.partial { 206 } else { 200 };
        let mut head = self.request.shard.with_date(|date| start_head(&mut out, status, date));
        head.lines(lines);
        more.iter().for_each(|(name, value)| add_field(&mut head, name, value));
        self.request.add_own_fields(&mut head);
        add_field(&mut head, REQUEST_ID, self.request.id_display());
        head.finish(BodyLength::Length(selection.range.len), self.request.keep);
        out
    }

    pub(super) async fn attributes(
        &self,
        conn: &mut Conn,
        place: &Place,
        wanted: &GetAttributes,
    ) -> Result<Handled, Refusal> {
        place.raise(Want::Opening);
        let fits = |facts: &Facts, _| facts.check(&wanted.conditions).is_ok();
        let record = self.fitting_record(place, fits).await?;
        let mut facts = Facts::of(&record);
        self.read_part_sizes(place, &record, &mut facts).await?;
        facts.check(&wanted.conditions)?;
        self.read_checksum(place, &record, &mut facts).await;
        let part = |(number, size): (u32, &u64)| PartView {
            number,
            size: *size,
            mtime_ns: 0,
            etag: String::new(),
            checksum: facts.part_checksum(number).cloned(),
        };
        let parts: Vec<PartView> = (1..).zip(&facts.part_sizes).map(part).collect();
        let view = AttributesView {
            etag: &facts.etag,
            size: record.size,
            checksum: facts.checksums.first(),
            parts: &parts,
            storage_class: facts.storage_class(),
        };
        let body = weir_s3::attributes::render(wanted, &view);
        let answer =
            Answer::new(200).header("last-modified", weir_s3::http_date(facts.mtime_ns)).body(XML, body);
        self.answer(conn, Op::Head, answer).await
    }

    pub(super) async fn tagging(&self, conn: &mut Conn, place: &Place) -> Result<Handled, Refusal> {
        let mut tags = Facts::of(&self.record(place).await?).tags;
        if tags.is_empty() && place.bucket.is_remote() {
            tags = Tags::new(latest::tags(self.request.shard, place).await?, OBJECT_TAGS_MAX)?;
        }
        self.answer(conn, Op::Head, Answer::new(200).body(XML, render::tagging(&tags))).await
    }

    pub(super) async fn acl(&self, conn: &mut Conn, place: &Place) -> Result<Handled, Refusal> {
        self.record(place).await?;
        let owner = &self.request.shard.s3.owner;
        self.answer(conn, Op::Head, Answer::new(200).body(XML, render::private_acl(owner))).await
    }

    /// Answers with the origin's document about the ACL or the lock of a remote object.
    pub(super) async fn setting_at_origin(
        &self,
        conn: &mut Conn,
        place: &Place,
        setting: Setting,
    ) -> Result<Handled, Refusal> {
        let xml = remote_write::setting(self.request.shard, place, setting.to_read_at_origin()?).await?;
        let xml = xml.ok_or_else(|| S3Error::from(S3Code::NoSuchObjectLockConfiguration))?;
        self.answer(conn, Op::Head, Answer::new(200).body(XML, xml)).await
    }

    pub(super) async fn absent(
        &self,
        conn: &mut Conn,
        place: &Place,
        absent: Absent,
    ) -> Result<Handled, Refusal> {
        self.record(place).await?;
        self.answer(conn, Op::Head, Answer::new(200).body(XML, absent.answer()?)).await
    }
}

/// Adds the field `Content-Range`, for an object of `size` bytes.
pub(super) fn with_range(
    mut lines: FieldLines,
    ByteRange { start, len }: ByteRange,
    size: u64,
) -> FieldLines {
    let range = format_args!("bytes {start}-{}/{size}", start + len - 1);
    report("content-range", lines.header("content-range", range).map(drop));
    lines
}

async fn cached_bytes(shard: &Shard, place: &Place) -> u64 {
    match latest::present(shard, place, false).await {
        Ok(Some(record)) => record.size,
        _ => partial::cached_bytes(shard, place).await.unwrap_or(0),
    }
}

/// Whether the metadata must be known before the first byte is requested. Clients put `If-Match` on each range of a
/// download and expect it to hold, so that pair takes one request to the origin, as a plain range does.
fn may_send_nothing(get: &GetObject) -> bool {
    let if_match = get.conditions.if_match.clone().filter(|_| get.range.is_some());
    get.part.is_some() || get.conditions != ReadConditions { if_match, ..ReadConditions::default() }
}

/// Whether the request continues the download of a version that the client has seen: a range or a part, with the
/// version's ETag as its only condition.
fn is_pinned(get: &GetObject) -> bool {
    matches!(
        &get.conditions,
        ReadConditions {
            if_match: Some(EtagMatch::List(etags)),
            if_none_match: None,
            if_modified_since: None,
            if_unmodified_since: None,
            if_range: None,
        } if etags.len() == 1 && (get.range.is_some() || get.part.is_some())
    )
}

/// Whether an object meets the conditions of a request, and has its range.
fn fits(get: &GetObject, facts: &Facts, size: u64) -> bool {
    let has_range = |range: RangeSpec| {
        get.conditions.range_applies(&facts.etag, facts.mtime_ns) && range.resolve(size).is_ok()
    };
    facts.check(&get.conditions).is_ok() && get.range.is_none_or(has_range)
}

fn select(get: &GetObject, facts: &Facts, size: u64) -> Result<Selection, Refusal> {
    if let Some(OriginPart { range, etag, .. }) = &facts.part_at_origin {
        if *etag != facts.etag || range.start + range.len > size {
            return Err(Failure::Overloaded("the object was changed meanwhile").into());
        }
        return Ok(Selection { range: *range, partial: true, whole: false });
    }
    if let Some(number) = get.part {
        let range = weir_s3::multipart::part_range(number, &facts.part_sizes, size)?;
        let whole = facts.part_sizes.is_empty() || facts.part_checksum(number).is_some();
        // S3 answers 206 even for an object of a single part, because AWS's CRT client needs `Content-Range`.
        // For an empty part, that field cannot be written.
        return Ok(Selection { range, partial: range.len > 0, whole });
    }
    let all = Selection { range: ByteRange { start: 0, len: size }, partial: false, whole: true };
    match get.range {
        Some(range) if get.conditions.range_applies(&facts.etag, facts.mtime_ns) => {
            let range = range.resolve(size).map_err(Failure::from)?;
            Ok(Selection { range, partial: true, whole: false })
        }
        _ => Ok(all),
    }
}
