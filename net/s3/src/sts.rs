//! The calls of AWS's Security Token Service: their parameters, and the XML of their answers (STS API reference, 2011-06-15).

use weir_http::query_pairs;
use weir_types::limits::{SESSION_SECONDS_MAX, SESSION_SECONDS_MIN};
use weir_types::policy::Policy;

use crate::dates::iso8601;
use crate::request::RequestHead;
use crate::xml::Writer;

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";
/// The account in the names of callers. The cluster is the only one.
const ACCOUNT: &str = "000000000000";
/// The length of a session for which the caller states none, in seconds.
const SECONDS_USUAL: u64 = 3600;
/// Length of a session's name, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Parameters without effect.
const WITHOUT_EFFECT: [&str; 4] = ["Version", "RoleArn", "ExternalId", "ProviderId"];
/// The beginnings of further ones. Session tags cannot restrict a session, because no policy can test them.
const PREFIXES_WITHOUT_EFFECT: [&str; 3] = ["X-Amz-", "Tags.member.", "TransitiveTagKeys.member."];

/// Whether a request is for STS. S3 has no such request for its root.
pub fn claims<H: RequestHead + ?Sized>(head: &H) -> bool {
    let has_action = || query_pairs(head.query()).flatten().any(|(name, _)| name == "Action");
    matches!(head.path(), "/" | "/s3" | "/s3/")
        && (head.method() == "POST" || head.method() == "GET" && has_action())
}

/// A call.
#[derive(PartialEq, Eq)]
pub enum Call {
    /// `AssumeRole`.
    AssumeRole(Wish),
    /// `AssumeRoleWithWebIdentity`, with its token.
    WithWebIdentity(Wish, String),
    /// `GetSessionToken`.
    GetSessionToken(Wish),
    /// `GetFederationToken`.
    GetFederationToken(Wish),
    /// `GetCallerIdentity`.
    GetCallerIdentity,
}

/// The session that a caller asks for.
#[derive(Debug, PartialEq, Eq)]
pub struct Wish {
    /// Its name in the audit log.
    pub name: String,
    /// Its length in seconds.
    pub seconds: u64,
    /// The policy that limits it.
    pub policy: Option<Policy>,
    /// The last part of `RoleArn`.
    pub role: Option<String>,
    /// The party for which the caller says it acts.
    pub source_identity: Option<String>,
}

/// A new session, as its answer shows it.
pub struct Made<'m> {
    /// The user whose rights it has.
    pub user: &'m str,
    /// The access key ID, the secret key and the session token.
    pub key: [&'m str; 3],
    /// When it ends, in seconds since 1970.
    pub ends: u64,
    /// The subject, the issuer and the audience of a web identity.
    pub web_identity: Option<[&'m str; 3]>,
    /// Its source identity.
    pub source_identity: Option<&'m str>,
}

/// A refused call.
#[derive(Debug, PartialEq, Eq)]
pub struct StsError {
    /// HTTP status.
    pub status: u16,
    /// The code of STS.
    pub code: &'static str,
    /// The cause.
    pub message: String,
}

impl StsError {
    /// A call with a parameter that is not valid.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self { status: 400, code: "ValidationError", message: message.into() }
    }

    /// The body of its answer.
    pub fn xml(&self, request_id: &str) -> Vec<u8> {
        let mut xml = Writer::within("ErrorResponse", NAMESPACE);
        xml.element("Error", |xml| {
            xml.text("Type", "Sender");
            xml.text("Code", self.code);
            xml.text("Message", &self.message);
        });
        xml.text("RequestId", request_id);
        xml.finish()
    }
}

