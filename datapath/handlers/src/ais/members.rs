//! Members of archives: GET of one member or of all that match a pattern, and HEAD.

use weir_ais::headers::names;
use weir_ais::{AisError, Cname, Members, Pick, Unsupported};
use weir_archive::{Entry, Format, Pattern};
use weir_conn::Conn;
use weir_http::BodyLength;
use weir_shard::Op;
use weir_shard::http::answer::{Answer, add_field, start_head};
use weir_shard::http::request::Handled;
use weir_shard::object::place::Place;
use weir_types::{ByteRange, ObjectName, RangeSpec};

use super::Ais;
use super::errors::{Refusal, about};
use crate::archive::{self, Archive, MemberError, Unsent};

impl Ais<'_, '_> {
    pub(super) async fn get_members(
        &self,
        conn: &mut Conn,
        place: &Place,
        members: Members,
    ) -> Result<Handled, Refusal> {
        if members.latest {
            self.refresh(place).await?;
        }
        let (mode, text) = match &members.pick {
            Pick::One(path) => return self.get_member(conn, place, &members.mime, path).await,
            Pick::Fitting { mode, text } => (mode, text),
        };
        // Report an invalid pattern before the archive is opened, which may download it.
        let pattern = Pattern::new(mode, text).map_err(|e| AisError::Bad(e.to_string()))?;
        if self.request.head.header("range").is_some_and(|range| !range.is_empty()) {
            let what = format!("a range of several members of {}/{}", place.bucket, place.name);
            return Err(AisError::from(Unsupported::new("read", what)).into());
        }
        let archive = archive::open(self.request.shard, place, &members.mime).await;
        let archive = archive.map_err(|error| self.member_refused(place, "", error))?;
        self.get_fitting(conn, place, &archive, &pattern, text).await
    }

    async fn get_member(
        &self,
        conn: &Conn,
        place: &Place,
        mime: &str,
        path: &str,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let failed = |error| self.member_refused(place, path, error);
        let (archive, entry) = archive::open_member(shard, place, mime, path).await.map_err(failed)?;
        let asked = self.request.head.header("range").filter(|value| !value.is_empty());
        let wanted = match asked.map(|range| RangeSpec::parse(range).and_then(|r| r.resolve(entry.size))) {
            None => ByteRange { start: 0, len: entry.size },
            Some(Ok(range)) => range,
            Some(Err(error)) => {
                let object = self.member_name(place, path);
                return Err(AisError::Range { object, error, size: entry.size }.into());
            }
        };
        let status = if asked.is_some() { 206 } else { 200 };
        let part = archive.part(&entry, wanted).await.map_err(failed)?;
        let sent = part.send(shard, conn, place, self.member_head(status, &entry, wanted)).await;
        self.sent(place, status, sent)
    }

    async fn get_fitting(
        &self,
        conn: &Conn,
        place: &Place,
        archive: &Archive,
        pattern: &Pattern,
        text: &str,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let selection = archive.select(pattern).await;
        let selection = selection.map_err(|error| self.member_refused(place, text, error))?;
        let selection = selection.ok_or_else(|| self.member_refused(place, text, MemberError::Missing))?;
        let mut head = Vec::with_capacity(256);
        let mut fields = start_head(&mut head, 200, &shard.date());
        self.request.add_own_fields(&mut fields);
        add_field(&mut fields, "Content-Type", Format::Tar.content_type());
        fields.finish(BodyLength::Length(selection.bytes()), self.request.keep);
        let sent = selection.send(conn, place, head).await;
        self.sent(place, 200, sent)
    }

    /// Ends a GET whose answer was sent, completely or not.
    fn sent(&self, place: &Place, status: u16, sent: Result<(), Unsent>) -> Result<Handled, Refusal> {
        match sent {
            Ok(()) => Ok(Handled { op: Op::Get, status, broken: false }),
            Err(failed) if failed.head_left => {
                archive::failure(failed.error).log_cut(&self.request.id_text());
                Err(Refusal::Broken { status })
            }
            Err(failed) => Err(self.member_refused(place, "", failed.error)),
        }
    }

    fn member_head(&self, status: u16, entry: &Entry<'_>, wanted: ByteRange) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        let mut head = start_head(&mut out, status, &self.request.shard.date());
        self.request.add_own_fields(&mut head);
        add_field(&mut head, "Content-Type", "application/octet-stream");
        for (name, value) in checksum(entry) {
            add_field(&mut head, name, value);
        }
        if status == 206 {
            let ByteRange { start, len } = wanted;
            add_field(
                &mut head,
                "Content-Range",
                format_args!("bytes {start}-{}/{}", start + len - 1, entry.size),
            );
            add_field(&mut head, "Accept-Ranges", "bytes");
        }
        head.finish(BodyLength::Length(wanted.len), self.request.keep);
        out
    }

    pub(super) async fn head_member(
        &self,
        conn: &Conn,
        place: &Place,
        members: Members,
    ) -> Result<Handled, Refusal> {
        let Pick::One(path) = &members.pick else {
            return Err(AisError::Internal("HEAD of several members".into()).into());
        };
        let found = archive::open_member(self.request.shard, place, &members.mime, path).await;
        let (_, entry) = found.map_err(|error| self.member_refused(place, path, error))?;
        let mut answer = Answer::new(200).header(names::PRESENT, "true");
        for (name, value) in checksum(&entry) {
            answer = answer.header(name, value);
        }
        answer.length = Some(entry.size);
        self.answer(conn, Op::Head, answer).await
    }

    /// The name of a member in messages: the archive's name, a slash, and the member's path.
    fn member_name(&self, place: &Place, path: &str) -> Cname {
        let name = ObjectName::new(format!("{}/{path}", place.name));
        Cname::new(&place.bucket, name.as_ref().unwrap_or(&place.name))
    }

    pub(super) fn member_refused(&self, place: &Place, path: &str, error: MemberError) -> Refusal {
        match error {
            MemberError::Missing => {
                let object = self.member_name(place, path);
                AisError::ObjectNotFound { node: self.node(), object }.into()
            }
            error @ (MemberError::Archive(_) | MemberError::Unreadable(..)) => {
                let archive = Cname::new(&place.bucket, &place.name);
                AisError::Bad(format!("{archive}: {error}")).into()
            }
            MemberError::Failure(failure) => about(failure, &self.node(), &place.bucket, &place.name),
        }
    }
}

/// The checksum of a member, if it has one of its own.
fn checksum(entry: &Entry<'_>) -> Vec<(&'static str, String)> {
    let Some(sum) = entry.crc32c else { return Vec::new() };
    vec![(names::CHECKSUM_TYPE, "crc32c".into()), (names::CHECKSUM_VALUE, format!("{sum:08x}"))]
}
