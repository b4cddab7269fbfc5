//! Reads XML into a small tree: the requests of clients, and the responses of origins and nodes. Text keeps its white
//! space, because keys may begin or end with spaces.
//!
//! This crate knows no kind of document. It ignores attributes and namespaces, and expands no custom entity.

use quick_xml::Reader;
pub use quick_xml::escape::escape;
use quick_xml::events::{BytesRef, Event};

/// Upper limit for nested elements of a response. S3's deepest one has four levels.
const DEPTH_MAX: usize = 16;
/// Upper limit for nested elements of a request. The deepest one that the server reads has six levels.
const REQUEST_DEPTH_MAX: usize = 10;
/// Upper limit for the elements of a request: enough for 10,000 parts with eight elements each.
pub const REQUEST_ELEMENTS_MAX: usize = 100_000;

/// One element of a document.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Element {
    /// The name without the prefix of its namespace.
    pub name: String,
    /// The element's own text, without that of its children.
    pub text: String,
    /// The children, in the order of the document.
    pub children: Vec<Element>,
}

impl Element {
    /// Parses a response, and keeps its text byte for byte. The error says what is wrong with it.
    pub fn parse(xml: &[u8]) -> Result<Self, String> {
        Self::parse_rows(xml, 0, |_| false)
    }

    /// Like [`Self::parse`], for a long document whose rows must not fill a tree. `take` sees each element up to `depth_max`
    /// levels below the root. It returns whether the element was a row, which the tree then lacks.
    pub fn parse_rows(
        xml: &[u8],
        depth_max: usize,
        mut take: impl FnMut(&Self) -> bool,
    ) -> Result<Self, String> {
        Self::read(xml, false, (depth_max, &mut take))
    }

    /// Parses a client's request as strictly as S3 does: it has one root, no text outside of the root, no document type and
    /// a limited number of elements. Line ends become LF, as XML 1.0 prescribes.
    pub fn parse_request(xml: &str) -> Result<Self, String> {
        Self::read(xml.as_bytes(), true, (0, &mut |_| false))
    }

    fn read(
        xml: &[u8],
        is_request: bool,
        (row_depth_max, take): (usize, &mut dyn FnMut(&Self) -> bool),
    ) -> Result<Self, String> {
        let mut reader = Reader::from_reader(xml);
        reader.config_mut().expand_empty_elements = true;
        // `open[0]` stands for the document itself. The others are the elements that have not ended yet.
        let mut open = vec![Self::default()];
        // The next row reuses the memory of the last one.
        let (mut spare, mut elements) = (Vec::<Self>::new(), 0);
        let (depth_max, elements_max) =
            if is_request { (REQUEST_DEPTH_MAX, REQUEST_ELEMENTS_MAX) } else { (DEPTH_MAX, usize::MAX) };
        loop {
            match reader.read_event().map_err(|e| e.to_string())? {
                Event::Start(tag) => {
                    elements += 1;
                    let is_second_root = open.first().is_some_and(|document| !document.children.is_empty());
                    if open.len() > depth_max || elements > elements_max || is_request && is_second_root {
                        return Err("too many or too deeply nested elements".into());
                    }
                    let (name, mut element) = (tag.local_name(), spare.pop().unwrap_or_default());
                    element.name.push_str(&String::from_utf8_lossy(name.as_ref()));
                    open.push(element);
                }
                // The reader has checked that this name matches the innermost element.
                Event::End(_) => {
                    let element = open.pop().ok_or("an end without a start")?;
                    if (2..2 + row_depth_max).contains(&open.len()) && take(&element) {
                        element.empty_into(&mut spare);
                    } else {
                        top(&mut open)?.children.push(element);
                    }
                }
                Event::Text(text) => {
                    let text = if is_request { text.xml10_content() } else { text.decode() };
                    top(&mut open)?.text.push_str(&text.map_err(|e| e.to_string())?);
                }
                Event::CData(text) => {
                    let text = if is_request { text.xml10_content() } else { text.decode() };
                    top(&mut open)?.text.push_str(&text.map_err(|e| e.to_string())?);
                }
                Event::GeneralRef(name) => push_reference(&mut top(&mut open)?.text, &name)?,
                Event::DocType(_) if is_request => return Err("a document type is not allowed".into()),
                Event::Eof => break,
                Event::Empty(_) | Event::Decl(_) | Event::PI(_) | Event::Comment(_) | Event::DocType(_) => {}
            }
        }
        let [document] = open.as_mut_slice() else { return Err("an element does not end".into()) };
        if is_request && !document.text.trim().is_empty() {
            return Err("text outside of the root element".into());
        }
        document.children.pop().ok_or_else(|| "no element".into())
    }

