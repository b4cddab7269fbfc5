//! Reads simple XML documents as rows. A row maps the names of elements to their texts.

use std::collections::BTreeMap;

use quick_xml::Reader;
use quick_xml::events::{BytesRef, Event};

/// The most rows of a document. Azure's largest page has 5,000, and an empty row takes fifty times the memory of its text.
const ROWS_MAX: usize = 50_000;

/// The texts of a row by the names of their elements. If a name occurs twice, the first text counts.
pub(crate) type Words = BTreeMap<String, String>;

/// Reads a document. Each element whose name is in `rows` becomes a row, with that name under the key `""`. Returns the
/// texts outside of all rows, and the rows. Text is kept byte for byte, because object names may begin or end with
/// spaces.
pub(crate) fn words(xml: &[u8], rows: &[&str]) -> Result<(Words, Vec<Words>), String> {
    let (mut reader, mut outside, mut all) = (Reader::from_reader(xml), Words::new(), Vec::new());
    let (mut row, mut text): (Option<Words>, _) = (None, String::new());
    let local = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
    loop {
        match reader.read_event().map_err(|e| e.to_string())? {
            Event::Start(tag) => {
                let name = local(tag.local_name().as_ref());
                text.clear();
                if row.is_none() && rows.contains(&name.as_str()) {
                    if all.len() == ROWS_MAX {
                        return Err(format!("more than {ROWS_MAX} rows"));
                    }
                    row = Some(Words::from([(String::new(), name)]));
                }
            }
            Event::Text(more) => text.push_str(&more.decode().map_err(|e| e.to_string())?),
            Event::CData(more) => text.push_str(&more.decode().map_err(|e| e.to_string())?),
            Event::GeneralRef(name) => text.push_str(&reference(&name)?),
            Event::End(tag) => {
                let name = local(tag.local_name().as_ref());
                if row.as_ref().is_some_and(|row| row.get("") == Some(&name)) {
                    all.extend(row.take());
                } else {
                    let row = row.as_mut().unwrap_or(&mut outside);
                    row.entry(name).or_insert_with(|| std::mem::take(&mut text));
                }
                text.clear();
            }
            Event::Eof => return Ok((outside, all)),
            _ => {}
        }
    }
}

/// The text that `&name;` stands for: one of XML's five entities, or a character by its number.
fn reference(name: &BytesRef<'_>) -> Result<String, String> {
    if let Some(c) = name.resolve_char_ref().map_err(|e| e.to_string())? {
        return Ok(c.into());
    }
    let name = name.decode().map_err(|e| e.to_string())?;
    let text = quick_xml::escape::resolve_predefined_entity(&name);
    text.map(str::to_owned).ok_or_else(|| format!("an unknown entity &{name};"))
}

/// The text for an XML document.
pub(crate) fn escaped(text: &str) -> String {
    quick_xml::escape::escape(text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_become_rows() {
        let xml = "\u{feff}<?xml version='1.0'?><R a='b'><Next>t&amp;1</Next><L>\n<B><Name> a&#x1;&lt;b </Name><P><Size>3</Size></P>\
                   </B><D><Name>d/</Name></D><B><Name/></B></L></R>";
        let (outside, rows) = words(xml.as_bytes(), &["B", "D"]).unwrap();
        assert_eq!(outside["Next"], "t&1");
        let of = |row: &Words, name: &str| row.get(name).cloned().unwrap_or_default();
        let rows: Vec<_> = rows.iter().map(|row| [of(row, ""), of(row, "Name"), of(row, "Size")]).collect();
        assert_eq!(rows, [["B", " a\u{1}<b ", "3"], ["D", "d/", ""], ["B", "", ""]]);
        assert!(words(b"<a>&nope;</a>", &[]).is_err() && words(b"<a></b>", &[]).is_err());
    }

    #[test]
    fn a_flood_of_rows_is_refused() {
        let rows =
            |count: usize| words("<B></B>".repeat(count).as_bytes(), &["B"]).map(|(_, rows)| rows.len());
        assert_eq!(rows(ROWS_MAX), Ok(ROWS_MAX));
        assert_eq!(rows(ROWS_MAX + 1), Err("more than 50000 rows".into()));
    }
}
