//! Errors of a sort. Messages that AIS's tests search for use AIS's wording.

/// A sort that cannot go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SortError {
    /// A sample lacks the member whose content is the key.
    #[error("key is missing for {sample:?}: expected a member with the extension {extension:?}")]
    MissingKey {
        /// Name of the sample.
        sample: String,
        /// The extension.
        extension: String,
    },
    /// The content of the key member is not a value of the stated type.
    #[error("key of {sample:?}: expected {expected}, got {got:?}")]
    BadKey {
        /// Name of the sample.
        sample: String,
        /// The type.
        expected: &'static str,
        /// The first characters of the content.
        got: String,
    },
    /// The output template yields fewer names than there are new shards.
    #[error("number of shards to be created exceeds expected number of shards ({0})")]
    TooFewNames(u64),
    /// A text for output names has no range.
    #[error(
        "invalid output format {0:?}: expected a range, as in shard-{{0000..1000}}, shard-@1000 or shard-%06d"
    )]
    Template(String),
    /// Two templates of a key map give one name.
    #[error("two templates of the external key map give the name {0:?}")]
    SameName(String),
    /// The key map is malformed.
    #[error("external key map: {0}")]
    KeyMap(String),
    /// A file of the job cannot be decoded.
    #[error("a file of the sort is damaged: {0}")]
    Damaged(&'static str),
}
