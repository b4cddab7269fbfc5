//! Passes on an answer in chunks: the result of a transformer or of a slow copy, whose length is unknown until it ends.

use std::time::Duration;

use weir_conn::Conn;
use weir_http::{BodyLength, ChunkDecoder};
use weir_types::limits;

use super::{Link, PIECE_BYTES, failed};
use crate::fail::Failure;
use crate::http::streamed::Streamed;
use crate::object::place::There;
use crate::peers::while_here;
use crate::shard::Shard;

/// Sends the head `before` and then the data of the chunks that arrive. Returns the number of data bytes.
/// `seen` gets each piece too.
pub(super) async fn pass(
    conn: &Conn,
    link: &mut Link,
    (shard, there): (&Shard, &There),
    (before, length): (Vec<u8>, BodyLength),
    mut seen: impl FnMut(&[u8]),
) -> Result<u64, Failure> {
    let within = Duration::from_secs(limits::STALL_SECONDS_MAX);
    let (mut client, mut decoder) = (Streamed::new(conn, before, length), ChunkDecoder::default());
    let mut passed = 0;
    loop {
        let step = decoder.decode(link.conn.pending()).map_err(|error| failed(there, error.into()))?;
        seen(step.data);
        client.data(step.data).await?;
        let (read, taken, is_end) = (step.framing + step.data.len(), step.data.len(), step.end);
        decoder.took(taken);
        link.conn.consume(read);
        passed += taken as u64;
        if is_end {
            client.end().await?;
            return Ok(passed);
        }
        if taken == 0 {
            let more = async { Ok(link.conn.more(within, PIECE_BYTES).await?) };
            while_here(shard, there, more).await.map_err(|error| failed(there, error))?;
        }
    }
}
