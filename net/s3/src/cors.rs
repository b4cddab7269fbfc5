//! CORS: the rules that let web pages of other sites use a bucket, and the header fields that they give an answer.
//!
//! A rule only lets a page send a request and read its answer. The request still needs a credential of its own.

use weir_types::CorsRule;
use weir_types::limits::{CORS_RULES_MAX, HEADERS_MAX};
use weir_xml::Element;

use crate::error::{Result, S3Code, S3Error};
use crate::request::RequestHead;
use crate::xml::{self, Shape, Writer, malformed};

const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];
const ELEMENTS: [&str; 6] =
    ["ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds"];

/// Header fields of an answer.
pub type Fields = Vec<(&'static str, String)>;

/// Reads a `CORSConfiguration`.
pub(crate) fn parse(body: &[u8]) -> Result<Vec<CorsRule>> {
    let root = xml::parse(body, "CORSConfiguration")?;
    root.expect_only(&["CORSRule"])?;
    root.expect_xml_characters()?;
    if !(1..=CORS_RULES_MAX).contains(&root.children.len()) {
        return Err(malformed(format!("expected 1 to {CORS_RULES_MAX} of CORSRule")));
    }
    root.children.iter().map(rule).collect()
}

fn rule(node: &Element) -> Result<CorsRule> {
    node.expect_only(&ELEMENTS)?;
    let texts = |name: &str, expected: &str, is_valid: fn(&str) -> bool| {
        let checked = |text: &str| match is_valid(text) {
            true => Ok(text.to_owned()),
            false => {
                Err(S3Error::new(S3Code::InvalidRequest, format!("{name} {text:.100?}: expected {expected}")))
            }
        };
        node.all(name).map(|child| checked(child.text.trim())).collect::<Result<Vec<_>>>()
    };
    let is_word = |text: &str| {
        !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic()) && text.matches('*').count() < 2
    };
    let seconds = |text: &str| text.trim().parse().map_err(|_| malformed("MaxAgeSeconds is not a number"));
    let rule = CorsRule {
        id: node.optional("ID").map(str::to_owned),
        origins: texts("AllowedOrigin", "a site as https://example.com, with at most one *", is_word)?,
        methods: texts("AllowedMethod", "GET, PUT, POST, DELETE or HEAD", |text| METHODS.contains(&text))?,
        headers: texts("AllowedHeader", "the name of a header, with at most one *", is_word)?,
        exposed: texts("ExposeHeader", "the name of a header", is_word)?,
        max_age: node.optional("MaxAgeSeconds").map(seconds).transpose()?,
    };
    match rule.origins.is_empty() || rule.methods.is_empty() {
        true => Err(malformed("a CORSRule needs an AllowedOrigin and an AllowedMethod")),
        false => Ok(rule),
    }
}

/// One sentence for each site that no browser sends. S3 accepts such sites.
pub(crate) fn doubts(rules: &[CorsRule]) -> Vec<String> {
    let is_never_sent = |origin: &&String| match origin.split_once("://") {
        // Browsers leave out the usual port.
        Some((scheme, host)) => {
            host.contains('/') || host.ends_with(if scheme == "https" { ":443" } else { ":80" })
        }
        None => origin.ends_with('/') || !origin.contains('*') && *origin != "null",
    };
    let odd = rules.iter().flat_map(|rule| &rule.origins).filter(is_never_sent);
    odd.map(|origin| {
        format!("the CORS origin {origin:.100?} matches no site: expected the form https://example.com")
    })
    .collect()
}

/// Writes a `CORSConfiguration`.
pub(crate) fn render(rules: &[CorsRule]) -> Vec<u8> {
    let mut w = Writer::new("CORSConfiguration");
    for rule in rules {
        w.element("CORSRule", |w| {
            w.optional("ID", rule.id.as_deref());
            for (name, texts) in
                ELEMENTS[1..].iter().zip([&rule.origins, &rule.methods, &rule.headers, &rule.exposed])
            {
                texts.iter().for_each(|text| w.text(name, text));
            }
            rule.max_age.iter().for_each(|seconds| w.value("MaxAgeSeconds", seconds));
        });
    }
    w.finish()
}

