//! Parses an origin's XML into a small tree. Text is kept byte for byte, because keys may begin or end with
//! spaces.

use quick_xml::Reader;
use quick_xml::events::Event;

/// Depth of nested elements. S3's deepest answer has four levels.
const DEPTH_MAX: usize = 16;

/// One element: its name without the namespace prefix, its own text, and its children.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Element {
    pub(super) name: String,
    pub(super) text: String,
    pub(super) children: Vec<Element>,
}

/// Takes the rows of a long document while it is parsed, so that they never fill a tree.
pub(super) trait Rows: Default {
    /// Looks at a child of the root. Returns whether it was a row, which the tree then lacks.
    fn take(&mut self, child: &Element) -> bool;
}

impl Rows for () {
    fn take(&mut self, _: &Element) -> bool {
        false
    }
}

impl Element {
    /// Parses a document. The error says what is wrong with it.
    pub(super) fn parse(xml: &[u8]) -> Result<Self, String> {
        Self::parse_rows(xml).map(|(root, ())| root)
    }

    /// Like [`Self::parse`], for a document with rows.
    pub(super) fn parse_rows<R: Rows>(xml: &[u8]) -> Result<(Self, R), String> {
        let (mut reader, mut rows) = (Reader::from_reader(xml), R::default());
        reader.config_mut().expand_empty_elements = true;
        // `open[0]` stands for the document itself. The others are the elements that have not ended yet.
        let mut open = vec![Self::default()];
        // The next row reuses the memory of the last one.
        let mut spare = Vec::<Self>::new();
        loop {
            match reader.read_event().map_err(|e| e.to_string())? {
                Event::Start(tag) => {
                    let (name, mut element) = (tag.local_name(), spare.pop().unwrap_or_default());
                    element.name.push_str(&String::from_utf8_lossy(name.as_ref()));
                    if open.len() > DEPTH_MAX {
                        return Err(format!("{:?} nested deeper than {DEPTH_MAX}", element.name));
                    }
                    open.push(element);
                }
                Event::End(_) => {
                    let element = open.pop().ok_or("an end without a start")?;
                    if open.len() == 2 && rows.take(&element) {
                        element.empty_into(&mut spare);
                    } else {
                        top(&mut open)?.children.push(element);
                    }
                }
                Event::Text(text) => {
                    top(&mut open)?.text.push_str(&text.decode().map_err(|e| e.to_string())?)
                }
                Event::CData(text) => {
                    top(&mut open)?.text.push_str(&text.decode().map_err(|e| e.to_string())?)
                }
                Event::GeneralRef(name) => push_reference(&mut top(&mut open)?.text, &name)?,
                Event::Eof => break,
                Event::Empty(_) | Event::Decl(_) | Event::PI(_) | Event::Comment(_) | Event::DocType(_) => {}
            }
        }
        match (open.len(), open.pop().and_then(|mut document| document.children.pop())) {
            (1, Some(root)) => Ok((root, rows)),
            (1, None) => Err("no element".into()),
            _ => Err("an element without its end".into()),
        }
    }

    /// The first child with this name.
    pub(super) fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|c| c.name == name)
    }

    /// All children with this name.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |c| c.name == name)
    }

    /// The text of the first child with this name. Empty if there is none.
    pub(super) fn text_of(&self, name: &str) -> &str {
        self.child(name).map_or("", |c| &c.text)
    }

    /// Like [`Self::text_of`], but without surrounding white space, which some servers add to format the document. Use
    /// it for numbers, codes and times, never for names.
    pub(super) fn word_of(&self, name: &str) -> &str {
        self.text_of(name).trim()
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
fn push_reference(text: &mut String, name: &quick_xml::events::BytesRef<'_>) -> Result<(), String> {
    if let Some(c) = name.resolve_char_ref().map_err(|e| e.to_string())? {
        text.push(c);
        return Ok(());
    }
    let name = name.decode().map_err(|e| e.to_string())?;
    let entity = quick_xml::escape::resolve_predefined_entity(&name);
    text.push_str(entity.ok_or_else(|| format!("an unknown entity &{name};"))?);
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
    fn invalid_documents_are_refused() {
        let deep = "<a>".repeat(40) + &"</a>".repeat(40);
        for bad in ["", "plain", "<a>", "<a><b></a>", "</a>", "<a>&nope;</a>", &deep] {
            assert!(Element::parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