/// The parameters that the parser has not taken yet.
struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Some clients send empty values for the options that they do not use.
    fn take(&mut self, name: &str) -> Option<String> {
        let at = self.0.iter().position(|(known, _)| known == name)?;
        Some(self.0.remove(at).1).filter(|value| !value.is_empty())
    }

    /// Takes a parameter that becomes a name in the audit log.
    fn name(&mut self, parameter: &str) -> Result<Option<String>, StsError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
        match self.take(parameter) {
            Some(name) if name.len() > NAME_BYTES_MAX || !name.bytes().all(is_plain) => {
                Err(StsError::invalid(format!(
                    "{parameter} {name:.80?}: expected at most {NAME_BYTES_MAX} letters, digits and _+=,.@-"
                )))
            }
            name => Ok(name),
        }
    }

    /// As in AWS, a federated user has no permissions without a policy.
    fn federated(&mut self) -> Result<Wish, StsError> {
        let name = self.name("Name")?.ok_or_else(|| StsError::invalid("expected Name"))?;
        let wish = self.wish(SESSION_SECONDS_MAX)?;
        let nothing = Policy { text: String::new(), bucket: String::new(), statements: Vec::new() };
        Ok(Wish { name, policy: wish.policy.or(Some(nothing)), ..wish })
    }

    fn wish(&mut self, default_seconds: u64) -> Result<Wish, StsError> {
        let name = self.name("RoleSessionName")?.unwrap_or_else(|| "session".into());
        // A caller whose template came out empty must not hand out all its permissions.
        if self.0.iter().any(|(name, value)| name == "Policy" && value.is_empty()) {
            return Err(StsError::invalid(
                "Policy is empty: leave it out for a session with all permissions",
            ));
        }
        // MinIO's clients ask for days. The answer says when the session ends, so a shorter one does no harm.
        let seconds = match self.take("DurationSeconds") {
            None => default_seconds,
            Some(text) => {
                text.parse().ok().filter(|asked| *asked >= SESSION_SECONDS_MIN).ok_or_else(|| {
                    StsError::invalid(format!(
                        "DurationSeconds {text:.20?}: expected at least {SESSION_SECONDS_MIN}"
                    ))
                })?
            }
        };
        let policy =
            self.take("Policy").map(|text| crate::policy::session::parse(&text)).transpose().map_err(
                |why| StsError {
                    status: 400,
                    code: "MalformedPolicyDocument",
                    message: format!("the policy is refused: {why:.400}"),
                },
            )?;
        let role = self.take("RoleArn").and_then(|arn| Some(arn.rsplit_once('/')?.1.to_owned()));
        let source_identity = self.name("SourceIdentity")?;
        Ok(Wish { name, seconds: seconds.min(SESSION_SECONDS_MAX), policy, role, source_identity })
    }
}

impl Call {
    /// Reads the parameters of the query and of the body. Any other parameter is refused, because its sender may count on
    /// it to limit the session.
    pub fn parse(query: &str, body: &[u8]) -> Result<Self, StsError> {
        let unreadable =
            || StsError::invalid("expected parameters as application/x-www-form-urlencoded, in UTF-8");
        let pairs =
            query_pairs(query).chain(query_pairs(std::str::from_utf8(body).map_err(|_| unreadable())?));
        let pairs = pairs.map(|pair| pair.map(|(name, value)| (name.into_owned(), value.into_owned())));
        let mut given = Parameters(pairs.collect::<Result<_, _>>().map_err(|_| unreadable())?);
        let call = match given.take("Action").unwrap_or_default().as_str() {
            "AssumeRole" => Self::AssumeRole(given.wish(SECONDS_USUAL)?),
            "AssumeRoleWithWebIdentity" => {
                let token = given
                    .take("WebIdentityToken")
                    .ok_or_else(|| StsError::invalid("expected WebIdentityToken"))?;
                // Clients send the content of a file, which may end with a line break.
                Self::WithWebIdentity(given.wish(SECONDS_USUAL)?, token.trim().to_owned())
            }
            "GetSessionToken" => Self::GetSessionToken(given.wish(SECONDS_USUAL)?),
            "GetFederationToken" => Self::GetFederationToken(given.federated()?),
            "GetCallerIdentity" => Self::GetCallerIdentity,
            other => {
                let known = "AssumeRole, AssumeRoleWithWebIdentity, GetSessionToken, GetFederationToken or GetCallerIdentity";
                let message = format!("Action {other:.80?}: expected {known}");
                return Err(StsError { status: 400, code: "InvalidAction", message });
            }
        };
        let is_idle = |(name, value): &(String, String)| {
            value.is_empty()
                || WITHOUT_EFFECT.contains(&name.as_str())
                || PREFIXES_WITHOUT_EFFECT.iter().any(|prefix| name.starts_with(prefix))
        };
        match given.0.iter().find(|pair| !is_idle(pair)) {
            Some((name, _)) => {
                Err(StsError::invalid(format!("the parameter {name:.80?} is not supported, or came twice")))
            }
            None => Ok(call),
        }
    }

