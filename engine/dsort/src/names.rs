//! Names of new shards, from a template in one of three notations: `shard-{0000..1000}`, `shard-@1000` and
//! `shard-%06d`.

use weir_types::Template;
use weir_types::limits::TEMPLATE_BYTES_MAX;

use crate::SortError;

/// A sequence of names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OutputNames {
    form: Form,
    given: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Form {
    /// A bounded number of names.
    Ranges(Template),
    /// All numbers from 0 on, padded with zeros to a width.
    Numbers { before: String, width: usize, after: String },
}

impl OutputNames {
    /// Parses a template in one of the three notations. A text without a range or a `%d` is an error.
    pub fn parse(text: &str) -> Result<Self, SortError> {
        if text.len() > TEMPLATE_BYTES_MAX {
            return Err(SortError::Template(format!("{text:.64}... (more than {TEMPLATE_BYTES_MAX} bytes)")));
        }
        let invalid = || SortError::Template(text.into());
        let form = match Template::parse(text).or_else(|| Template::parse(&ranges_of(text))) {
            Some(template) => Form::Ranges(template),
            None => {
                let (before, rest) = text.split_once('%').ok_or_else(invalid)?;
                let (width, after) = rest.split_once('d').ok_or_else(invalid)?;
                let width = match width.strip_prefix('0') {
                    None if width.is_empty() => 0,
                    Some(digits) => digits.parse().ok().filter(|width| *width <= 20).ok_or_else(invalid)?,
                    None => return Err(invalid()),
                };
                if after.contains('%') {
                    return Err(invalid());
                }
                Form::Numbers { before: before.into(), width, after: after.into() }
            }
        };
        Ok(Self { form, given: 0 })
    }

    /// How many names there are. `None` if they never end.
    pub fn count(&self) -> Option<u64> {
        match &self.form {
            Form::Ranges(template) => Some(template.count()),
            Form::Numbers { .. } => None,
        }
    }

    /// The next name.
    pub fn take(&mut self) -> Result<String, SortError> {
        let name = match &self.form {
            Form::Ranges(template) if self.given >= template.count() => {
                return Err(SortError::TooFewNames(template.count()));
            }
            Form::Ranges(template) => template.name(self.given),
            Form::Numbers { before, width, after } => format!("{before}{:0width$}{after}", self.given),
        };
        self.given += 1;
        Ok(name)
    }
}

/// Replaces each `@0100` by `{0000..0100}`.
fn ranges_of(text: &str) -> String {
    let mut pieces = text.split('@');
    let mut ranges = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let digits = piece.bytes().take_while(u8::is_ascii_digit).count();
        let (number, after) = piece.split_at(digits);
        match number {
            "" => ranges.push('@'),
            _ => ranges.push_str(&format!("{{{}..{number}}}", "0".repeat(digits))),
        }
        ranges.push_str(after);
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_shards() {
        let check = |text: &str, count: Option<u64>, first: &[&str]| {
            let mut names = OutputNames::parse(text).unwrap();
            assert_eq!(names.count(), count, "{text}");
            let got: Vec<String> = first.iter().map(|_| names.take().unwrap()).collect();
            assert_eq!(got, first, "{text}");
            assert_eq!(names.take().is_err(), count == Some(first.len() as u64), "{text}");
        };
        check("s-{00..01}", Some(2), &["s-00", "s-01"]);
        check("s-{0..1000..500}.tar", Some(3), &["s-0.tar", "s-500.tar", "s-1000.tar"]);
        check("s@001.tar", Some(2), &["s000.tar", "s001.tar"]);
        check("a@b-@1", Some(2), &["a@b-0", "a@b-1"]);
        check("s-%03d", None, &["s-000", "s-001"]);
        check("%d-x", None, &["0-x", "1-x"]);
        for bad in ["", "plain", "s-%3d", "s-%0xd", "s-%x", "%d-%d", "s-@", "{a}", &"@1".repeat(10_000)] {
            assert!(matches!(OutputNames::parse(bad), Err(SortError::Template(_))), "{bad}");
        }
    }
}
