//! The entries of a node's configuration that have admitted a caller. A job runs only for as long as they remain.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hmac::Mac as _;
use serde::{Deserialize, Serialize};
use weir_http::Head;

use super::{Gate, Kind, Presented};
use crate::session::{Source, Terms};
use crate::sigv4::{keyed, token_in_query};
use crate::token::Signed;
use crate::{Grant, Principal, TokenIssuers, token_issuer};

/// The configuration that a caller depends on. It is a part of the cluster state, in the tagged encoding.
#[derive(Debug, Serialize, Deserialize)]
pub struct Trust {
    /// The caller's access key ID or user name.
    name: String,
    peer: IpAddr,
    entries: BTreeSet<Entry>,
    /// The other users whose permissions the caller has.
    #[serde(default)]
    users: Vec<String>,
}

/// An entry of the configuration. A key is represented by its [`fingerprint`].
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Entry {
    NoAuthentication,
    AccessKey(String),
    TokenKey(String),
    PublicKey(String),
    Issuer(String),
    Mapping { issuer: String, claim: String, is: String },
    Network { user: String, access: Option<u64> },
}

/// Tells a key from its replacement, and reveals no more of it than a signature does.
pub(crate) fn fingerprint(key: &[u8]) -> String {
    hex::encode(&keyed(key).chain_update("fingerprint").finalize().into_bytes()[..8])
}

impl Gate {
    /// The entries by which this gate has admitted a request.
    pub fn trust(&self, grant: &Grant, head: &Head<'_>, peer: IpAddr) -> Trust {
        let name = grant.principal().name().to_owned();
        let users = Vec::from_iter(grant.groups().map(str::to_owned));
        let mut entries = self.entries(&name, &users, peer);
        match grant.principal() {
            Principal::Public | Principal::User { .. } => entries.clear(),
            Principal::Anonymous => entries.retain(|entry| *entry == Entry::NoAuthentication),
            Principal::AccessKey(_) => entries.retain(|entry| matches!(entry, Entry::AccessKey(_))),
            Principal::Subject(_) if grant.token().is_none() => {
                entries.retain(|entry| matches!(entry, Entry::Network { .. }));
            }
            Principal::Subject(_) => retain_signer(&mut entries, grant, head),
        }
        Trust { name, peer, entries, users }
    }

    /// Whether this gate has all the entries that admitted a caller.
    pub fn upholds(&self, trust: &Trust) -> bool {
        trust.entries.is_subset(&self.entries(&trust.name, &trust.users, trust.peer))
    }

    /// The entries that could admit a caller with these names and this address.
    fn entries(&self, name: &str, users: &[String], peer: IpAddr) -> BTreeSet<Entry> {
        let Kind::Checked(gate) = &self.kind else { return [Entry::NoAuthentication].into() };
        let key = gate.keys.configured(name).map(|secret| Entry::AccessKey(fingerprint(secret.expose())));
        let tokens = gate.tokens.as_ref().map(|tokens| Entry::TokenKey(fingerprint(tokens.key.expose())));
        let names = users.iter().map(String::as_str).chain([name]);
        let issuers =
            names.flat_map(|name| gate.issuers.iter().flat_map(move |issuers| issuers.entries(name)));
        issuers.chain(key).chain(tokens).chain(gate.exempt.entry(peer)).collect()
    }
}

