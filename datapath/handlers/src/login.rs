//! The console's login by OpenID Connect. The node exchanges the authorization code, so the browser makes no
//! cross-origin call, and sees neither the client's secret nor the ID token.

use serde_json::{Value, json};
use weir_auth::{Denied, LoginCall, LoginClient, LoginError};
use weir_conn::{Conn, ConnError};
use weir_disks::committer::now_ns;
use weir_http::Method;
use weir_s3::sts::StsError;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::{Handled, Request};
use weir_shard::{Op, Side};
use weir_types::limits::SESSION_SECONDS_MAX;

use crate::refusal::Refusal;
use crate::{signing_keys, sts};

/// The console's client, if the request is for the login.
pub(crate) fn claims<'r>(request: &Request<'r>) -> Option<&'r LoginClient> {
    let is_login = request.head.path == "/v1/login"
        && matches!(request.head.method, Method::Get | Method::Post)
        && request.side == Side::Public
        && !request.is_virtual_hosted();
    is_login.then(|| request.shard.gate.login())?
}

pub(crate) async fn serve(
    request: &Request<'_>,
    client: &LoginClient,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    let answer = |status, value: Value| {
        Answer::new(status)
            .header("Cache-Control", "no-store")
            .body("application/json", value.to_string().into_bytes())
    };
    let done = match sts::receive(request, conn, body).await {
        Ok(message) => {
            carry_out(request, client, &message).await.map_err(|error| Refusal::Answer(error, false))
        }
        Err(refusal) => Err(refusal),
    };
    match done {
        Ok(value) => request.answer(conn, Op::Control, answer(200, value)).await,
        Err(refusal) => {
            let ended = refusal.end(request, conn, Op::Control, |error| {
                request.trail.note_detail(error.message.clone());
                weir_shard::records::note::error(error.code, &error.message);
                answer(error.status, json!({ "message": error.message }))
            });
            ended.await
        }
    }
}

async fn carry_out(request: &Request<'_>, client: &LoginClient, body: &[u8]) -> Result<Value, StsError> {
    if request.head.method == Method::Get {
        return Ok(json!(client.call(LoginCall::Discover).await.map_err(failed)?));
    }
    request.trail.note_action("login");
    let code = serde_json::from_slice(body)
        .map_err(|_| StsError::invalid("expected JSON with code, code_verifier, redirect_uri and nonce"))?;
    let redeemed = client.call(|reply| LoginCall::Redeem(code, reply)).await.map_err(failed)?;
    if let Some(fetch) = signing_keys::for_token(request, &redeemed.id_token) {
        fetch.await;
    }
    let (gate, now) = (&request.shard.gate, now_ns() / 1_000_000_000);
    let applicant = gate.admit_login(redeemed, now).map_err(refused)?;
    request.note_caller(&applicant.grant);
    let key = gate.open_session(&applicant, "console", now + SESSION_SECONDS_MAX, None).map_err(refused)?;
    Ok(json!({ "id": &*key.id, "secret": key.secret.reveal(), "token": key.token, "ends": key.ends * 1000 }))
}

fn failed(error: LoginError) -> StsError {
    let (status, code) = match error {
        LoginError::Unavailable(_) => (503, "IDPCommunicationError"),
        LoginError::Refused(_) => (403, "IDPRejectedClaim"),
    };
    StsError { status, code, message: error.to_string() }
}

fn refused(denied: Denied) -> StsError {
    let (status, code) = denied.s3();
    StsError { status, code, message: denied.to_string() }
}
