//! The headers of a response.

use std::str::FromStr;

/// Headers in their order. Names are compared without regard to case.
#[derive(Clone, Default, Debug)]
pub struct Headers {
    text: String,
    /// The offsets in `text` of each name, of its value, and of their end.
    spans: Vec<[usize; 3]>,
}

impl Headers {
    /// Each name and value.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.spans.iter().map(|&[name, value, end]| (&self.text[name..value], &self.text[value..end]))
    }

    /// All values of a header.
    pub fn all<'h>(&'h self, name: &str) -> impl Iterator<Item = &'h str> {
        self.iter().filter(move |(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// Its first value.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// That value, if it is a valid `T`.
    pub fn parsed<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }
}

impl<'h, V: AsRef<str>> FromIterator<(&'h str, V)> for Headers {
    fn from_iter<I: IntoIterator<Item = (&'h str, V)>>(headers: I) -> Self {
        let mut text = String::with_capacity(512);
        let spans = Vec::from_iter(headers.into_iter().map(|(name, value)| {
            let start = text.len();
            text.extend([name, value.as_ref()]);
            [start, start + name.len(), text.len()]
        }));
        Self { text, spans }
    }
}
