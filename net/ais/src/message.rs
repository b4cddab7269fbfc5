//! Parses the JSON bodies of requests within a limit of memory. A parsed tree can take a hundred times the size of its
//! text, so a scan estimates the tree before the parser builds it.

use serde_json::Value;
use weir_types::limits::MESSAGE_TREE_BYTES_MAX;

use crate::AisError;

/// Memory of an object in bytes: the first node of its map.
const OBJECT_BYTES: usize = 640;
/// Memory of an array in bytes: its first allocation.
const ARRAY_BYTES: usize = 128;
/// Memory of a key or a value in bytes: its slot in a half-empty container, and the smallest allocation for a text.
const SLOT_BYTES: usize = 96;
/// Memory of one item of a get-batch in bytes, without its texts, until the batch is answered.
const ITEM_BYTES: usize = 256;
/// Length of the shortest item of a get-batch in bytes: `{"objname":"a"},`.
const ITEM_TEXT_BYTES_MIN: usize = 16;

/// The counts that decide how much memory a JSON text takes when it is parsed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct MessageSize {
    bytes: usize,
    objects: usize,
    arrays: usize,
    slots: usize,
}

impl MessageSize {
    /// Scans a text, which need not be valid JSON.
    pub fn of(text: &[u8]) -> Self {
        let mut size = Self { bytes: text.len(), ..Self::default() };
        let (mut bytes, mut is_quoted) = (text.iter(), false);
        while let Some(byte) = bytes.next() {
            match (byte, is_quoted) {
                (b'"', _) => is_quoted = !is_quoted,
                (b'\\', true) => drop(bytes.next()),
                (b'{', false) => size.objects += 1,
                (b'[', false) => size.arrays += 1,
                (b',' | b':', false) => size.slots += 1,
                _ => {}
            }
        }
        size
    }

    /// Memory for the text and its parsed form as an action message, in bytes.
    pub fn as_action(self) -> usize {
        2 * self.bytes + self.tree_bytes().min(MESSAGE_TREE_BYTES_MAX)
    }

    /// Memory for the text and its parsed form as a get-batch request, in bytes.
    pub fn as_batch(self) -> usize {
        2 * self.bytes + self.objects.min(self.bytes / ITEM_TEXT_BYTES_MIN) * ITEM_BYTES
    }

    /// The same for the request of a direct batch, whose shortest item has four bytes.
    pub fn as_direct_batch(self) -> usize {
        2 * self.bytes + crate::direct::ITEMS_MAX.min(self.bytes / 4) * ITEM_BYTES
    }

    /// Refuses a text whose tree would take too much memory. The error calls the text `what`.
    pub fn check(self, what: &str) -> Result<(), AisError> {
        if self.tree_bytes() <= MESSAGE_TREE_BYTES_MAX {
            return Ok(());
        }
        let (got, max) = (self.tree_bytes().div_ceil(1 << 20), MESSAGE_TREE_BYTES_MAX >> 20);
        Err(AisError::Bad(format!(
            "{what} has too many values: they would take {got} MiB of memory, expected at most {max}; \
             split the request"
        )))
    }

    fn tree_bytes(self) -> usize {
        self.objects * OBJECT_BYTES + self.arrays * ARRAY_BYTES + self.slots * SLOT_BYTES
    }
}

/// Parses a JSON text. Errors call the text `what`.
pub(crate) fn tree(text: &[u8], what: &str) -> Result<Value, AisError> {
    MessageSize::of(text).check(what)?;
    serde_json::from_slice(text).map_err(|error| AisError::Bad(format!("failed to read {what}: {error}")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_types::limits::{CONTROL_BODY_BYTES_MAX, MESSAGES_BYTES_MAX};

    use super::*;

    #[test]
    fn only_structure_outside_of_texts_counts() {
        let size = MessageSize::of(br#"{"a{[,:\"{":[1,{"b\\":2}]}"#);
        assert_eq!((size.objects, size.arrays, size.slots), (2, 1, 3));
    }

    #[test]
    fn the_largest_useful_messages_fit() {
        let part = json!({"part-number": 1, "etag": "x", "size": 5});
        let names: Vec<String> = (0..200_000).map(|number| format!("{number:x}")).collect();
        for useful in [json!({"value": vec![part; 10_000]}), json!({"value": {"objnames": names}})] {
            assert_eq!(tree(useful.to_string().as_bytes(), "message"), Ok(useful));
        }
        let largest = MessageSize { bytes: CONTROL_BODY_BYTES_MAX, objects: 1 << 24, arrays: 0, slots: 0 };
        assert!(largest.as_batch().max(largest.as_action()) < MESSAGES_BYTES_MAX);
    }
}
