//! Reads: GET and both kinds of HEAD.

use weir_ais::headers::HeaderSink as _;
use weir_ais::{AisError, Cname, GetArgs, HeadArgs, Presence};
use weir_conn::Conn;
use weir_http::BodyLength;
use weir_shard::hot;
use weir_shard::http::answer::{Answer, add_field, start_head};
use weir_shard::http::fields::RECORD_HEADER;
use weir_shard::http::request::Handled;
use weir_shard::object::opened::Dialect;
use weir_shard::object::place::Place;
use weir_shard::object::{cold, get, latest, lookup, partial};
use weir_shard::peers::record_text;
use weir_shard::relay::spread;
use weir_shard::{Op, Side};
use weir_store::Record;
use weir_types::{ByteRange, RangeSpec};

use super::Ais;
use super::errors::{Refusal, about};
use super::facts::{Facts, Fields, Lines};

/// Header field of a HEAD answer about a partial object: how many of its bytes are cached.
const CACHED_BYTES: &str = "Weir-Cached-Bytes";

impl Ais<'_, '_> {
    pub(super) async fn get(
        &self,
        conn: &mut Conn,
        place: &Place,
        args: GetArgs,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        let asked = self.request.head.header("range").filter(|value| !value.is_empty());
        // A valid range is answered with 206. A malformed one is answered with 416 and the object's size, so
        // the object is opened first.
        let range = asked.map(RangeSpec::parse);
        if args.latest {
            self.refresh(place).await?;
        }
        // No object has a byte at the last position, so a malformed range downloads nothing.
        let mut early = range.map(|range| range.unwrap_or(RangeSpec::From(u64::MAX >> 1, None)));
        let pin = self.pin(place)?;
        // A mount has chosen the version when it opened the file.
        if !self.request.is_of_mount() && pin.is_none() {
            latest::note_range(place, early);
        } else if self.request.is_of_mount() && early == Some(RangeSpec::From(0, Some(0))) {
            // It opens a file with one byte. The first read must not wait for the origin a second time.
            early = Some(RangeSpec::From(0, Some(weir_types::limits::CACHE_BLOCK_BYTES - 1)));
        }
        let readable = get::open(shard, place, early).await.map_err(named)?;
        let size = readable.record.size;
        let is_outside = range.is_some_and(|range| range.is_ok_and(|range| range.resolve(size).is_err()));
        if (is_outside || pin.is_some_and(|pin| !pin.is_of(&readable.record))) && place.suspect() {
            drop(readable);
            return Box::pin(self.get(conn, place, args)).await;
        }
        let selected = match range {
            None => ByteRange { start: 0, len: size },
            Some(Ok(range)) => range.resolve(size).map_err(|e| named(e.into()))?,
            Some(Err(error)) => {
                let object = Cname::new(&place.bucket, &place.name);
                return Err(AisError::Range { object, error, size }.into());
            }
        };
        let status = if asked.is_some() { 206 } else { 200 };
        // Every large object is downloaded in parallel ranges anyway. But a client that asks for a blob
        // download also expects to find a job for it.
        let is_blob = !readable.is_local() && self.request.head.header("ais-blob-download") == Some("true");
        let job = is_blob.then(|| {
            shard.view().ledger.on_demand.begin(
                "blob-download",
                &place.bucket,
                weir_disks::committer::now_ns(),
            )
        });
        job.iter().for_each(|job| job.0.done.add(selected.len));
        let head = self.get_head(place, &readable, status, selected);
        if status == 200 && !args.latest {
            hot::note(self.request, Dialect::Ais, place, &readable);
        }
        let sent = spread::answer(self.request, conn, place, readable, selected, (status, head)).await;
        Refusal::unless_sent(self.request, status, sent, named)
    }

