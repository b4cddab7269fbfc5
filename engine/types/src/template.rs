//! Templates: one text that stands for many numbered object names.

/// A template for numbered names: `shard-{000..127}.tar`, `{1..9..2}`. Several ranges give every combination.
/// Numbers are padded to the width of the range's first number. Braces without a range are ordinary
/// characters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Template {
    /// Each range, with the text before it.
    pieces: Vec<(String, Range)>,
    /// The text after the last range.
    tail: String,
}

impl Template {
    /// Parses a template. `None` if the text contains no range.
    pub fn parse(text: &str) -> Option<Self> {
        let (mut pieces, mut rest) = (Vec::new(), text);
        while let Some((before, range, after)) = next_range(rest) {
            pieces.push((before.to_owned(), range));
            rest = after;
        }
        (!pieces.is_empty()).then(|| Self { pieces, tail: rest.to_owned() })
    }

    /// Number of names.
    pub fn count(&self) -> u64 {
        self.pieces.iter().fold(1, |count, (_, range)| count.saturating_mul(range.count()))
    }

    /// Whether the template expands to this name.
    pub fn has(&self, name: &str) -> bool {
        fits(&self.pieces, &self.tail, name)
    }

    /// The names in order. The last range changes fastest.
    pub fn names(&self) -> impl Iterator<Item = String> + Send + '_ {
        (0..self.count()).map(|number| self.name(number))
    }

    /// The name with this number, from 0 on.
    pub fn name(&self, number: u64) -> String {
        let mut left = number;
        let mut values: Vec<u64> = self
            .pieces
            .iter()
            .rev()
            .map(|(_, range)| {
                let turn = left % range.count();
                left /= range.count();
                range.first + turn * range.step
            })
            .collect();
        values.reverse();
        let mut name = String::new();
        for ((before, range), value) in self.pieces.iter().zip(values) {
            name.push_str(before);
            name.push_str(&format!("{value:0width$}", width = range.width));
        }
        name.push_str(&self.tail);
        name
    }
}

/// Whether `name` matches `pieces` (each a literal text and then a range), followed by `tail`.
fn fits(pieces: &[(String, Range)], tail: &str, name: &str) -> bool {
    let Some(((before, range), rest)) = pieces.split_first() else { return name == tail };
    let Some(name) = name.strip_prefix(before.as_str()) else { return false };
    // The text after the range may begin with digits too, so try every length of the number.
    let digits = name.bytes().take_while(u8::is_ascii_digit).count().min(20);
    (1..=digits).any(|len| {
        let (number, after) = name.split_at(len);
        let is_in_range = number.parse().is_ok_and(|value: u64| {
            range.has(value) && format!("{value:0width$}", width = range.width) == number
        });
        is_in_range && fits(rest, tail, after)
    })
}

/// One range: `{first..last[..step]}`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Range {
    first: u64,
    last: u64,
    step: u64,
    width: usize,
}

impl Range {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split("..");
        let number = |s: &str| s.bytes().all(|b| b.is_ascii_digit()).then(|| s.parse().ok()).flatten();
        let first_text = parts.next()?;
        let (first, last): (u64, u64) = (number(first_text)?, number(parts.next()?)?);
        let step = parts.next().map_or(Some(1), number)?;
        let plain = parts.next().is_none() && step > 0 && first <= last;
        // A number has at most 20 digits, so a wider first number does not pad further.
        plain.then_some(Self { first, last, step, width: first_text.len().min(20) })
    }

    fn has(self, value: u64) -> bool {
        (self.first..=self.last).contains(&value) && (value - self.first).is_multiple_of(self.step)
    }

    fn count(self) -> u64 {
        ((self.last - self.first) / self.step).saturating_add(1)
    }
}

/// The first range in braces, with the text before and after it.
fn next_range(text: &str) -> Option<(&str, Range, &str)> {
    let mut from = 0;
    while let Some(open) = text.get(from..)?.find('{').map(|at| from + at) {
        let close = text.get(open..)?.find('}').map(|at| open + at);
        let range = close.and_then(|close| Range::parse(text.get(open + 1..close)?));
        if let (Some(close), Some(range)) = (close, range) {
            return Some((text.get(..open)?, range, text.get(close + 1..)?));
        }
        from = open + 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_names() {
        let check = |text: &str, expected: &[&str]| {
            let template = Template::parse(text).unwrap();
            assert_eq!(template.names().collect::<Vec<_>>(), expected, "{text}");
            assert_eq!(template.count(), expected.len() as u64, "{text}");
            assert!(expected.iter().all(|name| template.has(name)), "{text}");
            let others = ["", "s-7.tar", "s-8.tar", "s-08.tar.gz", "1/1", "0/3", "11", "09", "{a}2"];
            assert!(others.iter().all(|name| !template.has(name)), "{text}");
        };
        check("s-{08..11}.tar", &["s-08.tar", "s-09.tar", "s-10.tar", "s-11.tar"]);
        check("{0..4..2}/{1..2}", &["0/1", "0/2", "2/1", "2/2", "4/1", "4/2"]);
        check("{9..10}", &["9", "10"]);
        check("{a}{1..1}", &["{a}1"]);
        for letters in
            ["plain", "", "{", "}", "{}", "{1}", "{a..b}", "{2..1}", "{1..2..0}", "{1..2..3..4}", "é{x..y}"]
        {
            assert_eq!(Template::parse(letters), None, "{letters}");
        }
        let all = Template::parse("{0..18446744073709551615}{0..18446744073709551615}").unwrap();
        assert_eq!((all.count(), all.names().next().as_deref()), (u64::MAX, Some("00")));
    }
}
