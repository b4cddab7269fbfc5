//! The objects and folders that a user has selected for one job.

use serde::{Deserialize, Serialize};

use crate::Selection;

/// Object keys and literal prefixes. Both lists are sorted, and no object is selected twice.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entries {
    /// Single objects.
    pub names: Vec<String>,
    /// Each stands for all objects whose keys begin with it.
    pub prefixes: Vec<String>,
    /// The number of entries. The record of a finished job lists only the first.
    pub count: u64,
}

impl Entries {
    /// Leaves out the entries that another one covers.
    pub fn new(mut names: Vec<String>, mut prefixes: Vec<String>) -> Self {
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        names.sort();
        names.dedup();
        names.retain(|name| !prefixes.iter().any(|prefix| name.starts_with(prefix)));
        Self { count: (names.len() + prefixes.len()) as u64, names, prefixes }
    }

    /// The same objects as selections of one kind each, which every release can read.
    pub fn split(&self) -> Vec<Selection> {
        let names = (!self.names.is_empty()).then(|| Selection::Names(self.names.clone()));
        names.into_iter().chain(self.prefixes.iter().cloned().map(Selection::Prefix)).collect()
    }

    pub(crate) fn keep_first(&mut self) {
        self.prefixes = Vec::from_iter(self.prefixes.first().cloned());
        self.names = Vec::from_iter(self.names.first().filter(|_| self.prefixes.is_empty()).cloned());
    }
}
