//! The gate's part in STS: it checks the source of a session, and makes the session's key.

use ring::rand::{SystemRandom, generate};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};
use weir_http::Head;
use weir_types::limits::TOKEN_BYTES_MAX;
use weir_types::policy::Policy;

use super::{Checked, Gate, Kind, Presented};
use crate::callers::Bearer;
use crate::grant::Principal;
use crate::session::{Opened, Source, Terms, TokenRights};
use crate::sigv4::{self, Service};
use crate::token::{Claims, Signed};
use crate::{Applicant, BodyRule, Denied, Session, SessionKey};

impl Gate {
    /// Checks the credential of a request to STS, whose signature covers `body`. Trusted networks do not count here: a
    /// session would carry their rights out of the network.
    pub fn admit_to_sts(&self, head: &Head<'_>, body: &[u8], now: u64) -> Result<Applicant, Denied> {
        let gate = self.checked()?;
        let digest = hex::encode(Sha256::digest(body));
        let (grant, token) = match Presented::of(head)? {
            Presented::Token(token) => return Ok(gate.applicant(gate.bearer(token, now)?)),
            Presented::Header(value, token) => {
                let grant =
                    sigv4::admit_header(&gate.keys, head, (value, token), Service::Sts(&digest), now)?;
                (grant, token.map(str::to_owned))
            }
            Presented::Query if !body.is_empty() => {
                return Err(Denied::MalformedQuery(
                    "its signature covers no body: put the parameters into the query",
                ));
            }
            Presented::Query => {
                let grant = sigv4::admit_query(&gate.keys, head, Service::Sts(&digest), now)?;
                (grant, sigv4::token_in_query(head.query))
            }
        };
        let source = match (token, grant.principal()) {
            (Some(token), _) => Terms::read(&token)?.source,
            (None, Principal::AccessKey(key) | Principal::User { key, .. }) => Source::Key(key.to_string()),
            (None, _) => return Err(Denied::Missing),
        };
        let ends = grant.session().map_or(u64::MAX, |session| session.ends);
        Ok(Applicant { source, ends, grant, audience: None, source_identity: None })
    }

    /// Makes the key of a session that lasts until `ends`, or until its source ends. A session that is made from
    /// another keeps that one's policy.
    pub fn open_session(
        &self,
        applicant: &Applicant,
        name: &str,
        ends: u64,
        policy: Option<Policy>,
    ) -> Result<SessionKey, Denied> {
        let (keys, parent) = (&self.checked()?.keys, applicant.grant.session());
        let policy = match (applicant.grant.session_policy(), policy) {
            (Some(_), Some(_)) => return Err(Denied::SecondPolicy),
            (inherited, own) => own.or_else(|| inherited.cloned()),
        };
        let parent = parent.map(|session| Session::clone(session)).unwrap_or_default();
        let mut session = Session { name: name.into(), ends: ends.min(applicant.ends), policy, ..parent };
        match &applicant.source_identity {
            Some(asked) if session.source_identity.is_empty() => session.source_identity.clone_from(asked),
            Some(asked) if *asked != session.source_identity => return Err(Denied::SecondSourceIdentity),
            _ => {}
        }
        // Two sessions with equal terms may share a key, so the nonce is not worth a refusal.
        let nonce = generate(&SystemRandom::new()).map(|random| random.expose()).unwrap_or_default();
        let token = Terms { nonce, source: applicant.source.clone(), session }.token()?;
        let Opened { id, secret, session, .. } = Opened::new(&token, keys, &keys.users().load())?;
        Ok(SessionKey { id, secret, token, ends: session.ends })
    }

    pub(super) fn checked(&self) -> Result<&Checked, Denied> {
        match &self.kind {
            Kind::Checked(gate) if gate.keys.roots.cluster.is_some() => Ok(gate),
            _ => Err(Denied::SessionsOff),
        }
    }
}

impl Checked {
    /// Why a token is not valid. The operator of a new provider has no other way to find out.
    pub(super) fn fault(&self, token: &str, now: u64) -> String {
        if token.len() > TOKEN_BYTES_MAX {
            return format!(
                "it has {} bytes, and may have {TOKEN_BYTES_MAX}: let its issuer leave out claims",
                token.len()
            );
        }
        let claims = Signed::parse(token).and_then(|signed| signed.claims::<Map<String, Value>>());
        let Ok(claims) = claims else { return "expected a JSON Web Token".into() };
        let issuer = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
        let is_known = self.issuers.as_ref().is_some_and(|known| known.issuer_of(&claims).is_some());
        match Claims::of_provider(&claims) {
            _ if !is_known => format!("auth.providers has no issuer that is exactly {issuer:.200?}"),
            Err(_) => "expected the claims sub and exp".into(),
            Ok(claims) if claims.lifetime().check(now) == Err(Denied::Token) => {
                "it is not valid yet: compare the clocks of the issuer and the node".into()
            }
            Ok(_) => "no key that its issuer publishes verifies it".into(),
        }
    }

    pub(super) fn applicant(&self, bearer: Bearer) -> Applicant {
        let Bearer { digest, is_own, lifetime, .. } = bearer;
        let grant = bearer.grant(BodyRule::Plain);
        let rights = TokenRights::of(&grant, &self.keys.users().load());
        let source = Source::Token { subject: grant.principal().name().to_owned(), digest, is_own, rights };
        Applicant { source, ends: lifetime.ends, grant, audience: None, source_identity: None }
    }
}