/// Keeps the entries that may have verified the request's token, or the token behind its session.
fn retain_signer(entries: &mut BTreeSet<Entry>, grant: &Grant, head: &Head<'_>) {
    if let Some(session) = grant.session().filter(|session| !session.identity.is_empty()) {
        let is_provider = |issuer: &str| session.identity.ends_with(&format!(" at {issuer}"));
        return entries.retain(|entry| matches!(entry, Entry::Mapping { issuer, .. } if is_provider(issuer)));
    }
    let is_of_own_token = |session: &str| {
        Terms::read(session).is_ok_and(|terms| matches!(terms.source, Source::Token { is_own: true, .. }))
    };
    let is_own = match Presented::of(head) {
        Ok(Presented::Token(token))
            if Signed::parse(token).is_ok_and(|token| TokenIssuers::is_for(&token)) =>
        {
            return match token_issuer(token).and_then(|issuer| entries.take(&Entry::Issuer(issuer))) {
                Some(issuer) => *entries = [issuer].into(),
                None => entries.retain(|entry| matches!(entry, Entry::PublicKey(_))),
            };
        }
        Ok(Presented::Token(_)) => true,
        Ok(Presented::Header(_, session)) => session.is_some_and(is_of_own_token),
        Ok(Presented::Query) | Err(_) => token_in_query(head.query).as_deref().is_some_and(is_of_own_token),
    };
    entries.retain(|entry| match is_own {
        true => matches!(entry, Entry::TokenKey(_)),
        // A session does not name its token's issuer.
        false => matches!(entry, Entry::Issuer(_) | Entry::PublicKey(_)),
    });
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use serde_json::json;
    use weir_http::{HeaderSlots, parse_head};
    use weir_types::{Access, tagged};

    use super::*;
    use crate::rights::Rights;
    use crate::session::TokenRights;
    use crate::{BodyRule, Credentials, Mapping, Provider, Secret, Session, TrustedNetwork};

    const SETTINGS: [&str; 9] = ["id", "secret", "token", "pem", "issuer", "idp", "group", "network", "user"];

    /// A gate in which one setting is replaced or removed.
    fn gate(changed: &str) -> Gate {
        let value = |name: &str| if name == changed { "other".to_owned() } else { name.to_owned() };
        let access_keys = vec![(value("id"), Secret::new(value("secret")))];
        let token_key = Some(Secret::new(value("token").repeat(16)));
        let users =
            vec![Mapping { claim: "groups".into(), is: value("group"), and: [].into(), user: "user".into() }];
        let providers = vec![Provider { issuer: value("idp"), users, ..Provider::default() }];
        let pem = (changed != "pem").then_some(&include_bytes!("../../tests/keys/issuer.pub")[..]);
        let network = if changed == "network" { "::2/128" } else { "::1/128" };
        Gate::new(Credentials { access_keys, token_key })
            .unwrap()
            .with_issuers(TokenIssuers::new(vec![value("issuer")], Vec::new(), pem, providers).unwrap())
            .with_exempt(vec![TrustedNetwork::new(network, &value("user"), None).unwrap()], Vec::new(), [])
    }

    #[test]
    fn a_caller_depends_only_on_the_settings_that_admitted_it() {
        let grant = |principal| Grant::new(principal, Rights::Everywhere(Access::ALL), BodyRule::Plain);
        let subject = || grant(Principal::Subject("user".into()));
        let bearer = || subject().with_token(Some([0; 32]));
        let session =
            |identity: &str| Session { name: "s".into(), identity: identity.into(), ..Session::default() };
        let token = |alg, iss| {
            let parts = [json!({"alg": alg}), json!({"sub": "user", "exp": 1, "iss": iss}), json!(0)];
            format!("Bearer {}", parts.map(|part| BASE64.encode(part.to_string())).join("."))
        };
        let signed = |is_own| {
            let rights = TokenRights::Everywhere(Access::ALL);
            let source = Source::Token { subject: "user".into(), digest: [0; 32], is_own, rights };
            let token = Terms { nonce: [0; 8], source, session: session("") }.token().unwrap();
            format!("AWS4-HMAC-SHA256 x\r\nX-Amz-Security-Token: {token}")
        };
        for (grant, authorization, expected) in [
            (grant(Principal::AccessKey("id".into())), String::new(), "id secret"),
            (grant(Principal::User { name: "user".into(), key: "K".into() }), String::new(), ""),
            (subject(), String::new(), "network user"),
            (bearer(), token("HS256", "issuer"), "token"),
            (bearer(), token("RS256", "issuer"), "issuer"),
            (bearer(), token("RS256", "unlisted"), "pem"),
            (bearer().in_session(Some(session("ann at idp").into())), signed(false), "idp group"),
            (bearer(), signed(true), "token"),
            (bearer(), signed(false), "pem issuer"),
        ] {
            let request = format!("GET / HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n\r\n");
            let mut slots = HeaderSlots::default();
            let (head, _) = parse_head(request.as_bytes(), &mut slots).unwrap().unwrap();
            let trust = gate("").trust(&grant, &head, "::1".parse().unwrap());
            let needed = Vec::from_iter(SETTINGS.into_iter().filter(|name| !gate(name).upholds(&trust)));
            assert_eq!(needed.join(" "), expected, "{trust:?}");
        }
    }

    #[test]
    fn stored_names_and_fingerprints_stay() {
        let written = json!({"name": "n", "peer": "::1", "users": ["g"], "entries": [
            "NoAuthentication", {"AccessKey": "a"}, {"TokenKey": "t"}, {"PublicKey": "p"}, {"Issuer": "i"},
            {"Mapping": {"issuer": "i", "claim": "c", "is": "v"}}, {"Network": {"user": "u", "access": 1}},
        ]});
        assert_eq!(json!(tagged::decode::<Trust>(&tagged::encode(&written).unwrap()).unwrap()), written);
        assert_eq!(fingerprint(b"key"), "8683ad46979ffe4f");
    }
}
