//! Files with settings, keys or tokens.

use std::io::{ErrorKind, Read};
use std::path::Path;

use super::limits::FILE_BYTES_MAX;
use crate::OriginError;

/// Reads a text file of limited size, without its byte order mark. `None` if it does not exist.
pub(super) fn text(path: &Path) -> Result<Option<String>, OriginError> {
    let bad = |got: String| OriginError::Config { place: path.display().to_string(), got };
    let file = match std::fs::File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(bad(format!("{error}; expected a file that the node's user can read"))),
    };
    let mut text = String::new();
    file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text).map_err(|error| bad(error.to_string()))?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(bad(format!("more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(Some(text.trim_start_matches('\u{feff}').to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_not_part_of_a_credential() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}[default]\n").unwrap();
        assert_eq!(text(file.path()).unwrap().as_deref(), Some("[default]\n"));
    }
}
