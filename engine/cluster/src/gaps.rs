//! The input that a job left out: its amount, and the first names with their reasons.

use std::fmt;

use serde::{Deserialize, Serialize};
use weir_types::limits::{GAP_TEXT_BYTES_MAX, GAPS_NAMED_MAX};

/// Separates the fields of an [old stored form](crate::migrate). No name or reason contains it.
pub(crate) const APART: char = '\0';

/// One input that a job left out.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Gap {
    /// The object, file or link.
    pub name: String,
    /// The reason.
    pub why: String,
}

/// All input that a job, or one of its parts, left out.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Gaps {
    /// Number of inputs.
    pub count: u64,
    /// The first ones, at most [`GAPS_NAMED_MAX`].
    pub first: Vec<Gap>,
}

impl Gaps {
    /// Counts an input, and names it if it is among the first.
    pub fn add(&mut self, name: &str, why: &str) {
        self.count += 1;
        if self.first.len() < GAPS_NAMED_MAX {
            self.first.push(Gap { name: shortened(name), why: shortened(why) });
        }
    }

    /// Adds the gaps of another part.
    pub fn merge(&mut self, other: &Self) {
        self.count = self.count.saturating_add(other.count);
        let room = GAPS_NAMED_MAX.saturating_sub(self.first.len());
        self.first.extend(other.first.iter().take(room).cloned());
    }
}

/// `left out 3 inputs: "a", "b": one reason; "c": another`.
impl fmt::Display for Gaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "left out {} input{}", self.count, if self.count == 1 { "" } else { "s" })?;
        for (at, alike) in self.first.chunk_by(|a, b| a.why == b.why).enumerate() {
            let names: Vec<String> = alike.iter().map(|gap| format!("{:?}", gap.name)).collect();
            let why = alike.first().map_or("", |gap| &gap.why);
            write!(f, "{} {}: {why}", if at == 0 { ':' } else { ';' }, names.join(", "))?;
        }
        match self.count.saturating_sub(self.first.len() as u64) {
            0 => Ok(()),
            more => write!(f, "; and {more} more"),
        }
    }
}

fn shortened(text: &str) -> String {
    let fits = |(at, c): &(usize, char)| at + c.len_utf8() <= GAP_TEXT_BYTES_MAX;
    let kept: String = text.char_indices().take_while(fits).map(|(_, c)| c).collect();
    let more = if kept.len() < text.len() { "..." } else { "" };
    kept.replace(APART, "\\0") + more
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gaps(all: &[(&str, &str)]) -> Gaps {
        let mut gaps = Gaps::default();
        all.iter().for_each(|(name, why)| gaps.add(name, why));
        gaps
    }

    #[test]
    fn all_are_counted_and_the_first_are_named() {
        assert_eq!(gaps(&[("a\n", "gone")]).to_string(), r#"left out 1 input: "a\n": gone"#);
        let mut all = gaps(&[("a", "gone"), ("b", "gone"), ("c", "damaged")]);
        assert_eq!(all.to_string(), r#"left out 3 inputs: "a", "b": gone; "c": damaged"#);
        all.merge(&gaps(&[("d", "gone"); 30]));
        assert_eq!((all.count, all.first.len()), (33, GAPS_NAMED_MAX));
        assert!(all.to_string().ends_with(r#""d": gone; and 23 more"#), "{all}");
        let long = gaps(&[(&"é".repeat(5000), "")]);
        assert_eq!(long.first[0].name, "é".repeat(GAP_TEXT_BYTES_MAX / 2) + "...");
    }
}
