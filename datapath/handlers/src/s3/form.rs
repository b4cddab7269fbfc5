//! An upload by HTML form: reads its fields, and serves the PUT that they stand for with the file as its body.

use weir_auth::Grant;
use weir_conn::{Conn, ConnError};
use weir_disks::committer::now_ns;
use weir_http::{Framing, HeaderSlots, HttpError, Method, OwnedHead, RequestHead};
use weir_s3::form::{Form, Parts};
use weir_s3::{S3Code, S3Error};
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::fields::FORM_HEADER;
use weir_shard::http::request::{Handled, Request};
use weir_shard::object::place::Place;
use weir_shard::{Failure, Op};
use weir_types::BucketName;

use super::errors::Refusal;
use super::{S3, refuse, serve_admitted};

/// The fields of the POST that its PUT has too, for the gate and for policies.
const KEPT: [&str; 4] = ["authorization", "origin", "referer", "user-agent"];

pub(super) async fn serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
    bucket: &BucketName,
) -> Result<Handled, ConnError> {
    match admit(request, conn, body, bucket).await {
        Ok((put, grant)) => {
            serve_admitted(&Request { head: put.head(), ..*request }, grant, conn, body).await
        }
        Err(refusal) => refuse(request, conn, Op::Put, refusal).await,
    }
}

async fn admit(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
    bucket: &BucketName,
) -> Result<(OwnedHead, Grant), Refusal> {
    request.trail.note_action("PostObject");
    let mut parts = Parts::new(request.head.header("content-type").unwrap_or_default())?;
    let form = loop {
        body.more_of_form(conn, &mut parts).await.map_err(Failure::from)?;
        if let Some(form) = Form::take(&mut parts, body.at_end(), bucket)? {
            break form;
        }
    };
    let path = form.path(request.head.path);
    if request.is_audited() {
        request.trail.note_detail(path.clone());
    }
    let put = head_of_put(request, &form, &path, &form.headers()?);
    let put = put.map_err(|error| {
        S3Error::new(S3Code::InvalidArgument, format!("a field of the form is not valid: {error}"))
    })?;
    let grant = Request { head: put.head(), ..*request }.admit_form(form.signed()?).map_err(S3Error::of)?;
    parts.limit(form.check(now_ns() / 1_000_000_000)?);
    body.unwrap_form(parts);
    Ok((put, grant))
}

fn head_of_put(
    request: &Request<'_>,
    form: &Form,
    path: &str,
    fields: &[(&str, String)],
) -> Result<OwnedHead, HttpError> {
    let (mut bytes, host) = (Vec::new(), request.head.host().unwrap_or_default());
    let mut head = RequestHead::new(&mut bytes, Method::Put, path, "", host)?;
    head.header(FORM_HEADER, form.wanted(&format!("{}://{host}{path}", request.scheme())))?;
    for (name, value) in
        request.head.iter().filter(|(name, _)| KEPT.iter().any(|kept| kept.eq_ignore_ascii_case(name)))
    {
        head.header(name, value)?;
    }
    for (name, value) in fields {
        head.header(name, value)?;
    }
    head.finish(Framing::Chunked, false);
    let mut slots = HeaderSlots::default();
    Ok(weir_http::parse_head(&bytes, &mut slots)?.ok_or(HttpError::HeadTooLarge)?.0.to_owned())
}

impl S3<'_, '_> {
    /// Turns the answer to a PUT into the one that its form asks for. Any other PUT keeps its answer.
    pub(super) fn for_form(&self, answer: Answer, place: &Place, etag: &str) -> Answer {
        let success =
            |wanted| weir_s3::form::success(wanted, place.bucket.name.as_str(), place.name.as_str(), etag);
        let Some((status, location, xml)) = self.request.head.header(FORM_HEADER).and_then(success) else {
            return answer;
        };
        let answer = Answer { status, ..answer }.header("Location", location);
        if xml.is_empty() { answer } else { answer.body("application/xml", xml) }
    }
}
