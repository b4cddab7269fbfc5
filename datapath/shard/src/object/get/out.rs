//! An answer that is being sent. Its head is sent together with the first bytes of the body.

use std::ops::Range;
use std::rc::Rc;

use weir_conn::{BULK_BYTES_MIN, Conn};
use weir_disks::uring::RingBuf;
use weir_types::ByteRange;
use weir_types::limits::IO_BUFFER_BYTES;

use crate::fail::Failure;
use crate::object::flight_file::Arrived;
use crate::object::prefix_sum::PrefixSum;
use crate::records::peer::add_costs;

/// The state of an answer that is being sent.
pub struct Outgoing<'c> {
    pub(super) conn: &'c Conn,
    head: Option<Vec<u8>>,
    /// Whether `head` is that of a response, and no part of a body.
    is_response: bool,
    /// Bytes of the body that are sent.
    pub sent: u64,
    /// Takes the sent bytes, if they are not verified yet.
    pub(crate) sum: Option<Rc<PrefixSum>>,
}

impl<'c> Outgoing<'c> {
    /// An answer that begins with this head.
    pub fn new(conn: &'c Conn, head: Vec<u8>) -> Self {
        Self { conn, head: Some(head), is_response: false, sent: 0, sum: None }
    }

    /// Like [`Self::new`]. A peer learns from the head how long the first bytes have waited.
    pub(super) fn of_response(conn: &'c Conn, head: Vec<u8>) -> Self {
        Self { is_response: true, ..Self::new(conn, head) }
    }

    fn take_head(&mut self) -> Option<Vec<u8>> {
        self.head.iter_mut().filter(|_| self.is_response).for_each(add_costs);
        self.head.take()
    }

    /// Gives the head back, for another sender.
    pub(super) fn into_head(self) -> Vec<u8> {
        self.head.unwrap_or_default()
    }

    /// The part of the body's range that is not sent yet.
    pub(super) fn rest_of(&self, range: ByteRange) -> ByteRange {
        ByteRange { start: range.start + self.sent, len: range.len - self.sent }
    }

    /// An answer whose head is already sent.
    pub fn headless(conn: &'c Conn) -> Self {
        Self { conn, head: None, is_response: false, sent: 0, sum: None }
    }

    /// Whether the client may have received the head.
    pub fn head_left(&self) -> bool {
        self.head.is_none()
    }

    fn add_to_sum(&self, bytes: &[u8]) {
        self.sum.iter().for_each(|sum| sum.update(bytes));
    }

    /// Sends the next bytes of the body.
    pub(crate) async fn send(&mut self, mut buf: RingBuf, range: Range<usize>) -> Result<(), Failure> {
        let len = range.len() as u64;
        self.add_to_sum(buf.get(range.clone()).unwrap_or_default());
        let mut left = range;
        let head = self.take_head();
        if let Some(head) = head.as_ref().filter(|head| head.len() <= left.start) {
            // The bytes before the body are not needed any more, so one send takes both.
            left.start -= head.len();
            buf[left.start..][..head.len()].copy_from_slice(head);
        } else if let Some(head) = head.as_ref().filter(|_| len > BULK_BYTES_MIN as u64) {
            self.conn.send_head(head).await?;
        } else if let Some(head) = head {
            self.conn.after_others().await;
            let sent = self.conn.send_now(&head, buf.get(left.clone()).unwrap_or_default(), false)?;
            match sent.checked_sub(head.len()) {
                Some(of_body) => left.start += of_body,
                // The socket took only part of the head, because an earlier answer still fills its buffer.
                None => self.conn.send_head(head.get(sent..).unwrap_or_default()).await?,
            }
        }
        if !left.is_empty() {
            self.conn.send(buf.0, left).await?;
        }
        self.sent += len;
        Ok(())
    }

    /// Like [`Outgoing::send`], without copying. Returns whether the kernel copied anyway.
    pub(super) async fn send_zero_copy(
        &mut self,
        buf: RingBuf,
        range: Range<usize>,
    ) -> Result<bool, Failure> {
        self.head_alone().await?;
        let len = range.len() as u64;
        self.add_to_sum(buf.get(range.clone()).unwrap_or_default());
        let copied = self.conn.send_zero_copy(buf.0, range).await?;
        self.sent += len;
        Ok(copied)
    }

    /// Sends as many bytes as the socket takes at once straight from `bytes`. Only the rest is copied to a buffer.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let head = self.take_head().unwrap_or_default();
        self.add_to_sum(bytes);
        match self.conn.sends_in_turn(head.len() + bytes.len()) {
            true => self.conn.send_in_turn(&head, bytes).await?,
            false => self.conn.send_two(&head, bytes).await?,
        }
        self.sent += bytes.len() as u64;
        Ok(())
    }

    /// Sends bytes of a download.
    pub(crate) async fn send_arrived(&mut self, arrived: Arrived) -> Result<(), Failure> {
        let len = arrived.len();
        match arrived {
            Arrived::Read(buf) => self.send(buf, 0..len).await,
            Arrived::Shared(bytes) => {
                if len > BULK_BYTES_MIN {
                    self.conn.handle.bulk_share((self.sent as usize).saturating_add(len)).await;
                }
                self.send_bytes(&bytes).await
            }
        }
    }

    /// Waits until the client takes more of the `left` bytes. Returns the size of the next piece.
    pub(crate) async fn wait_for_room(&self, left: u64) -> Result<u64, Failure> {
        Ok(self.conn.wait_for_room(left.min(IO_BUFFER_BYTES as u64) as usize).await? as u64)
    }

    /// Sends the head by itself, before bytes that are sent in another way.
    pub(super) async fn head_alone(&mut self) -> Result<(), Failure> {
        match self.take_head() {
            Some(head) => Ok(self.conn.send_head(&head).await?),
            None => Ok(()),
        }
    }

    /// Sends the head if no body has followed it.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        match self.take_head() {
            Some(head) => Ok(self.conn.send_bytes(&head).await?),
            None => Ok(()),
        }
    }
}
