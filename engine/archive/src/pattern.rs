//! Chooses members by their names (AIS: `archmode` and `archregx`).

use regex::bytes::{Regex, RegexBuilder};

use weir_types::limits::REQUEST_LINE_BYTES_MAX;
use weir_types::{folded_classes, large_classes};

use crate::ArchiveError;

/// Memory of one compiled expression, in bytes.
const EXPRESSION_BYTES_MAX: usize = 1 << 20;

/// Classes in an expression that ignores case. Each may take 5 ms to compile.
const FOLDED_CLASSES_MAX: usize = 16;

/// Large Unicode classes in an expression. More would not fit into [`EXPRESSION_BYTES_MAX`].
const LARGE_CLASSES_MAX: usize = 128;

/// Which members a client wants.
#[derive(Clone, Debug)]
pub enum Pattern {
    /// All of them.
    All,
    /// Names that a regular expression matches anywhere.
    Expression(Regex),
    /// Names with this prefix.
    Prefix(Vec<u8>),
    /// Names with this suffix.
    Suffix(Vec<u8>),
    /// Names that contain this text.
    Part(Vec<u8>),
    /// Names that equal this key once their last extension is removed: the members of one sample.
    Key(Vec<u8>),
}

impl Pattern {
    /// Reads AIS's mode and text. An empty mode, or one that begins with `*`, means a prefix.
    pub fn new(mode: &str, text: &str) -> Result<Self, ArchiveError> {
        let bytes = || text.as_bytes().to_vec();
        let all = matches!(text, "" | "*");
        Ok(match mode {
            "regexp" | "prefix" | "suffix" | "substr" | "wdskey" if all => Self::All,
            "regexp" => Self::Expression(compile(text).map_err(ArchiveError::Expression)?),
            "suffix" => Self::Suffix(bytes()),
            "substr" => Self::Part(bytes()),
            "wdskey" => Self::Key(bytes()),
            mode if mode.is_empty() || mode.starts_with('*') || mode == "prefix" => {
                if all {
                    Self::All
                } else {
                    Self::Prefix(bytes())
                }
            }
            other => return Err(ArchiveError::Mode(other.into())),
        })
    }

    /// Whether the pattern selects a member with this name, or with this name after its leading `./` or slash.
    pub fn fits(&self, name: &[u8]) -> bool {
        let plain = crate::text::plain(name);
        self.fits_as_spelled(name) || (plain.len() < name.len() && self.fits_as_spelled(plain))
    }

    fn fits_as_spelled(&self, name: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Expression(expression) => expression.is_match(name),
            Self::Prefix(text) => name.starts_with(text),
            Self::Suffix(text) => name.ends_with(text),
            Self::Part(text) => name.windows(text.len()).any(|part| part == text),
            Self::Key(key) => key_of(name) == key,
        }
    }
}

/// Compiles a user's expression.
fn compile(text: &str) -> Result<Regex, String> {
    if text.len() > REQUEST_LINE_BYTES_MAX {
        return Err(format!("{} bytes: expected at most {REQUEST_LINE_BYTES_MAX}", text.len()));
    }
    let large = large_classes(text);
    if large > LARGE_CLASSES_MAX {
        return Err(format!("{large} classes such as \\w: expected at most {LARGE_CLASSES_MAX}"));
    }
    let classes = folded_classes(text);
    if classes > FOLDED_CLASSES_MAX {
        return Err(format!("{classes} classes with the flag i: expected at most {FOLDED_CLASSES_MAX}"));
    }
    RegexBuilder::new(text).size_limit(EXPRESSION_BYTES_MAX).build().map_err(|error| error.to_string())
}

/// A name without its last extension. A dot in a directory name does not start an extension.
fn key_of(name: &[u8]) -> &[u8] {
    let base = name.iter().rposition(|b| *b == b'/').map_or(0, |at| at + 1);
    let dot = name.iter().rposition(|b| *b == b'.').filter(|dot| *dot >= base);
    dot.and_then(|dot| name.get(..dot)).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes() {
        let check = |mode: &str, text: &str, name: &str, expected: bool| {
            let pattern = Pattern::new(mode, text).unwrap();
            assert_eq!(pattern.fits(name.as_bytes()), expected, "{mode} {text:?} {name}");
        };
        check("regexp", "^d/.*[.]cls$", "d/a.cls", true);
        check("regexp", "a", "d/a.cls", true);
        check("regexp", "b$", "d/a.cls", false);
        check("regexp", "*", "d/a.cls", true);
        check("prefix", "d/", "d/a.cls", true);
        check("prefix", "a", "d/a.cls", false);
        check("", "d/", "d/a.cls", true);
        check("*", "", "d/a.cls", true);
        check("suffix", ".cls", "d/a.cls", true);
        check("suffix", "", "d/a.cls", true);
        check("substr", "/a.", "d/a.cls", true);
        check("substr", "/b.", "d/a.cls", false);
        check("wdskey", "d/a", "d/a.cls", true);
        check("wdskey", "d/a", "d/a.left.jpg", false);
        check("wdskey", "d/a.left", "d/a.left.jpg", true);
        check("wdskey", "d.x/a", "d.x/a", true);
        assert!(Pattern::new("regexp", &"[a-z]".repeat(100)).is_ok());
        assert!(Pattern::new("regexp", "(?i)[a-z]+[.]JPG").unwrap().fits(b"A.jpg"));
        for costly in [format!("(?si){}", r"[\s\S]".repeat(17)), "a".repeat(10_000), r"\W".repeat(129)] {
            assert!(Pattern::new("regexp", &costly).unwrap_err().to_string().contains("expected at most"));
        }
        assert!(matches!(Pattern::new("glob", "x"), Err(ArchiveError::Mode(_))));
        assert!(matches!(Pattern::new("regexp", "("), Err(ArchiveError::Expression(_))));
        assert!(matches!(Pattern::new("regexp", "(a{1000}){1000}"), Err(ArchiveError::Expression(_))));
    }
}