    /// The names of the action, and of the two outer elements of its answer.
    fn names(&self) -> [&'static str; 3] {
        macro_rules! names {
            ($action:literal) => {
                [$action, concat!($action, "Response"), concat!($action, "Result")]
            };
        }
        match self {
            Self::AssumeRole(_) => names!("AssumeRole"),
            Self::WithWebIdentity(..) => names!("AssumeRoleWithWebIdentity"),
            Self::GetSessionToken(_) => names!("GetSessionToken"),
            Self::GetFederationToken(_) => names!("GetFederationToken"),
            Self::GetCallerIdentity => names!("GetCallerIdentity"),
        }
    }

    /// The name of its action.
    pub fn name(&self) -> &'static str {
        self.names()[0]
    }

    /// The session that it asks for.
    pub fn wish(&self) -> Option<&Wish> {
        match self {
            Self::AssumeRole(wish)
            | Self::WithWebIdentity(wish, _)
            | Self::GetSessionToken(wish)
            | Self::GetFederationToken(wish) => Some(wish),
            Self::GetCallerIdentity => None,
        }
    }

    /// The answer with a new session.
    pub fn session_xml(&self, made: &Made<'_>, request_id: &str) -> Vec<u8> {
        self.answer(request_id, |xml| {
            xml.element("Credentials", |xml| {
                for (name, text) in
                    ["AccessKeyId", "SecretAccessKey", "SessionToken"].into_iter().zip(made.key)
                {
                    xml.text(name, text);
                }
                // Some clients read the time only without a fraction.
                xml.text(
                    "Expiration",
                    &iso8601(made.ends.saturating_mul(1_000_000_000)).replace(".000Z", "Z"),
                );
            });
            let names = ["SubjectFromWebIdentityToken", "Provider", "Audience"];
            for (name, text) in names.into_iter().zip(made.web_identity.into_iter().flatten()) {
                xml.text(name, text);
            }
            if let Some(source) = made.source_identity {
                xml.text("SourceIdentity", source);
            }
            if let Self::GetFederationToken(Wish { name, .. }) = self {
                xml.element("FederatedUser", |xml| {
                    xml.text("Arn", &format!("arn:aws:sts::{ACCOUNT}:federated-user/{name}"));
                    xml.text("FederatedUserId", &format!("{ACCOUNT}:{name}"));
                });
            }
            if let Self::AssumeRole(wish) | Self::WithWebIdentity(wish, _) = self {
                let (arn, id) = identity(made.user, Some(&wish.name));
                xml.element("AssumedRoleUser", |xml| {
                    xml.text("Arn", &arn);
                    xml.text("AssumedRoleId", &id);
                });
            }
        })
    }

    /// The answer that names the caller: a user, and its session if it has one.
    pub fn identity_xml(&self, user: &str, session: Option<&str>, request_id: &str) -> Vec<u8> {
        let (arn, id) = identity(user, session);
        self.answer(request_id, |xml| {
            xml.text("Arn", &arn);
            xml.text("UserId", &id);
            xml.text("Account", ACCOUNT);
        })
    }

    fn answer(&self, request_id: &str, result: impl FnOnce(&mut Writer)) -> Vec<u8> {
        let [_, outer, inner] = self.names();
        let mut xml = Writer::within(outer, NAMESPACE);
        xml.element(inner, result);
        xml.element("ResponseMetadata", |xml| xml.text("RequestId", request_id));
        xml.finish()
    }
}

/// The ARN and the ID of a caller.
fn identity(user: &str, session: Option<&str>) -> (String, String) {
    match session {
        Some(name) => {
            (format!("arn:aws:sts::{ACCOUNT}:assumed-role/{user}/{name}"), format!("{user}:{name}"))
        }
        None => (format!("arn:aws:iam::{ACCOUNT}:user/{user}"), user.to_owned()),
    }
}
