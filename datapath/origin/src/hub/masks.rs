//! Recognises the hashes that the hub hides. It describes a gated repository to everybody, but a caller that may not read
//! the files gets asterisks for their hashes. Clients store files under their hashes, and would take all for one.

use serde::Deserialize;
use serde_json::Value;
use weir_types::hub::Subject;

/// The places of hashes in the description of a file.
const HASHES: [&str; 5] = ["/oid", "/blobId", "/xetHash", "/lfs/oid", "/lfs/sha256"];

/// The files in a repository's information. Its other parts have texts of the owner.
#[derive(Deserialize)]
struct Info {
    siblings: Vec<Value>,
}

/// Whether the hub has hidden this hash.
pub fn is_masked(hash: &str) -> bool {
    hash.starts_with('*')
}

/// Whether documents with this subject have the hashes of files.
pub fn has_hashes(subject: Subject) -> bool {
    match subject {
        Subject::Info | Subject::Tree | Subject::Page | Subject::Paths => true,
        Subject::Head | Subject::Refs | Subject::Access | Subject::Account => false,
    }
}

/// Whether a document, or some lines of a tree, have a hidden hash. Nobody may keep or serve such a document.
pub fn has_masked_hash(subject: Subject, content: &[u8]) -> bool {
    // Few documents have this text, so few are parsed.
    let may_have = |text: &&str| text.contains("\"*");
    let Some(text) = std::str::from_utf8(content).ok().filter(may_have) else { return false };
    let hides = |file: Value| HASHES.iter().filter_map(|place| file.pointer(place)?.as_str()).any(is_masked);
    match subject {
        Subject::Info => {
            serde_json::from_str::<Info>(text).is_ok_and(|info| info.siblings.into_iter().any(hides))
        }
        Subject::Tree | Subject::Page | Subject::Paths => {
            let row = |line: &str| serde_json::from_str::<Value>(line.split_once(' ')?.1).ok();
            text.lines().filter(may_have).filter_map(row).any(hides)
        }
        Subject::Head | Subject::Refs | Subject::Access | Subject::Account => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hashes_of_files_count() {
        for (file, expected) in [
            (r#"{"oid": "****"}"#, true),
            (r#"{"blobId": "****"}"#, true),
            (r#"{"xetHash": "****"}"#, true),
            (r#"{"oid": "ab", "lfs": {"oid": "****"}}"#, true),
            (r#"{"lfs": {"sha256": "****"}}"#, true),
            (r#"{"path": "****", "oid": "ab", "lfs": null}"#, false),
        ] {
            let tree = format!("a {{\"oid\":\"ab\"}}\nb {file}\n");
            let info = format!(r#"{{"cardData": {{"oid": "****"}}, "siblings": [{{}}, {file}]}}"#);
            assert_eq!(has_masked_hash(Subject::Tree, tree.as_bytes()), expected, "{file}");
            assert_eq!(has_masked_hash(Subject::Info, info.as_bytes()), expected, "{file}");
        }
    }
}
