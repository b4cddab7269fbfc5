//! Checks the shape of XML requests, and writes XML answers with escaped text.

use percent_encoding::AsciiSet;
pub(crate) use weir_types::URL_ENCODED;
use weir_xml::Element;

use crate::error::{Result, S3Code, S3Error};

/// Like [`URL_ENCODED`], but without `/`, which S3 does not escape in keys.
pub(crate) const KEY_ENCODED: &AsciiSet = &URL_ENCODED.remove(b'/');
/// The namespace of S3's documents.
pub(crate) const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// Parses a document whose root has this name.
pub(crate) fn parse(body: &[u8], root: &str) -> Result<Element> {
    if body.len() > weir_types::limits::XML_BYTES_MAX {
        return Err(S3Code::MaxMessageLengthExceeded.into());
    }
    let text = std::str::from_utf8(body).map_err(|_| malformed("not UTF-8"))?;
    let node = Element::parse_request(weir_types::text_without_byte_order_mark(text)).map_err(malformed)?;
    if node.name == root {
        Ok(node)
    } else {
        Err(malformed(format!("expected {root}, got {:.64}", node.name)))
    }
}

/// The shape that S3 expects of an element of a request.
pub(crate) trait Shape {
    /// The text of the first child with this name, as sent.
    fn optional(&self, name: &str) -> Option<&str>;

    /// The text of a required child.
    fn required(&self, name: &str) -> Result<&str>;

    /// Fails if a child has none of these names.
    fn expect_only(&self, names: &[&str]) -> Result<()>;

    /// Fails if a text has a character that XML 1.0 lacks. No client could read such a document back.
    fn expect_xml_characters(&self) -> Result<()>;
}

impl Shape for Element {
    fn optional(&self, name: &str) -> Option<&str> {
        self.child(name).map(|c| c.text.as_str())
    }

    fn required(&self, name: &str) -> Result<&str> {
        self.optional(name).ok_or_else(|| malformed(format!("{} has no {name}", self.name)))
    }

    fn expect_only(&self, names: &[&str]) -> Result<()> {
        match self.children.iter().find(|child| !names.contains(&child.name.as_str())) {
            Some(child) => Err(malformed(format!("{} cannot have {:.64}", self.name, child.name))),
            None => Ok(()),
        }
    }

    fn expect_xml_characters(&self) -> Result<()> {
        let is_lacking =
            |c: &char| matches!(c, '\0'..' ' | '\u{fffe}' | '\u{ffff}') && !"\t\n\r".contains(*c);
        match self.text.chars().find(is_lacking) {
            Some(c) => Err(malformed(format!("{:.64} has the character U+{:04X}", self.name, u32::from(c)))),
            None => self.children.iter().try_for_each(Self::expect_xml_characters),
        }
    }
}

/// `MalformedXML` with a description of the error.
pub(crate) fn malformed(what: impl std::fmt::Display) -> S3Error {
    S3Error::new(
        S3Code::MalformedXML,
        format!("the XML is not well-formed or not of the expected shape: {what}"),
    )
}

/// Writes one document. Element names are constants, and all text is escaped.
#[derive(Debug)]
pub(crate) struct Writer {
    out: String,
    open: Vec<&'static str>,
}

impl Writer {
    /// Starts a document whose root element is in S3's namespace.
    pub(crate) fn new(root: &'static str) -> Self {
        Self::within(root, NAMESPACE)
    }

    /// Starts a document whose root element is in this namespace.
    pub(crate) fn within(root: &'static str, namespace: &'static str) -> Self {
        Self::begin(root, &format!(" xmlns=\"{namespace}\""))
    }

    /// Starts a document whose root has no namespace, such as an error.
    pub(crate) fn bare(root: &'static str) -> Self {
        Self::begin(root, "")
    }

    fn begin(root: &'static str, attributes: &str) -> Self {
        let out = format!("{}<{root}{attributes}>", crate::late::DECLARATION);
        Self { out, open: vec![root] }
    }

    /// Writes an element; `inside` writes its content.
    pub(crate) fn element(&mut self, name: &'static str, inside: impl FnOnce(&mut Self)) {
        self.start(name, "");
        inside(self);
        self.end();
    }

    /// Opens an element. The caller passes its attributes as written XML.
    pub(crate) fn start(&mut self, name: &'static str, attributes: &'static str) {
        self.open.push(name);
        self.out.extend(["<", name, attributes, ">"]);
    }

    /// Closes the innermost element.
    pub(crate) fn end(&mut self) {
        if let Some(name) = self.open.pop() {
            self.out.extend(["</", name, ">"]);
        }
    }

    /// Writes an element with text.
    pub(crate) fn text(&mut self, name: &'static str, text: &str) {
        self.out.extend(["<", name, ">"]);
        escape_into(&mut self.out, text);
        self.out.extend(["</", name, ">"]);
    }

    /// Writes text into the innermost open element.
    pub(crate) fn own_text(&mut self, text: &str) {
        escape_into(&mut self.out, text);
    }

    /// Writes an element with a formatted value.
    pub(crate) fn value(&mut self, name: &'static str, value: impl std::fmt::Display) {
        self.text(name, &value.to_string());
    }

    /// Writes an element if there is a text.
    pub(crate) fn optional(&mut self, name: &'static str, text: Option<&str>) {
        if let Some(text) = text {
            self.text(name, text);
        }
    }

    /// Ends the document.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        while !self.open.is_empty() {
            self.end();
        }
        self.out.into_bytes()
    }
}

/// Escapes markup. A character that XML 1.0 cannot hold becomes a numeric reference, as in S3. A strict parser then
/// refuses the document, but replacing the character would give the client a wrong key. Clients avoid the problem with
/// `encoding-type=url`.
fn escape_into(out: &mut String, text: &str) {
    for c in text.chars() {
        match c {
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '&' => out.push_str("&amp;"),
            '"' => out.push_str("&quot;"),
            '\t' | '\n' => out.push(c),
            // A plain CR would be read back as LF.
            c if c < ' ' || matches!(c, '\u{7f}' | '\u{fffe}' | '\u{ffff}') => {
                out.push_str(&format!("&#x{:X};", u32::from(c)));
            }
            c => out.push(c),
        }
    }
}

#[cfg(test)]
#[path = "xml_tests.rs"]
mod tests;
