//! Patterns with the wildcards of policies.

use serde::{Deserialize, Serialize};

/// A text with wildcards.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Pattern(Vec<Piece>);

/// A part of a pattern.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Piece {
    /// Exactly this text.
    Text(String),
    /// `*`: any text.
    Any,
    /// `?`: one character.
    One,
    /// `${aws:username}`: the caller's name.
    User,
}

impl Piece {
    fn text<'p>(&'p self, user: Option<&'p str>) -> Option<&'p str> {
        match self {
            Self::Text(text) => Some(text),
            Self::User => user,
            Self::Any | Self::One => None,
        }
    }

    /// The rest of a text after this piece. `*` takes nothing here.
    fn after<'t>(&self, text: &'t str, user: Option<&str>) -> Option<&'t str> {
        match self {
            Self::Any => Some(text),
            Self::One => without_first(text),
            Self::Text(_) | Self::User => text.strip_prefix(self.text(user)?),
        }
    }
}

impl Pattern {
    /// Adds a piece at the end.
    pub fn push(&mut self, piece: Piece) {
        match (self.0.last_mut(), piece) {
            (Some(Piece::Text(text)), Piece::Text(more)) => text.push_str(&more),
            (Some(Piece::Any), Piece::Any) => {}
            (_, piece) => self.0.push(piece),
        }
    }

    /// Whether it matches one text only.
    pub fn is_fixed(&self) -> bool {
        self.0.iter().all(|piece| matches!(piece, Piece::Text(_)))
    }

    /// Its only text, if it has no wildcard and no variable.
    pub fn fixed(&self) -> Option<&str> {
        if let [Piece::Text(text)] = self.0.as_slice() { Some(text) } else { None }
    }

    /// Whether it matches a whole text. `user` is the caller's name, if it has one.
    pub fn matches(&self, text: &str, user: Option<&str>) -> bool {
        // After a mismatch the last `*` takes more characters. Earlier ones need never take more.
        let (mut pieces, mut rest, mut star) = (self.0.as_slice(), text, None);
        loop {
            let next = match pieces.split_first() {
                None if rest.is_empty() => return true,
                Some((Piece::Any, [])) => return true,
                Some((piece, later)) => {
                    if *piece == Piece::Any {
                        star = Some((later, rest));
                    }
                    piece.after(rest, user).map(|rest| (later, rest))
                }
                None => None,
            };
            let longer = || {
                star = star
                    .and_then(|(later, from)| Some((later, next_start(later, without_first(from)?, user)?)));
                star
            };
            let Some(next) = next.or_else(longer) else { return false };
            (pieces, rest) = next;
        }
    }

    /// Whether it matches every text that begins with `start`. It may say no for a pattern that ends with `?`.
    pub fn covers(&self, start: &str, user: Option<&str>) -> bool {
        self.0.last() == Some(&Piece::Any) && self.matches(start, user)
    }

    /// Whether it may match a text that begins with `start`.
    pub fn may_match_below(&self, start: &str, user: Option<&str>) -> bool {
        let mut rest = start;
        for piece in &self.0 {
            if *piece == Piece::Any
                || rest.is_empty()
                || piece.text(user).is_some_and(|text| text.starts_with(rest))
            {
                return true;
            }
            let Some(after) = piece.after(rest, user) else { return false };
            rest = after;
        }
        rest.is_empty()
    }
}

/// The longest rest of a text at which these pieces may begin. A search is linear, unlike a try at each character.
fn next_start<'t>(pieces: &[Piece], text: &'t str, user: Option<&str>) -> Option<&'t str> {
    match (pieces.first().and_then(|piece| piece.text(user)), pieces.len()) {
        (None, _) => Some(text),
        (Some(end), 1) => text.get(text.strip_suffix(end)?.len()..),
        (Some(start), _) => text.get(text.find(start)?..),
    }
}

fn without_first(text: &str) -> Option<&str> {
    let mut chars = text.chars();
    chars.next().map(|_| chars.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All texts of up to `most` of these characters.
    fn texts(alphabet: &str, most: usize) -> Vec<String> {
        let longer = |text: &String| alphabet.chars().map(|c| format!("{text}{c}")).collect::<Vec<_>>();
        let next = |texts: &Vec<String>| Some(texts.iter().flat_map(longer).collect());
        std::iter::successors(Some(vec![String::new()]), next).take(most + 1).flatten().collect()
    }

    fn by_definition(pattern: &[char], text: &[char]) -> bool {
        match pattern {
            [] => text.is_empty(),
            ['*', rest @ ..] => (0..=text.len()).any(|taken| by_definition(rest, &text[taken..])),
            [c, rest @ ..] => {
                text.first().is_some_and(|t| *c == '?' || c == t) && by_definition(rest, &text[1..])
            }
        }
    }

    #[test]
    fn all_short_patterns_follow_the_definition() {
        let (names, starts) = (texts("aé", 6), texts("aé", 2));
        for written in texts("aé*?u", 4) {
            let mut pattern = Pattern::default();
            written.chars().for_each(|c| {
                pattern.push(match c {
                    '*' => Piece::Any,
                    '?' => Piece::One,
                    'u' => Piece::User,
                    c => Piece::Text(c.into()),
                });
            });
            let (user, plain) = (Some("é"), Vec::from_iter(written.replace('u', "é").chars()));
            let fits = |name: &String| by_definition(&plain, &Vec::from_iter(name.chars()));
            for name in &names {
                assert_eq!(pattern.matches(name, user), fits(name), "{written} {name}");
                assert!(!written.contains('u') || !pattern.matches(name, None), "{written} {name}");
            }
            for start in &starts {
                let below = || names.iter().filter(|name| name.starts_with(start));
                assert!(!pattern.covers(start, user) || below().all(fits), "{written} {start}");
                assert_eq!(pattern.may_match_below(start, user), below().any(fits), "{written} {start}");
            }
        }
    }
}
