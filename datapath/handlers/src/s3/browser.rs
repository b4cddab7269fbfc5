//! The steps around the gate that browsers and presigned URLs need: CORS, and the header fields that a URL has in its query.

use weir_auth::stands_for_field;
use weir_conn::{Conn, ConnError};
use weir_http::{FieldLines, Method, OwnedHead, query_pairs};
use weir_s3::{S3Code, S3Error, cors, is_beside_signature, is_hoisted};
use weir_shard::http::answer::{Answer, report};
use weir_shard::http::body::Body;
use weir_shard::http::request::{Handled, Request};
use weir_shard::{Op, Side};
use weir_types::Bucket;

use super::{admit_and_serve, form, identified, refuse, serve_admitted};

/// Most parameters of a URL that stand for header fields.
const FIELDS_MAX: usize = 64;

/// The version of the signature in a URL whose parameters may stand for header fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presigned {
    Version2,
    Version4,
}

impl Presigned {
    fn of(query: &str) -> Option<Self> {
        if query.contains("AWSAccessKeyId=") {
            return Some(Self::Version2);
        }
        // Most URLs have only the signer's parameters. That shows without decoding them.
        let mut pairs = query_pairs(query);
        let may_be_field = |(name, _): (&str, &str)| name.contains('%') || is_beside_signature(name);
        (query.contains("X-Amz-Signature=") && std::iter::from_fn(|| pairs.next_raw()).any(may_be_field))
            .then_some(Self::Version4)
    }
}

/// Whether a client's request may need one of these steps.
pub(super) fn claims(request: &Request<'_>) -> bool {
    let (head, view) = (&request.head, request.shard.view());
    // Over plain HTTP, nothing marks a browser's request for an image. Its answer needs `Vary` all the same.
    let has_rules = || bucket(request).is_some_and(|bucket| !view.documents.cors(&bucket).is_empty());
    request.side == Side::Public
        && (matches!(head.method, Method::Options | Method::Post)
            || Presigned::of(head.query).is_some()
            || request.shard.shared.default_cors.is_some()
            || view.documents.has_cors() && has_rules())
}

pub(super) async fn serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    let (head, view) = (&request.head, request.shard.view());
    // A bucket that does not exist looks like one without rules, because the caller is not known yet.
    let own = bucket(request).map(|bucket| view.documents.cors(&bucket)).filter(|rules| !rules.is_empty());
    let rules = own.unwrap_or(request.shard.shared.default_cors.as_slice());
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
    let Some(version) = Presigned::of(head.query) else { return admit_and_serve(request, conn, body).await };
    let is_version_2 = version == Presigned::Version2;
    let whole = match with_fields_of_query(request, is_version_2) {
        Ok(None) => return admit_and_serve(request, conn, body).await,
        Ok(Some(whole)) => whole,
        Err(error) => return refuse(request, conn, Op::Control, error.into()).await,
    };
    let whole = &Request { head: whole.head(), ..*request };
    // Version 2 signs these parameters as fields, and Version 4 as a part of the query.
    match if is_version_2 { whole.admit() } else { request.admit() } {
        Ok(grant) => serve_admitted(whole, whole.under_policies(grant), conn, body).await,
        Err(denied) => refuse(request, conn, Op::Control, S3Error::of(denied).into()).await,
    }
}

fn bucket(request: &Request<'_>) -> Option<Bucket> {
    request.shard.bucket_by_name(&weir_s3::bucket_of(&request.head, &request.shard.s3)?)
}

/// The head with the fields that a presigned URL has in its query. `None` if it has none.
fn with_fields_of_query(request: &Request<'_>, is_version_2: bool) -> Result<Option<OwnedHead>, S3Error> {
    let (head, mut whole) = (request.head, None::<OwnedHead>);
    let is_field = |name: &str, value: &str| match is_version_2 {
        true => stands_for_field(name),
        false => is_hoisted(name, value),
    };
    let fields = query_pairs(head.query).flatten().filter(|(name, value)| is_field(name, value));
    for (number, (name, value)) in fields.enumerate() {
        let refused = |why: String| S3Error::new(S3Code::InvalidArgument, format!("{name:.64}: {why}"));
        match head.header(&name) {
            _ if number == FIELDS_MAX => {
                return Err(refused(format!("a URL may have {FIELDS_MAX} such parameters")));
            }
            Some(field) if is_version_2 || field == value => {}
            Some(_) => return Err(refused("the URL and the header have different values".into())),
            None => {
                let longer = whole.as_ref().map_or(head, OwnedHead::head).with_field(&name, &value);
                whole = Some(longer.map_err(|error| refused(error.to_string()))?);
            }
        }
    }
    Ok(whole)
}
