//! The part that a request has in a write. A condition counts in the request in which its subject takes effect.

use weir_types::policy::Key;

/// The header fields that each request of an upload has for itself.
const OF_EACH_STEP: [&str; 2] = ["x-amz-copy-source", "x-amz-content-sha256"];
/// The header fields that act when the object gets its name.
const OF_COMMIT: [&str; 2] = ["if-match", "if-none-match"];

/// The part of a request in a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Step {
    /// The request does everything, or is no write.
    #[default]
    Whole,
    /// It begins an upload, and states the object's attributes.
    Begin,
    /// It adds a part to an upload.
    Part,
    /// It completes an upload.
    Complete,
}

/// The tags that a request gives its object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NewTags {
    /// These, form-encoded.
    These(String),
    /// They are judged when they are known: in the body, or at the commit.
    Later,
    /// Any: a job gives each object the tags of its source.
    Any,
}

impl Default for NewTags {
    fn default() -> Self {
        Self::These(String::new())
    }
}

impl Step {
    /// Whether the object exists after this request.
    pub(super) fn creates_object(self) -> bool {
        matches!(self, Self::Whole | Self::Complete)
    }

    /// Whether another request of the upload is judged by this fact.
    pub(super) fn leaves_out(self, key: &Key) -> bool {
        match key {
            Key::S3Field(name) if OF_EACH_STEP.contains(&name.as_str()) => false,
            Key::S3Field(name) if OF_COMMIT.contains(&name.as_str()) => !self.creates_object(),
            Key::S3Field(_) => matches!(self, Self::Part | Self::Complete),
            _ => false,
        }
    }
}