/// The fields of the answer to a preflight.
pub fn preflight<H: RequestHead + ?Sized>(rules: &[CorsRule], head: &H) -> Result<Fields> {
    let (Some(origin), Some(method)) = (head.header("origin"), head.header("access-control-request-method"))
    else {
        return Err(S3Error::new(
            S3Code::BadRequest,
            "a preflight needs the headers Origin and Access-Control-Request-Method",
        ));
    };
    let asked = head.header("access-control-request-headers").unwrap_or_default();
    let headers: Vec<&str> = asked.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    if headers.len() > HEADERS_MAX {
        let text = format!("the preflight names {} headers: a request may have {HEADERS_MAX}", headers.len());
        return Err(S3Error::new(S3Code::BadRequest, text));
    }
    let has_headers =
        |rule: &&CorsRule| headers.iter().all(|name| rule.headers.iter().any(|allowed| fits(allowed, name)));
    let Some(rule) = rules.iter().filter(|rule| allows(rule, origin, method)).find(has_headers) else {
        let text = "no CORS rule of the bucket allows this site with this method and these headers: see `weir bucket cors`";
        return Err(S3Error::new(S3Code::AccessForbidden, text));
    };
    let mut fields = of_rule(rule, origin, method);
    fields.extend((!headers.is_empty()).then(|| ("Access-Control-Allow-Headers", headers.join(", "))));
    fields.extend(rule.max_age.map(|seconds| ("Access-Control-Max-Age", seconds.to_string())));
    fields.push(("Vary", "Origin, Access-Control-Request-Method, Access-Control-Request-Headers".into()));
    Ok(fields)
}

/// The fields of every answer to any other request, also of a refusal.
pub fn fields<H: RequestHead + ?Sized>(rules: &[CorsRule], head: &H) -> Fields {
    let of_origin = |origin| {
        let rule = rules.iter().find(|rule| allows(rule, origin, head.method()))?;
        Some(of_rule(rule, origin, head.method()))
    };
    let mut fields = head.header("origin").and_then(of_origin).unwrap_or_default();
    // Also without `Origin`: a browser must not take the answer for an image for that of a script's request.
    fields.extend((!rules.is_empty()).then(|| ("Vary", "Origin".into())));
    fields
}

fn allows(rule: &CorsRule, origin: &str, method: &str) -> bool {
    rule.methods.iter().any(|allowed| allowed == method)
        && rule.origins.iter().any(|allowed| fits(allowed, origin))
}

fn of_rule(rule: &CorsRule, origin: &str, method: &str) -> Fields {
    let mut fields = match rule.origins.iter().any(|allowed| allowed == "*") {
        true => vec![("Access-Control-Allow-Origin", "*".into())],
        false => vec![
            ("Access-Control-Allow-Origin", origin.into()),
            ("Access-Control-Allow-Credentials", "true".into()),
        ],
    };
    fields.push(("Access-Control-Allow-Methods", method.into()));
    fields.extend(
        (!rule.exposed.is_empty()).then(|| ("Access-Control-Expose-Headers", rule.exposed.join(", "))),
    );
    fields
}

/// Whether a text fits a pattern with at most one `*`, in any case.
fn fits(pattern: &str, text: &str) -> bool {
    let Some((start, end)) = pattern.split_once('*') else { return pattern.eq_ignore_ascii_case(text) };
    let Some((head, rest)) = text.as_bytes().split_at_checked(start.len()) else { return false };
    let tail = rest.len().checked_sub(end.len()).map(|at| &rest[at..]);
    head.eq_ignore_ascii_case(start.as_bytes())
        && tail.is_some_and(|tail| tail.eq_ignore_ascii_case(end.as_bytes()))
}
