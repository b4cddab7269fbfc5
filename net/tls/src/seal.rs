//! Turns content into records, one batch at a time. A batch begins with a key update if one is due.

use std::io::{IoSlice, IoSliceMut};
use std::ops::Range;

use rustls::{AlertDescription, Error};

use crate::key::{FRAME_BYTES_MAX, Key};
use crate::{ALERT, CONTENT_BYTES_MAX, DATA, HANDSHAKE, KEY_UPDATE, Records};

/// Records of a batch. They stay in the processor's cache until the socket has copied them.
const BATCH_RECORDS: usize = 8;
/// Content of a batch, in bytes.
pub const BATCH_BYTES_MAX: usize = BATCH_RECORDS * CONTENT_BYTES_MAX;
/// Room for a key update or an alert, in bytes.
const MESSAGE_BYTES: usize = KEY_UPDATE.len() + FRAME_BYTES_MAX;

/// The room that a batch with this much content needs, in bytes.
pub const fn sealed_bytes_max(content: usize) -> usize {
    MESSAGE_BYTES + content + content.div_ceil(CONTENT_BYTES_MAX) * FRAME_BYTES_MAX
}

/// A batch whose contents lie in one buffer, and whose frames lie in another one.
pub struct Scattered<'b> {
    pieces: [IoSlice<'b>; 2 * BATCH_RECORDS + 1],
    count: usize,
}

impl<'b> Scattered<'b> {
    /// The bytes to send, in their order.
    pub fn pieces(&mut self) -> &mut [IoSlice<'b>] {
        &mut self.pieces[..self.count]
    }

    fn push(&mut self, piece: &'b [u8]) {
        self.pieces[self.count] = IoSlice::new(piece);
        self.count += 1;
    }
}

impl Records {
    /// Lets `fill` write up to `len` bytes of content to their places in `out`, and encrypts them there. `fill` returns how
    /// many it wrote. Returns that number, and the place of the batch in `out`.
    pub fn seal_filled<E: From<Error>>(
        &mut self,
        len: usize,
        out: &mut [u8],
        fill: impl FnOnce(&mut [IoSliceMut<'_>]) -> Result<usize, E>,
    ) -> Result<(usize, Range<usize>), E> {
        assert!(len <= BATCH_BYTES_MAX, "a batch of {len} bytes");
        let (before, frame) = (self.sending.before(), self.sending.before() + self.sending.behind());
        let place = |content: usize| {
            MESSAGE_BYTES..MESSAGE_BYTES + content + content.div_ceil(CONTENT_BYTES_MAX) * frame
        };
        let mut records = out[place(len)].chunks_mut(CONTENT_BYTES_MAX + frame);
        let mut contents: [_; BATCH_RECORDS] = std::array::from_fn(|_| {
            let record = records.next().and_then(|record| {
                let content = record.len() - frame;
                record.get_mut(before..before + content)
            });
            IoSliceMut::new(record.unwrap_or_default())
        });
        let filled = fill(&mut contents[..len.div_ceil(CONTENT_BYTES_MAX)])?;
        let batch = self.unless_failed(|this| {
            let start = this.begin_batch(out)?;
            for record in out[place(filled)].chunks_mut(CONTENT_BYTES_MAX + frame) {
                this.sending.seal(DATA, record)?;
            }
            Ok(start..place(filled).end)
        });
        Ok((filled, batch?))
    }

    /// Copies `head` and `body` to `out`, and encrypts them there. Returns the place of the batch in `out`.
    pub fn seal_copy(
        &mut self,
        mut head: &[u8],
        mut body: &[u8],
        out: &mut [u8],
    ) -> Result<Range<usize>, Error> {
        let len = head.len() + body.len();
        let copy = |contents: &mut [IoSliceMut<'_>]| {
            for content in contents {
                let of_head = head.len().min(content.len());
                let (first, second) = content.split_at_mut(of_head);
                first.copy_from_slice(&head[..of_head]);
                second.copy_from_slice(&body[..second.len()]);
                (head, body) = (&head[of_head..], &body[second.len()..]);
            }
            Ok::<_, Error>(len)
        };
        Ok(self.seal_filled(len, out, copy)?.1)
    }

    /// Encrypts `bytes[..len]` where they lie, and writes the rest of their records to `frames`. That buffer needs the
    /// room of a batch with two full records.
    ///
    /// TLS 1.3 encrypts one more byte behind the content. The byte that lies there is borrowed and put back. If `bytes`
    /// ends there, the last record is copied to `frames`.
    pub fn seal_in_place<'b>(
        &mut self,
        bytes: &'b mut [u8],
        len: usize,
        frames: &'b mut [u8],
    ) -> Result<Scattered<'b>, Error> {
        assert!(len <= BATCH_BYTES_MAX, "a batch of {len} bytes");
        self.unless_failed(|this| {
            let start = this.begin_batch(frames)?;
            let key = &mut this.sending;
            let (before, hidden, frame) = (key.before(), key.hidden(), key.before() + key.behind());
            let records = (0..len).step_by(CONTENT_BYTES_MAX).map(|at| at..len.min(at + CONTENT_BYTES_MAX));
            let (mut end, mut in_place) = (MESSAGE_BYTES, 0);
            for content in records.clone() {
                match bytes.get_mut(content.start..content.end + hidden) {
                    Some(text) => {
                        seal_borrowing(key, text, &mut frames[end..end + frame])?;
                        (end, in_place) = (end + frame, in_place + 1);
                    }
                    None => {
                        let record = &mut frames[end..end + frame + content.len()];
                        record[before..][..content.len()].copy_from_slice(&bytes[content]);
                        end += record.len();
                        key.seal(DATA, record)?;
                    }
                }
            }
            let mut batch = Scattered { pieces: [IoSlice::new(&[]); _], count: 0 };
            let mut from = start;
            for (number, content) in records.take(in_place).enumerate() {
                let to = MESSAGE_BYTES + number * frame + before;
                batch.push(&frames[from..to]);
                batch.push(&bytes[content]);
                from = to;
            }
            batch.push(&frames[from..end]);
            Ok(batch)
        })
    }

