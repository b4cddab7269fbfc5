//! Errors in the words of the hub. Its clients choose their exception by `X-Error-Code`.

use weir_ais::AisError;
use weir_shard::Failure;
use weir_shard::http::answer::Answer;
use weir_shard::records::note;
use weir_types::hub::{NO_ENTRY, NO_REVISION};
use weir_types::{Absent, Class, Error, RangeError, Reason};

pub(super) const GATED: &str = "GatedRepo";
pub(super) const COMMIT_HEADER: &str = "X-Repo-Commit";
pub(super) const CODE_HEADER: &str = "X-Error-Code";
const MESSAGE_HEADER: &str = "X-Error-Message";
const RETRY_HEADER: &str = "Retry-After";
/// Characters of a message that its header field repeats.
const MESSAGE_CHARS_MAX: usize = 1000;

/// A refused request.
pub(super) type Refusal = crate::refusal::Refusal<HubError>;

/// An error to answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HubError {
    pub(super) status: u16,
    /// Empty if the hub has no code for it.
    pub(super) code: &'static str,
    pub(super) message: String,
    /// One more header field.
    pub(super) field: Option<(&'static str, String)>,
}

impl HubError {
    pub(super) fn new(status: u16, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), field: None }
    }

    pub(super) fn of(error: impl Into<Error>) -> Self {
        let Error { class, message } = error.into();
        match &class {
            Class::Absent(Absent::Object(_)) => Self::new(404, NO_ENTRY, message),
            Class::Absent(Absent::Bucket(_)) => Self::new(
                501,
                "",
                "this cluster has no origin for the hub: add [[origins]] with provider = \"hf\" to its targets",
            ),
            Class::Refused(Reason::ByOrigin { code, .. }) if **code == *NO_REVISION => {
                Self::new(404, NO_REVISION, message)
            }
            // A 404 that says nothing about the file: the hub lacks its commit.
            Class::Refused(Reason::ByOrigin { status: 404, .. }) => Self::new(404, NO_REVISION, message),
            Class::Refused(Reason::ByOrigin { status: 401 | 403, .. }) => Self::new(403, "", message),
            Class::Refused(Reason::Range(RangeError::Unsatisfiable { size })) => Self {
                field: Some(("Content-Range", format!("bytes */{size}"))),
                ..Self::new(416, "", message)
            },
            _ => {
                let error = AisError::of(Error::new(class, &message));
                let field = error.retry_after_s().map(|seconds| (RETRY_HEADER, seconds.to_string()));
                Self { field, ..Self::new(error.status(), "", message) }
            }
        }
    }

    /// Reads the error of another node.
    pub(super) fn in_answer(answer: &Answer) -> Self {
        let field = |wanted: &str| answer.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted));
        let [code, message] =
            [CODE_HEADER, MESSAGE_HEADER].map(|name| field(name).map(|(_, value)| value.as_str()));
        let code = [NO_ENTRY, NO_REVISION].into_iter().find(|known| code == Some(known)).unwrap_or_default();
        match message {
            Some(message) => Self {
                field: field(RETRY_HEADER).map(|(_, seconds)| (RETRY_HEADER, seconds.clone())),
                ..Self::new(answer.status, code, message)
            },
            None => Self::new(503, "", format!("another node returned {}", answer.status)),
        }
    }

    pub(super) fn answer(&self) -> Answer {
        note::refusal(self.status, self.code, &self.message);
        // The hub's clients show `error`, and `weir` shows `message`.
        let body = serde_json::json!({ "error": self.message, "message": self.message });
        let printable = |c: char| if c.is_ascii_graphic() { c } else { ' ' };
        let message: String = self.message.chars().take(MESSAGE_CHARS_MAX).map(printable).collect();
        let code = Some((CODE_HEADER, self.code.to_owned())).filter(|_| !self.code.is_empty());
        let answer = Answer::new(self.status).body("application/json", body.to_string());
        // The hub's clients wait for the time in this field.
        let limit = self.field.as_ref().filter(|(name, _)| self.status == 429 && *name == RETRY_HEADER);
        let limit = limit.map(|(_, seconds)| ("RateLimit", format!("\"api\";r=0;t={seconds}")));
        let fields = code.into_iter().chain(self.field.clone()).chain(limit);
        fields.fold(answer.header(MESSAGE_HEADER, message.trim()), |answer, (name, value)| {
            answer.header(name, value)
        })
    }
}

impl From<HubError> for Refusal {
    fn from(error: HubError) -> Self {
        Self::Answer(error, false)
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::of(failure, |error| HubError::new(400, "", error.to_string()), HubError::of)
    }
}

impl From<Failure> for HubError {
    fn from(failure: Failure) -> Self {
        Self::of(failure)
    }
}