    fn get_head(&self, place: &Place, readable: &get::Readable, status: u16, selected: ByteRange) -> Vec<u8> {
        let shard = self.request.shard;
        let record = &readable.record;
        let dialect = if self.request.is_of_mount() { Dialect::Mount } else { Dialect::Ais };
        let fields = || {
            let mut lines = Lines::default();
            Facts::of(shard, place, record, readable.is_local()).facts().get(&mut lines);
            lines.header("Content-Type", format_args!("application/octet-stream"));
            if dialect == Dialect::Mount {
                super::mount::version_fields(record)
                    .for_each(|(name, value)| lines.header(name, format_args!("{value}")));
            }
            lines.0
        };
        let mut out = Vec::with_capacity(512);
        let mut head = shard.with_date(|date| start_head(&mut out, status, date));
        self.request.add_own_fields(&mut head);
        match readable.opened() {
            Some(opened) => head.lines(opened.lines(dialect, fields)),
            None => head.lines(&fields()),
        };
        let asked = self.request.head.header(RECORD_HEADER).is_some();
        if asked && self.request.side == Side::Peers {
            add_field(&mut head, RECORD_HEADER, record_text(record));
        }
        if status == 206 {
            let ByteRange { start, len } = selected;
            let range = format_args!("bytes {start}-{}/{}", start + len - 1, record.size);
            add_field(&mut head, "Content-Range", range);
            add_field(&mut head, "Accept-Ranges", "bytes");
        }
        head.finish(BodyLength::Length(selected.len), self.request.keep);
        out
    }

    pub(super) async fn head(
        &self,
        conn: &mut Conn,
        place: &Place,
        args: HeadArgs,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        place.raise(weir_shard::Want::Opening);
        if self.request.is_of_mount() && self.may_ask_origin(place, args) {
            return Box::pin(self.look_up(conn, place)).await;
        }
        // With `latest`, the comparison below reports a difference. As in AIS, `validate_warm_get` is only about reads.
        let revalidates = self.may_ask_origin(place, args) && !args.latest && !lookup::is_always_asked(place);
        let (record, present) = match latest::present(shard, place, revalidates).await.map_err(named)? {
            Some(_) if args.presence == Presence::ExistsOutside => {
                let object = Cname::new(&place.bucket, &place.name);
                let text = format!(
                    "{object} is present: expected an object that is only at its origin (presence 5)"
                );
                return Err(AisError::Bad(text).into());
            }
            Some(record) => (record, true),
            _ if !self.may_ask_origin(place, args) => return Err(named(place.absent().into())),
            _ if args.latest => (latest::at_origin(shard, place).await.map_err(named)?, false),
            _ => (Box::pin(latest::record(shard, place)).await.map_err(named)?, false),
        };
        if present && args.latest && place.bucket.is_remote() {
            self.compare_with_origin(place, &record).await?;
        }
        let mut answer = Answer::new(200);
        if !args.presence.status_only() {
            let facts = Facts::of(shard, place, &record, present).for_head();
            let mut fields = Fields::default();
            match &args.props {
                Some(props) => facts.facts().head_props(props, &mut fields),
                None => facts.facts().head(&mut fields),
            }
            if !present && let Some(bytes) = Box::pin(partial::cached_bytes(shard, place)).await {
                fields.header(CACHED_BYTES, format_args!("{bytes}"));
            }
            answer.headers = fields.0;
        }
        self.identify(&mut answer, place, &record);
        answer.length = Some(record.size);
        self.answer(conn, Op::Head, answer).await
    }

    fn may_ask_origin(&self, place: &Place, args: HeadArgs) -> bool {
        !args.presence.in_cluster_only() && cold::may_fetch(place)
    }

    /// Fails with 409 if the origin has another version, which drops the copy. Fails with 410 if it lacks the object.
    async fn compare_with_origin(&self, place: &Place, here: &Record) -> Result<(), Refusal> {
        let object = Cname::new(&place.bucket, &place.name);
        match latest::at_origin(self.request.shard, place).await {
            Ok(there) if cold::is_same(here, &there) => Ok(()),
            Ok(_) => Err(AisError::RemoteMismatch { object }.into()),
            Err(failure) if failure.is_not_found() => Err(AisError::RemoteGone { object }.into()),
            Err(failure) => Err(about(failure, &self.node(), &place.bucket, &place.name)),
        }
    }

    /// Makes the read that follows return the version that the origin has now. With `Cache-Control: no-cache`, that
    /// includes its metadata.
    pub(super) async fn refresh(&self, place: &Place) -> Result<(), Refusal> {
        if self.request.head.refuses_caches() {
            place.raise(weir_shard::Want::Source);
        }
        let refreshed = Box::pin(latest::refresh(self.request.shard, place)).await;
        refreshed.map_err(|failure| about(failure, &self.node(), &place.bucket, &place.name))
    }
}