    /// Writes the alert that ends the connection: the reason for a failure, or else `close_notify`. Returns its place in
    /// `out`. The place is empty if the alert is written already, or if the other end needs none.
    pub fn seal_end(&mut self, out: &mut [u8]) -> Range<usize> {
        let alert = match (self.alert.take(), &self.failure) {
            _ if self.has_said_end => return 0..0,
            (Some(reason), _) => [2, reason.into()],
            (None, None) => [1, AlertDescription::CloseNotify.into()],
            (None, Some(_)) => return 0..0,
        };
        self.has_said_end = true;
        self.seal_message(ALERT, &alert, out).map_or(0..0, |start| start..MESSAGE_BYTES)
    }

    /// Replaces the key if that is due. Returns where the batch begins in `out`.
    fn begin_batch(&mut self, out: &mut [u8]) -> Result<usize, Error> {
        // One record is left for the last alert.
        if self.has_said_end || self.sending.sequence + BATCH_RECORDS as u64 >= self.records_max {
            return Err(Error::EncryptError);
        }
        self.idle_allowed += BATCH_RECORDS as u64;
        // A quarter is 64 GiB. Java asks for a new key after 128 GiB, and a node does not read while it sends an answer.
        let is_old = self.sending.sequence >= self.records_max / 4;
        if !(self.sending.is_tls13 && (self.is_update_asked || is_old)) {
            return Ok(MESSAGE_BYTES);
        }
        let start = self.seal_message(HANDSHAKE, &KEY_UPDATE, out)?;
        self.sending = Key::new(true, self.secrets.next_sending()?)?;
        self.is_update_asked = false;
        Ok(start)
    }

    /// Writes a record that ends at [`MESSAGE_BYTES`]. Returns where it begins.
    fn seal_message(&mut self, kind: u8, message: &[u8], out: &mut [u8]) -> Result<usize, Error> {
        let content = MESSAGE_BYTES - self.sending.behind() - message.len();
        out[content..][..message.len()].copy_from_slice(message);
        let start = content - self.sending.before();
        self.sending.seal(kind, &mut out[start..MESSAGE_BYTES]).map(|()| start)
    }
}

/// Encrypts `text`, whose hidden bytes belong to others. Their encrypted form goes to `frame`, between header and tag.
fn seal_borrowing(key: &mut Key, text: &mut [u8], frame: &mut [u8]) -> Result<(), Error> {
    let (before, behind) = frame.split_at_mut(key.before());
    let (hidden, tag) = behind.split_at_mut(key.hidden());
    let content = text.len() - hidden.len();
    hidden.copy_from_slice(&text[content..]);
    let sealed = key.seal_parts(DATA, before, text, tag);
    hidden.swap_with_slice(&mut text[content..]);
    sealed
}
