//! Limits of messages: the JSON and XML bodies of requests.

/// Largest message that counts as memory of its connection, in bytes. A node accepts such a message even while
/// [`MESSAGES_BYTES_MAX`] is used up, so large messages cannot lock an operator out. Only a caller with a right for the
/// route may send a larger one.
pub const SMALL_MESSAGE_BYTES_MAX: usize = 64 << 10;
/// Memory for all larger messages that a node works on, in bytes: their text, parsed form and answer. It is enough for the
/// largest get-batch, or for more than 100 of 10,000 items each.
pub const MESSAGES_BYTES_MAX: usize = 512 << 20;
/// Memory for the structure of one parsed message, in bytes, without its texts. It is enough for 300,000 names, or for
/// 30,000 parts of an upload.
pub const MESSAGE_TREE_BYTES_MAX: usize = 32 << 20;
/// Longest template of names or URLs, in bytes. A job builds each of its names from the whole text.
pub const TEMPLATE_BYTES_MAX: usize = 16 << 10;
