//! The notes in a target's report of a sort: its warnings, the input that it left out, and its attempt.
//!
//! The positional encoding stores all notes as one list of texts, which nodes of earlier versions read as warnings.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Gaps, NodeId};

/// Begins the text of an attempt. No warning begins with a NUL.
const ATTEMPT: &str = "\0attempt ";

/// The notes of a report.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SortNotes {
    /// The first warnings about input that the sort keeps.
    pub warnings: Vec<String>,
    /// The input that the target left out.
    pub gaps: BTreeMap<SortGap, Gaps>,
    /// The attempt to which the report belongs.
    pub attempt: SortAttempt,
}

crate::format::positional_as!(SortNotes, Vec<String>);

/// One run of a sort through its phases. The greatest attempt in any report replaces all others.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct SortAttempt {
    /// 0 for the first attempt.
    pub number: u32,
    /// The targets that have a part in the job, and no share in this attempt.
    pub absent: BTreeSet<NodeId>,
}

/// A kind of input that a sort leaves out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum SortGap {
    /// A selected shard does not exist.
    MissingShard,
    /// The name of a selected object shows no format of shards, or another than the user stated.
    OtherFormat,
    /// A member cannot be read, such as a symbolic link.
    Unreadable,
    /// Another member has the same name, in an input shard or in a new one.
    Duplicate,
    /// A line of the key map is malformed.
    MalformedLine,
    /// The key map has no template for a sample.
    MissingKey,
}

impl SortGap {
    const ALL: [Self; 6] = [
        Self::MissingShard,
        Self::OtherFormat,
        Self::Unreadable,
        Self::Duplicate,
        Self::MalformedLine,
        Self::MissingKey,
    ];

    /// The name in a status and in the log. If AIS has a setting for the kind, it is the name of that setting.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::MissingShard => "missing_shards",
            Self::OtherFormat => "other_formats",
            Self::Unreadable => "unreadable_members",
            Self::Duplicate => "duplicated_records",
            Self::MalformedLine => "ekm_malformed_line",
            Self::MissingKey => "ekm_missing_key",
        }
    }
}

impl SortNotes {
    /// Adds gaps of one kind.
    pub fn leave_out(&mut self, kind: SortGap, gaps: &Gaps) {
        self.gaps.entry(kind).or_default().merge(gaps);
    }
}

impl From<SortNotes> for Vec<String> {
    fn from(SortNotes { warnings: mut texts, gaps, attempt }: SortNotes) -> Self {
        texts.extend(gaps.iter().filter_map(|(kind, gaps)| gaps.stored(Some(kind.as_str().into()))));
        if attempt.number > 0 {
            let absent: Vec<&str> = attempt.absent.iter().map(NodeId::as_str).collect();
            texts.push(format!("{ATTEMPT}{} {}", attempt.number, absent.join(" ")));
        }
        texts
    }
}

impl From<Vec<String>> for SortNotes {
    fn from(texts: Vec<String>) -> Self {
        let mut notes = Self::default();
        for text in texts {
            match (attempt_of(&text), gaps_of(&text)) {
                (Some(attempt), _) => notes.attempt = attempt,
                (_, Some((kind, gaps))) => notes.leave_out(kind, &gaps),
                _ => notes.warnings.push(text),
            }
        }
        notes
    }
}

fn attempt_of(text: &str) -> Option<SortAttempt> {
    let mut words = text.strip_prefix(ATTEMPT)?.split_ascii_whitespace();
    let number = words.next()?.parse().ok()?;
    Some(SortAttempt { number, absent: words.map(|id| NodeId::new(id).ok()).collect::<Option<_>>()? })
}

fn gaps_of(text: &str) -> Option<(SortGap, Gaps)> {
    let (gaps, name) = Gaps::read(text)?;
    let kind = SortGap::ALL.into_iter().find(|kind| Some(kind.as_str()) == name.as_deref())?;
    Some((kind, gaps))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_are_stored_as_a_list_of_texts() {
        let mut notes = SortNotes { warnings: vec!["attempt 7".into()], ..SortNotes::default() };
        let texts = |notes: &SortNotes| {
            let bytes = postcard::to_stdvec(notes).unwrap();
            assert_eq!(postcard::from_bytes::<SortNotes>(&bytes).unwrap(), *notes);
            postcard::from_bytes::<Vec<String>>(&bytes).unwrap()
        };
        assert_eq!(texts(&notes), ["attempt 7"]);
        let mut gaps = Gaps::default();
        for kind in SortGap::ALL {
            (0..3).for_each(|_| gaps.add("s.tar/a b", "a reason"));
            notes.leave_out(kind, &gaps);
        }
        let absent = ["target01", "target02"].map(|id| NodeId::new(id).unwrap()).into();
        notes.attempt = SortAttempt { number: 2, absent };
        assert_eq!(texts(&notes).len(), 1 + SortGap::ALL.len() + 1);
    }
}
