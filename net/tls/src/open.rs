//! Turns received records into their content, and follows the alerts and key updates between them.

use rustls::{AlertDescription, ContentType, Error, InvalidMessage};
use weir_types::limits;

use crate::key::Key;
use crate::{ALERT, CONTENT_BYTES_MAX, DATA, HANDSHAKE, HEADER_BYTES, KEY_UPDATE, RECORD_BYTES_MAX, Records};

/// The level of an alert after which TLS 1.2 goes on.
const WARNING: u8 = 1;
/// The type of the message NewSessionTicket.
const TICKET: u8 = 4;

/// The result of [`Records::open`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Opened {
    /// Bytes of content, which are now at the front.
    pub content: usize,
    /// Received bytes that are used up. The bytes behind them are the beginning of a record.
    pub used: usize,
}

/// The size of the record that begins with these bytes. `None` if its header is incomplete.
pub fn record_bytes(begin: &[u8]) -> Option<usize> {
    let &[_, _, _, high, low] = begin.first_chunk()?;
    Some(HEADER_BYTES + usize::from(u16::from_be_bytes([high, low])))
}

impl Records {
    /// Decrypts all complete records of `received`, and joins their contents at its front.
    pub fn open(&mut self, received: &mut [u8]) -> Result<Opened, Error> {
        self.unless_failed(|this| {
            let mut opened = Opened::default();
            while !this.has_ended
                && let Some(bytes) = this.next_record(&received[opened.used..])?
            {
                let room = &mut received[opened.content..opened.used + bytes];
                opened.content += this.open_one(room, opened.used - opened.content)?;
                opened.used += bytes;
            }
            if this.has_ended {
                // RFC 8446, 6.1: data after a closure alert is ignored.
                opened.used = received.len();
            }
            Ok(opened)
        })
    }

    /// The most bytes of records that can never have more than `content` bytes of content.
    pub fn bytes_within(&self, content: usize) -> usize {
        content + content.div_ceil(CONTENT_BYTES_MAX) * (self.receiving.before() + self.receiving.behind())
    }

    /// The size of the first record, if all of it has arrived. An invalid header fails at once.
    fn next_record(&mut self, received: &[u8]) -> Result<Option<usize>, Error> {
        let Some(bytes) = record_bytes(received) else { return Ok(None) };
        match received[0] {
            DATA => {}
            ALERT | HANDSHAKE if !self.receiving.is_tls13 => {}
            other => return Err(self.unexpected(other)),
        }
        if bytes > RECORD_BYTES_MAX {
            return Err(self.refuse(AlertDescription::RecordOverflow, Error::PeerSentOversizedRecord));
        }
        Ok((bytes <= received.len()).then_some(bytes))
    }

    /// Handles the record `room[start..]`. Returns the bytes of content that it leaves at the front of `room`.
    fn open_one(&mut self, room: &mut [u8], start: usize) -> Result<usize, Error> {
        let opened = self.receiving.open(room, start);
        let (kind, len) = opened.map_err(|error| self.refuse(AlertDescription::BadRecordMac, error))?;
        if len > CONTENT_BYTES_MAX {
            return Err(self.refuse(AlertDescription::RecordOverflow, Error::PeerSentOversizedRecord));
        }
        match kind {
            HANDSHAKE if self.receiving.is_tls13 && len > 0 => self.take_message(&room[..len])?,
            // RFC 8446, 5.1: no other record may come between the pieces of a message.
            _ if !self.message.is_empty() => return Err(self.unexpected(kind)),
            DATA if len > 0 => {
                self.idle_allowed = self.idle_allowed.max(limits::IDLE_RECORDS_MAX.into());
                return Ok(len);
            }
            DATA => {}
            ALERT => self.take_alert(&room[..len])?,
            // This also refuses a second handshake of TLS 1.2.
            _ => return Err(self.unexpected(kind)),
        }
        if self.idle_allowed == 0 {
            let why = format!("more than {} records in a row have no content", limits::IDLE_RECORDS_MAX);
            return Err(self.refuse(AlertDescription::UnexpectedMessage, Error::General(why)));
        }
        self.idle_allowed -= 1;
        Ok(0)
    }

    /// Collects a KeyUpdate. Besides tickets, which nodes do not give each other, no other message can follow the handshake.
    fn take_message(&mut self, piece: &[u8]) -> Result<(), Error> {
        self.message.extend_from_slice(piece);
        // The upper byte of a ticket's length is 0, which bounds the collected bytes.
        while self.takes_tickets && matches!(self.message[..], [TICKET] | [TICKET, 0, ..]) {
            let len = self
                .message
                .first_chunk()
                .map(|[_, _, high, low]| usize::from(u16::from_be_bytes([*high, *low])));
            match len.filter(|len| 4 + len <= self.message.len()) {
                Some(len) => self.secrets.take_ticket(&self.message.drain(..4 + len).as_slice()[4..]),
                None => return Ok(()),
            }
        }
        match self.message[..] {
            [24, 0, 0, 1, asks @ (0 | 1)] => {
                self.receiving = Key::new(true, self.secrets.next_receiving()?)?;
                self.is_update_asked |= asks == 1;
                self.message = Vec::new();
                Ok(())
            }
            _ if KEY_UPDATE.starts_with(&self.message) => Ok(()),
            _ => Err(self.unexpected(HANDSHAKE)),
        }
    }

    fn take_alert(&mut self, alert: &[u8]) -> Result<(), Error> {
        let &[level, description] = alert else {
            return Err(self.refuse(AlertDescription::DecodeError, InvalidMessage::MessageTooShort.into()));
        };
        match AlertDescription::from(description) {
            AlertDescription::CloseNotify => self.has_ended = true,
            // A `close_notify` follows.
            AlertDescription::UserCanceled => {}
            _ if level == WARNING && !self.receiving.is_tls13 => {}
            other => return Err(Error::AlertReceived(other)),
        }
        Ok(())
    }

    fn unexpected(&mut self, kind: u8) -> Error {
        let expect_types = vec![ContentType::ApplicationData];
        let error = Error::InappropriateMessage { expect_types, got_type: kind.into() };
        self.refuse(AlertDescription::UnexpectedMessage, error)
    }

    fn refuse(&mut self, alert: AlertDescription, error: Error) -> Error {
        self.alert = Some(alert);
        error
    }
}
