//! Answers a client with the result of a pipeline.

use weir_ais::Pipeline;
use weir_conn::{Conn, Scarce};

use super::{Part, open, transform};
use crate::fail::Failure;
use crate::http::answer::{add_field, start_head};
use crate::http::request::{Handled, Request};
use crate::http::streamed::{Streamed, framing};
use crate::metrics::Op;
use crate::object::place::Place;

/// Sends an object through a pipeline to the client. `fields` are header fields that the API adds to the
/// usual ones. If the pipeline fails before the first byte of the result, the caller answers the error. After
/// that, the client sees that the body is incomplete.
pub async fn answer(
    request: &Request<'_>,
    conn: &Conn,
    place: &Place,
    pipeline: &Pipeline,
    fields: &[(&str, String)],
) -> Result<Handled, Failure> {
    let shard = request.shard;
    if request.head.header("range").is_some_and(|range| !range.is_empty()) {
        return Err(Failure::Unsupported("a range of a transformed object"));
    }
    let source = open(shard, place).await?;
    conn.holds(Scarce::Transformers);
    let (mut client, mut has_left) = (None, false);
    let done =
        transform(shard, pipeline, "", (&place.bucket, &place.name), source, async |part| match part {
            Part::Begin(size) => {
                let (mut before, length) = (Vec::with_capacity(512), framing(request, size));
                let mut head = start_head(&mut before, 200, &shard.date());
                request.add_own_fields(&mut head);
                add_field(&mut head, "Content-Type", "application/octet-stream");
                fields.iter().for_each(|(name, value)| add_field(&mut head, name, value));
                head.finish(length, request.keep);
                client = Some(Streamed::new(conn, before, length));
                Ok(())
            }
            Part::Data(bytes) => {
                let Some(client) = &mut client else {
                    return Err(Failure::Unsupported("a result without a head"));
                };
                has_left = true;
                shard.metrics.record_sent(bytes.len() as u64);
                Ok(client.data(bytes).await?)
            }
        });
    let done = match (done.await, client) {
        (Ok(()), Some(client)) => client.end().await.map_err(Failure::from),
        (Err(failure), _) if !has_left => return Err(failure),
        (done, _) => done,
    };
    if let Err(failure) = &done {
        failure.log_cut(&request.id_text());
    }
    Ok(Handled { op: Op::Get, status: 200, broken: done.is_err() })
}
