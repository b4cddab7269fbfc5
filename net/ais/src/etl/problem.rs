//! Errors of transformers. AIS's SDK looks for `etl job` in the texts of `NotFound` and `Exists`.

/// Why a request about a transformer fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EtlProblem {
    /// The cluster has no such transformer, or it does not run.
    #[error("etl job {0}")]
    NotFound(String),
    /// The name is taken.
    #[error("etl job {0} already exists")]
    Exists(String),
    /// The transformer could not start, or could not transform the object. The text gives the reason.
    #[error("ETL error: {0}")]
    Failed(String),
}

impl EtlProblem {
    /// The HTTP status. A failed transform is 422, although AIS answers 500. Clients would retry a 500 for minutes, and
    /// the transformer would refuse the same object each time.
    pub(crate) fn status(&self) -> u16 {
        match self {
            Self::NotFound(_) => 404,
            Self::Exists(_) => 409,
            Self::Failed(_) => 422,
        }
    }
}
