//! The objects that a transformer could not transform, for the user to see.

use std::collections::VecDeque;

use weir_cluster::EtlObjectError;
use weir_types::limits::{ETL_ERROR_LISTS_MAX, ETL_ERRORS_KEPT_MAX};

/// The first errors of each job. Errors of reads by clients are kept under an empty job ID.
#[derive(Default)]
pub(crate) struct ErrorLists(VecDeque<(String, Vec<EtlObjectError>)>);

impl ErrorLists {
    pub(crate) fn note(&mut self, job: &str, error: EtlObjectError) {
        let at = match self.0.iter().position(|(id, _)| id == job) {
            Some(at) => at,
            None => {
                if self.0.len() >= ETL_ERROR_LISTS_MAX {
                    self.0.pop_front();
                }
                self.0.push_back((job.to_owned(), Vec::new()));
                self.0.len() - 1
            }
        };
        let list = &mut self.0[at].1;
        if list.len() < ETL_ERRORS_KEPT_MAX && !list.contains(&error) {
            list.push(error);
        }
    }

    pub(crate) fn of(&self, job: &str) -> Vec<EtlObjectError> {
        self.0.iter().find(|(id, _)| id == job).map(|(_, list)| list.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_bounded() {
        let mut lists = ErrorLists::default();
        let error =
            |n: usize| EtlObjectError { object: format!("ais://b/{n}"), text: "bad".into(), status: 500 };
        (0..2 * ETL_ERRORS_KEPT_MAX).for_each(|n| lists.note("j", error(n / 2)));
        assert_eq!(lists.of("j").len(), ETL_ERRORS_KEPT_MAX, "each once");
        (0..ETL_ERROR_LISTS_MAX).for_each(|n| lists.note(&n.to_string(), error(n)));
        assert!(lists.of("j").is_empty() && lists.of("0").len() == 1);
    }
}
