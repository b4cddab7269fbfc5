//! Limits of the documents of buckets, and of uploads by form.

/// Largest policy in bytes, as in S3.
pub const POLICY_BYTES_MAX: usize = 20 << 10;

/// Most question marks in a policy. Unlike other wildcards, they make a match cost more than the length of the text.
pub const POLICY_QUESTION_MARKS_MAX: usize = 256;

/// Largest document of another kind, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 64 << 10;

/// The documents of all buckets together, in bytes. Every node has them in memory, and in each snapshot.
pub const ALL_DOCUMENTS_BYTES_MAX: usize = 16 << 20;

/// Most CORS rules of a bucket, as in S3.
pub const CORS_RULES_MAX: usize = 100;

/// Most bytes of a form before its file, as in S3. The same limit holds after the file.
pub const FORM_FIELDS_BYTES_MAX: usize = 20 << 10;

/// Most buckets whose lifecycle rules are carried out at the same time.
pub const EXPIRIES_RUNNING_MAX: usize = 2;
