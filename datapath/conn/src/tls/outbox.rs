//! Memory for records that are ready to be sent. All connections of a shard share it, because each of them
//! sends its records, or copies the rest, before another connection runs.

/// Room that is left for messages of the protocol itself, such as the replacement of a key.
const MESSAGES_BYTES: usize = 1 << 10;

/// Records in the order in which they must be sent.
#[derive(Default)]
pub(super) struct Outbox {
    /// The whole vector is initialised, so rustls can encrypt into it without zeroing it first.
    bytes: Vec<u8>,
    end: usize,
}

impl Outbox {
    /// The records.
    pub(super) fn records(&self) -> &[u8] {
        self.bytes.get(..self.end).unwrap_or_default()
    }

    /// Forgets the records.
    pub(super) fn clear(&mut self) {
        self.end = 0;
    }

    /// Calls `write` with the free space, so that it adds records. `write` returns `Ok` with the bytes that it used, or
    /// `Err` with the bytes that it needs. In the second case, the outbox grows and calls `write` again.
    pub(super) fn add<E>(
        &mut self,
        mut write: impl FnMut(&mut [u8]) -> Result<Result<usize, usize>, E>,
    ) -> Result<(), E> {
        loop {
            match write(self.bytes.get_mut(self.end..).unwrap_or_default())? {
                Ok(used) => {
                    self.end += used;
                    return Ok(());
                }
                Err(needed) => self.bytes.resize(self.end + needed + MESSAGES_BYTES, 0),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_as_its_writers_ask() {
        let mut outbox = Outbox::default();
        for piece in [&b"one"[..], &[7; 5000], b""] {
            let added = outbox.add::<()>(|room| {
                Ok(match room.get_mut(..piece.len()) {
                    Some(room) => {
                        room.copy_from_slice(piece);
                        Ok(piece.len())
                    }
                    None => Err(piece.len()),
                })
            });
            assert_eq!(added, Ok(()));
        }
        assert_eq!(outbox.records().len(), 5003);
        assert!(outbox.records().starts_with(b"one\x07"));
        outbox.clear();
        assert!(outbox.records().is_empty());
    }
}
