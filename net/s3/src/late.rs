//! Answers whose status 200 leaves before their result is known, as S3's answers to long copies and completions do. The
//! body is the XML declaration, white space, and the root element of the result or of an error.

use crate::S3Code;

/// The beginning of every document. XML allows no white space before it.
pub const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
/// Enough bytes for the declaration and the code of an error.
const START_BYTES: usize = 160;

/// The part of a document that follows the white space.
pub fn root(document: &[u8]) -> &[u8] {
    document.strip_prefix(DECLARATION.as_bytes()).unwrap_or(document)
}

/// Finds the outcome in the body of such an answer, while that passes by.
#[derive(Default, Debug)]
pub struct LateOutcome {
    /// The first bytes that are no white space.
    start: Vec<u8>,
}

impl LateOutcome {
    /// Reads the next piece of the body.
    pub fn read(&mut self, piece: &[u8]) {
        let room = START_BYTES - self.start.len();
        self.start.extend(piece.iter().filter(|byte| !byte.is_ascii_whitespace()).take(room));
    }

    /// The status that belongs to the body, if that is an error.
    pub fn error_status(&self) -> Option<u16> {
        let start = String::from_utf8_lossy(&self.start);
        let (code, _) = start.split_once("?><Error><Code>")?.1.split_once('<')?;
        S3Code::from_name(code).map(S3Code::status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render;

    #[test]
    fn the_outcome_is_found_behind_any_white_space() {
        let check = |document: Vec<u8>, expected| {
            let body = [DECLARATION.as_bytes(), &[b' '; 500], root(&document)].concat();
            for piece_bytes in [1, 7, body.len()] {
                let mut outcome = LateOutcome::default();
                body.chunks(piece_bytes).for_each(|piece| outcome.read(piece));
                assert_eq!(outcome.error_status(), expected);
            }
        };
        let error = |code: S3Code| render::error(&code.into(), "/b/k", "1", "h");
        check(error(S3Code::PreconditionFailed), Some(412));
        check(error(S3Code::SlowDown), Some(503));
        check(render::complete_multipart("?><Error><Code>SlowDown<", "b", "k", "e", None), None);
    }
}
