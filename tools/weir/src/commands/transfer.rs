//! Reads and writes objects with a progress bar.

#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::io::{self, Read, Write};

use weir_client::api::ObjectProps;
use weir_client::bulk::receive_into;
use weir_client::{Client, Error, Response, Uri};
use weir_types::Checksum;

use crate::error::ToolError;
use crate::progress::Progress;
use crate::uri::ObjectUri;

/// An object's properties.
pub(crate) fn head(client: &Client, uri: &ObjectUri) -> Result<ObjectProps, ToolError> {
    Ok(or_member(uri, |key, member| client.object_props(&uri.bucket, key, member))?)
}

/// Starts to read an object, or a range of it (the value of a Range header).
pub(crate) fn open(client: &Client, uri: &ObjectUri, range: Option<&str>) -> Result<Download, ToolError> {
    let response = or_member(uri, |key, member| client.get_object(&uri.bucket, key, member, range))?;
    let props = ObjectProps::of(&response.headers);
    let checksum = props.parsed_checksum().filter(|_| range.is_none());
    Ok(Download { uri: of_client(uri), size: props.size, checksum, response })
}

/// Asks for an object. If there is none and the name is like `shard.tar/0.jpg`, asks for that member of the shard.
fn or_member<T>(
    uri: &ObjectUri,
    ask: impl Fn(&str, Option<&str>) -> weir_client::Result<T>,
) -> weir_client::Result<T> {
    match (ask(uri.name.as_str(), None), uri.as_member()) {
        (Err(missing), Some((shard, member))) if missing.is_missing_object() => {
            ask(shard, Some(member)).map_err(|error| if error.is_absence() { missing } else { error })
        }
        (response, _) => response,
    }
}

/// A download whose body has not been read yet.
pub(crate) struct Download {
    uri: Uri,
    pub(crate) size: u64,
    checksum: Option<Checksum>,
    response: Response,
}

impl Download {
    /// Writes all bytes to `out`, and returns their number. It verifies the checksum of a whole object at the end.
    pub(crate) fn copy(mut self, out: impl Write, progress: &Progress) -> Result<u64, ToolError> {
        let (Uri { bucket, name }, size, mut bytes) = (&self.uri, self.size, 0);
        let receive = |room: &mut [u8]| {
            let received = self.response.receive(room).inspect(|len| bytes += len);
            received.map_err(|error| Error::Protocol {
                what: format!("{bucket}/{}", crate::output::printable(name)),
                expected: "all bytes of the object",
                got: format!("{bytes} of {size}, then {error}"),
            })
        };
        Ok(receive_into((&self.uri, size, self.checksum), receive, out, &shown_in(progress))?)
    }
}

/// Stores the bytes of the reader that `open` returns for each attempt, and verifies the checksum that the node computed.
/// `size` is their number, if it is known.
pub(crate) fn put(
    client: &Client,
    uri: &ObjectUri,
    headers: &[(&str, String)],
    open: &dyn Fn() -> io::Result<Box<dyn Read>>,
    size: Option<u64>,
    progress: &Progress,
) -> Result<u64, ToolError> {
    Ok(client.store(&of_client(uri), headers, (open, size), &shown_in(progress))?)
}

fn of_client(uri: &ObjectUri) -> Uri {
    Uri { bucket: uri.bucket.clone(), name: uri.name.to_string() }
}

/// Adds one transfer to a bar. A retry begins at 0 again, and counts only beyond its earlier bytes.
fn shown_in(progress: &Progress) -> impl Fn(u64) {
    let shown = Cell::new(0);
    move |bytes| progress.add(bytes.saturating_sub(shown.replace(shown.get().max(bytes))) as usize)
}
