//! The gate's part in OpenID Connect: it turns the token of an identity provider into a caller.

use std::sync::Arc;

use serde_json::{Map, Value};
use weir_http::Head;

use super::{Checked, Gate, Kind, Presented};
use crate::callers::Bearer;
use crate::rights::Rights;
use crate::token::{Claims, Signed, Verified};
use crate::{
    Applicant, Denied, Directory, LoginClient, PendingFetch, Principal, Provider, Redeemed, Session,
    TokenIssuers, token_digest,
};

/// A provider's token whose signature is valid.
pub(super) struct WebIdentity<'t> {
    token: &'t str,
    provider: &'t Provider,
    claims: Map<String, Value>,
    /// The token must be meant for one of these.
    audiences: &'t [String],
    /// The user that `RoleArn` names.
    role: Option<&'t str>,
}

impl Gate {
    /// Lets people log in to the console through this client.
    #[must_use]
    pub fn with_login(mut self, client: Option<LoginClient>) -> Self {
        if let Kind::Checked(gate) = &mut self.kind {
            gate.login = client;
        }
        self
    }

    /// The console's client, if one is configured.
    pub fn login(&self) -> Option<&LoginClient> {
        self.checked().ok()?.login.as_ref()
    }

    /// The issuers whose keys cannot be fetched, each with the reason.
    pub fn unreachable_issuers(&self) -> Vec<(String, String)> {
        let all =
            self.issuers().into_iter().flat_map(|issuers| issuers.names().iter().zip(issuers.fetches()));
        all.filter_map(|(issuer, fetches)| Some((issuer.clone(), fetches.error()?))).collect()
    }

    /// The bearer token of a request, if the gate accepts tokens of other issuers.
    pub fn external_token<'h>(&self, head: &Head<'h>) -> Option<&'h str> {
        self.issuers()?;
        if let Ok(Presented::Token(token)) = Presented::of(head) { Some(token) } else { None }
    }

    /// Asks for new keys if a token may need them. Admit the token when the fetch has finished.
    pub fn request_keys(&self, token: &str, now: u64) -> Option<PendingFetch<'_>> {
        let Kind::Checked(gate) = &self.kind else { return None };
        match gate.bearer(token, now) {
            Err(Denied::Token | Denied::IssuerUnreachable) => {
                self.issuers()?.request_keys(&Signed::parse(token).ok()?)
            }
            _ => None,
        }
    }

    /// Checks the token of an identity provider. As in AWS, the session may outlast the token.
    pub fn admit_web_identity(&self, token: &str, role: Option<&str>, now: u64) -> Result<Applicant, Denied> {
        self.checked()?.admit_identity(token, now, |identity| Ok(WebIdentity { role, ..identity }))
    }

    /// Checks the result of a console login (OpenID Connect Core, 3.1.3.7).
    pub fn admit_login(&self, redeemed: Redeemed, now: u64) -> Result<Applicant, Denied> {
        let (Redeemed { id_token, nonce, userinfo }, client) =
            (redeemed, self.login().ok_or(Denied::NoProvider)?);
        self.checked()?.admit_identity(&id_token, now, |mut identity| {
            let is_own = identity.provider.issuer == client.issuer
                && identity.claims.get("azp").is_none_or(|party| *party == client.client_id)
                && identity.claims.get("nonce").is_some_and(|got| *got == nonce);
            if !is_own {
                return Err(Denied::WebIdentity("it belongs to another login".into()));
            }
            userinfo.map(|userinfo| identity.add(userinfo)).transpose()?;
            Ok(WebIdentity { audiences: std::slice::from_ref(&client.client_id), ..identity })
        })
    }

    fn issuers(&self) -> Option<&TokenIssuers> {
        if let Kind::Checked(gate) = &self.kind { gate.issuers.as_ref() } else { None }
    }
}

impl Checked {
    /// Admits a provider's token to STS. `prepare` runs after the signature is verified.
    fn admit_identity<'t>(
        &'t self,
        token: &'t str,
        now: u64,
        prepare: impl FnOnce(WebIdentity<'t>) -> Result<WebIdentity<'t>, Denied>,
    ) -> Result<Applicant, Denied> {
        let explained = |denied| {
            if denied == Denied::Token { Denied::WebIdentity(self.fault(token, now)) } else { denied }
        };
        let Verified::Provider(provider, claims) = self.claims(token).map_err(explained)? else {
            return Err(Denied::NoProvider);
        };
        let (identity, users) =
            (prepare(WebIdentity::new(token, provider, claims))?, self.keys.users().load());
        let (bearer, audience) = identity.bearer(&users, now).map_err(explained)?;
        Ok(Applicant {
            ends: u64::MAX,
            audience: Some(audience.into()),
            ..self.applicant(bearer.unless_revoked(&users)?)
        })
    }
}

impl<'t> WebIdentity<'t> {
    pub(super) fn new(token: &'t str, provider: &'t Provider, claims: Map<String, Value>) -> Self {
        Self { token, provider, claims, audiences: &provider.audiences, role: None }
    }

    /// Adds the claims of a UserInfo response that the token lacks (OpenID Connect Core, 5.3.2).
    fn add(&mut self, mut userinfo: Map<String, Value>) -> Result<(), Denied> {
        let differs = |name| self.claims.get(name) != userinfo.get(name);
        // The flag of one address must not verify another.
        if differs("sub")
            || differs("email") && self.claims.contains_key("email") && userinfo.contains_key("email")
        {
            return Err(Denied::WebIdentity("the UserInfo response is about another person".into()));
        }
        userinfo.append(&mut self.claims);
        self.claims = userinfo;
        Ok(())
    }

    /// The caller, and the audience by which its token is accepted.
    pub(super) fn bearer(&self, users: &Directory, now: u64) -> Result<(Bearer, &'t str), Denied> {
        let claims = Claims::of_provider(&self.claims)?;
        let audience = claims.audience(self.audiences).ok_or_else(|| {
            Denied::Audience(format!("{:.200}", self.claims.get("aud").unwrap_or(&Value::Null).to_string()))
        })?;
        let lifetime = claims.lifetime();
        lifetime.check(now)?;
        let identity = format!("{:.256} at {}", claims.sub, self.provider.issuer);
        let Some((name, membership)) = self.provider.identify(&self.claims, self.role, users)? else {
            return Err(Denied::Unmapped(identity));
        };
        membership.check(&name, users)?;
        if membership.names(true).any(|user| users.is_of_removed_user(user, claims.issued())) {
            return Err(Denied::TokenWithdrawn);
        }
        let rules = if membership.is_united { membership.rules(users) } else { users.rules(&name).to_vec() };
        let caller = (Principal::Subject(name.into()), Rights::ruled(rules, None));
        let session =
            Some(Arc::new(Session { identity, ends: lifetime.ends, membership, ..Session::default() }));
        Ok((Bearer { caller, lifetime, digest: token_digest(self.token), is_own: false, session }, audience))
    }
}
