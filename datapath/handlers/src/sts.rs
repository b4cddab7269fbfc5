//! STS: gives a caller a session. The shard answers by itself, because the cluster stores nothing about a session.

use weir_auth::Denied;
use weir_conn::{Conn, ConnError};
use weir_disks::committer::now_ns;
use weir_s3::sts::{Call, Made, StsError};
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::{Handled, Request};
use weir_shard::records::note;
use weir_shard::{Op, Side};
use weir_types::limits::STS_BODY_BYTES_MAX;

use crate::message::{Message, Unread};

type Refusal = crate::refusal::Refusal<StsError>;

pub(crate) fn claims(request: &Request<'_>) -> bool {
    weir_s3::sts::claims(&request.head) && request.side == Side::Public && !request.is_virtual_hosted()
}

pub(crate) async fn serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    let id = request.id_text();
    let answer = |status, xml: Vec<u8>| {
        Answer::new(status)
            .header("x-amzn-RequestId", &id)
            .header("Cache-Control", "no-store")
            .body("text/xml", xml)
    };
    let done = match receive(request, conn, body).await {
        Ok(message) => carry_out(request, &message, &id).await.map_err(|error| Refusal::Answer(error, false)),
        Err(refusal) => Err(refusal),
    };
    match done {
        Ok(xml) => request.answer(conn, Op::Control, answer(200, xml)).await,
        Err(refusal) => {
            let ended = refusal.end(request, conn, Op::Control, |error| {
                note::error(error.code, &error.message);
                answer(error.status, error.xml(&id))
            });
            ended.await
        }
    }
}

/// Reads the body. The signature covers it, so the caller is not known yet.
pub(crate) async fn receive(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Message, Refusal> {
    let closing = |error| Refusal::Answer(error, true);
    let stranger =
        request.shard.gate.admit_public(&request.head).map_err(|denied| closing(refused(&denied, false)))?;
    Message::receive(conn, body, &stranger, STS_BODY_BYTES_MAX, || Ok(())).await.map_err(
        |unread| match unread {
            Unread::TooLarge(bytes) => closing(StsError::invalid(format!(
                "a body of {bytes} bytes: expected at most {STS_BODY_BYTES_MAX}"
            ))),
            Unread::Denied(denied) => closing(refused(&denied, false)),
            Unread::Failed(failure) => Refusal::of(
                failure,
                |error| StsError::invalid(error.to_string()),
                |error| StsError::invalid(error.to_string()),
            ),
        },
    )
}

async fn carry_out(request: &Request<'_>, body: &[u8], request_id: &str) -> Result<Vec<u8>, StsError> {
    let call = Call::parse(request.head.query, body)?;
    request.trail.note_action(call.name());
    if let Call::WithWebIdentity(_, token) = &call
        && let Some(fetch) = crate::signing_keys::for_token(request, token)
    {
        fetch.await;
    }
    let (gate, now) = (&request.shard.gate, now_ns() / 1_000_000_000);
    let mut applicant = match &call {
        Call::WithWebIdentity(wish, token) => {
            // The log has no caller for this line.
            let admitted = gate
                .admit_web_identity(token, wish.role.as_deref(), now)
                .inspect_err(|denied| request.trail.note_detail(denied.to_string()));
            admitted.map_err(|denied| refused(&denied, true))?
        }
        _ => gate.admit_to_sts(&request.head, body, now).map_err(|denied| refused(&denied, false))?,
    };
    applicant.source_identity = call.wish().and_then(|wish| wish.source_identity.clone());
    let grant = &applicant.grant;
    request.note_caller(grant);
    request.pace(grant).map_err(|denied| refused(&denied, false))?;
    let user = grant.principal().name();
    let Some(wish) = call.wish() else {
        let session = grant.session().map(|session| session.name.as_str()).filter(|name| !name.is_empty());
        return Ok(call.identity_xml(user, session, request_id));
    };
    let key = gate.open_session(&applicant, &wish.name, now + wish.seconds, wish.policy.clone());
    let key = key.map_err(|denied| refused(&denied, false))?;
    request.trail.note_detail(wish.name.clone());
    let web_identity = || {
        let (subject, issuer) = grant.session()?.subject_and_issuer()?;
        Some([subject, issuer, applicant.audience.as_deref()?])
    };
    let inherited =
        grant.session().map(|session| session.source_identity.as_str()).filter(|name| !name.is_empty());
    let made = Made {
        user,
        key: [&key.id, &key.secret.reveal(), &key.token],
        ends: key.ends,
        web_identity: web_identity(),
        source_identity: inherited.or(wish.source_identity.as_deref()),
    };
    Ok(call.session_xml(&made, request_id))
}

fn refused(denied: &Denied, is_web_identity: bool) -> StsError {
    let (status, code) = denied.sts(is_web_identity);
    StsError { status, code, message: denied.to_string() }
}
