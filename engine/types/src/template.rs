//! Templates: one text that stands for many numbered object names.

/// Digits of the largest number.
const DIGITS_MAX: usize = 20;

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
        // All ways to split the name advance together. Trying them one by one takes exponential time.
        let mut rests = vec![name];
        for (before, range) in &self.pieces {
            let numbered = rests.iter().filter_map(|rest| rest.strip_prefix(before.as_str()));
            rests = numbered.flat_map(|rest| range.after_number(rest)).collect();
            rests.sort_unstable_by_key(|rest| rest.len());
            rests.dedup_by_key(|rest| rest.len());
            if rests.is_empty() {
                return false;
            }
        }
        rests.contains(&self.tail.as_str())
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
        // A first number that is wider than any number does not pad further.
        plain.then_some(Self { first, last, step, width: first_text.len().min(DIGITS_MAX) })
    }

    fn has(self, value: u64) -> bool {
        (self.first..=self.last).contains(&value) && (value - self.first).is_multiple_of(self.step)
    }

    /// The rest of `text` after each number of this range that it begins with. There may be several, because the text
    /// after the range may begin with digits too.
    fn after_number(self, text: &str) -> impl Iterator<Item = &str> {
        let digits = text.bytes().take(DIGITS_MAX).take_while(u8::is_ascii_digit).count();
        (1..=digits).filter_map(move |len| {
            let (number, after) = text.split_at(len);
            let is_padded = len == self.width || (len > self.width && !number.starts_with('0'));
            (is_padded && number.parse().is_ok_and(|value| self.has(value))).then_some(after)
        })
    }

    fn count(self) -> u64 {
        ((self.last - self.first) / self.step).saturating_add(1)
    }
}

/// The first range in braces, with the text before and after it. Only the last `{` before a `}` can begin a range, so
/// one pass over the text is enough.
fn next_range(text: &str) -> Option<(&str, Range, &str)> {
    let mut open = None;
    for (at, byte) in text.bytes().enumerate() {
        if byte == b'{' {
            open = Some(at);
        } else if byte == b'}'
            && let Some(open) = open.take()
            && let Some(range) = Range::parse(text.get(open + 1..at)?)
        {
            return Some((text.get(..open)?, range, text.get(at + 1..)?));
        }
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
        check("{{2..3}}", &["{2}", "{3}"]);
        check("{9..10}0{00..00}", &["9000", "10000"]);
        for letters in
            ["plain", "", "{", "}", "{}", "{1}", "{a..b}", "{2..1}", "{1..2..0}", "{1..2..3..4}", "é{x..y}"]
        {
            assert_eq!(Template::parse(letters), None, "{letters}");
        }
        let all = Template::parse("{0..18446744073709551615}{0..18446744073709551615}").unwrap();
        assert_eq!((all.count(), all.names().next().as_deref()), (u64::MAX, Some("00")));
    }

    /// With quadratic or exponential time, this test would run for hours.
    #[test]
    fn long_templates_take_one_pass() {
        const MANY: usize = 2_000_000;
        for text in ["{".repeat(MANY), "{".repeat(MANY) + "}", "{".to_owned() + &"}".repeat(MANY)] {
            assert_eq!(Template::parse(&text), None);
        }
        assert_eq!(Template::parse(&("{1..".repeat(MANY / 4) + "2}")).unwrap().count(), 2);
        let ambiguous = Template::parse(&"{0..999}".repeat(100)).unwrap();
        assert!(ambiguous.has(&"1".repeat(200)) && !ambiguous.has(&("1".repeat(200) + "x")));
        assert!(Template::parse(&"{1..1}".repeat(100_000)).unwrap().has(&"1".repeat(100_000)));
    }
}