    /// The first child with this name.
    pub fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|c| c.name == name)
    }

    /// All children with this name.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |c| c.name == name)
    }

    /// The text of the first child with this name. Empty if there is none.
    pub fn text_of(&self, name: &str) -> &str {
        self.child(name).map_or("", |c| &c.text)
    }

    /// Like [`Self::text_of`], but without surrounding white space, which some servers add to format the document. Use
    /// it for numbers, codes and times, never for names.
    pub fn word_of(&self, name: &str) -> &str {
        self.text_of(name).trim()
    }

    /// The first element with this name at any depth, which may be this one.
    pub fn find(&self, name: &str) -> Option<&Self> {
        if self.name == name { Some(self) } else { self.children.iter().find_map(|child| child.find(name)) }
    }

    /// The text of the element that [`Self::find`] finds. Empty if there is none.
    pub fn text_below(&self, name: &str) -> &str {
        self.find(name).map_or("", |found| &found.text)
    }

    fn empty_into(mut self, spare: &mut Vec<Self>) {
        self.children.drain(..).rev().for_each(|child| child.empty_into(spare));
        self.name.clear();
        self.text.clear();
        spare.push(self);
    }
}

fn top(open: &mut [Element]) -> Result<&mut Element, String> {
    open.last_mut().ok_or_else(|| "an end without a start".into())
}

/// Adds the text that `&name;` stands for: one of XML's five entities, or a character by its number.
fn push_reference(text: &mut String, name: &BytesRef<'_>) -> Result<(), String> {
    if let Some(c) = name.resolve_char_ref().map_err(|e| e.to_string())? {
        text.push(c);
        return Ok(());
    }
    let name = name.decode().map_err(|e| e.to_string())?;
    let entity = quick_xml::escape::resolve_predefined_entity(&name);
    text.push_str(entity.ok_or_else(|| format!("the entity {name:.32} is not known"))?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_kept_exactly() {
        let xml = "<?xml version='1.0'?>\n<R xmlns='x'><K> a &amp;&#x1;&#233;<![CDATA[<b>]]> </K><E/><n:K>2</n:K></R>\n";
        let root = Element::parse(xml.as_bytes()).unwrap();
        assert_eq!(root.name, "R");
        assert_eq!(root.text_of("K"), " a &\u{1}é<b> ");
        assert_eq!(root.all("K").map(|k| k.text.as_str()).collect::<Vec<_>>(), [" a &\u{1}é<b> ", "2"]);
        assert_eq!(root.text_of("E"), "");
        assert_eq!(root.text_of("none"), "");
        assert_eq!(root.word_of("K"), "a &\u{1}é<b>");
    }

    #[test]
    fn unusual_documents_are_read() {
        let check = |xml: &str| {
            let root = Element::parse(xml.as_bytes()).unwrap();
            assert_eq!((root.name.as_str(), root.text_of("K")), ("R", "a&b"), "{xml}");
        };
        check("\u{feff}<?xml version=\"1.0\" encoding=\"UTF-8\"?><R><K>a&amp;b</K></R>");
        check("<s:R xmlns:s=\"http://s3.amazonaws.com/doc/2006-03-01/\"><s:K>a&#38;b</s:K></s:R>");
        check("<!-- c --><R><!-- c --><K>a<!-- c -->&amp;<![CDATA[b]]></K><K/></R><!-- c -->\n");
        check("<!DOCTYPE R><?x y?>\n<R a='1'>\r\n  <K xsi:nil='no'>a&amp;b</K>\r\n</R>\n\n");
    }

    #[test]
    fn rows_leave_the_tree() {
        let (xml, mut names) = (b"<R><B><K>1</K></B><L><B><P><K>2</K></P></B></L></R>", Vec::new());
        for depth_max in [1, 2] {
            let take = |row: &Element| {
                (row.name == "B").then(|| names.push(row.text_below("K").to_owned())).is_some()
            };
            let root = Element::parse_rows(xml, depth_max, take).unwrap();
            assert_eq!(root.text_below("K"), if depth_max == 1 { "2" } else { "" });
        }
        assert_eq!(names, ["1", "1", "2"]);
    }

    #[test]
    fn invalid_documents_are_refused() {
        let deep = "<a>".repeat(40) + &"</a>".repeat(40);
        for bad in ["", "plain", "<a>", "<a><b></a>", "</a>", "<a>&nope;</a>", &deep] {
            assert!(Element::parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
