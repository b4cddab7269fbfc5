//! The steps before the gate that browsers and presigned URLs need: CORS, and the fields of Signature Version 2.

use weir_auth::stands_for_field;
use weir_conn::{Conn, ConnError};
use weir_http::{FieldLines, Method, OwnedHead, query_pairs};
use weir_s3::{S3Code, S3Error, cors};
use weir_shard::http::answer::{Answer, report};
use weir_shard::http::body::Body;
use weir_shard::http::serve::{Handled, Request};
use weir_shard::{Op, Side};
use weir_types::Bucket;

use super::{admit_and_serve, form, identified, refuse};

/// Whether a client's request may need one of these steps.
pub(super) fn claims(request: &Request<'_>) -> bool {
    let head = &request.head;
    request.side == Side::Public
        && (matches!(head.method, Method::Options | Method::Post)
            || head.query.contains("AWSAccessKeyId=")
            || request.shard.view().documents.has_cors()
                && (head.header("origin").is_some() || head.header("sec-fetch-mode").is_some()))
}

pub(super) async fn serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    let (head, view) = (&request.head, request.shard.view());
    // A bucket that does not exist looks like one without rules, because the caller is not known yet.
    let rules = bucket(request).map_or(&[][..], |bucket| view.documents.cors(&bucket));
    if head.method == Method::Options {
        return match cors::preflight(rules, head) {
            Ok(fields) => {
                let answer = fields
                    .into_iter()
                    .fold(Answer::new(200), |answer, (name, value)| answer.header(name, value));
                request.answer(conn, Op::Control, identified(request, answer)).await
            }
            Err(error) => refuse(request, conn, Op::Control, error.into()).await,
        };
    }
    let mut lines = FieldLines::default();
    for (name, value) in cors::fields(rules, head) {
        report(name, lines.header(name, value).map(drop));
    }
    let request = &Request { more_fields: Some(&lines), ..*request };
    if let Some(bucket) = weir_s3::form::bucket(head, &request.shard.s3) {
        return form::serve(request, conn, body, &bucket).await;
    }
    match with_fields_of_query(request) {
        Ok(None) => admit_and_serve(request, conn, body).await,
        Ok(Some(whole)) => admit_and_serve(&Request { head: whole.head(), ..*request }, conn, body).await,
        Err(error) => refuse(request, conn, Op::Control, error.into()).await,
    }
}

fn bucket(request: &Request<'_>) -> Option<Bucket> {
    request.shard.bucket_by_name(&weir_s3::bucket_of(&request.head, &request.shard.s3)?).ok()?
}

/// The head with the fields that a presigned URL of Signature Version 2 has in its query. `None` if it has none.
fn with_fields_of_query(request: &Request<'_>) -> Result<Option<OwnedHead>, S3Error> {
    const FIELDS_MAX: usize = 64;
    let (head, mut whole) = (request.head, None::<OwnedHead>);
    if !head.query.contains("AWSAccessKeyId=") {
        return Ok(None);
    }
    let fields = query_pairs(head.query)
        .flatten()
        .filter(|(name, _)| stands_for_field(name) && head.header(name).is_none());
    // The signature of a URL with more of them fails, so none is lost.
    for (name, value) in fields.take(FIELDS_MAX) {
        let longer = whole.as_ref().map_or(head, OwnedHead::head).with_field(&name, &value);
        whole = Some(
            longer.map_err(|error| S3Error::new(S3Code::InvalidArgument, format!("{name:.64}: {error}")))?,
        );
    }
    Ok(whole)
}
