//! Reads the conditions of a statement.

use std::net::IpAddr;

use weir_types::policy::{Condition, Key, Test};

use super::json::Json;
use super::{Read, pattern};
use crate::dates::parse_any_date;

/// The header fields of the S3 API that conditions can test, each as `s3:NAME`.
const S3_FIELDS: [&str; 15] = [
    "if-match",
    "if-none-match",
    "x-amz-acl",
    "x-amz-content-sha256",
    "x-amz-copy-source",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-metadata-directive",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
];

pub(super) fn read(json: &Json) -> Read<Vec<Condition>> {
    let mut conditions = Vec::new();
    for (operator, keys) in json.members("Condition")? {
        for (name, values) in keys.members(operator)? {
            conditions.push(condition(operator, name, &values.texts(name)?)?);
        }
    }
    Ok(conditions)
}

fn condition(operator: &str, name: &str, values: &[&str]) -> Read<Condition> {
    // AWS's guide denies old versions of TLS in this way. A node accepts no such connection.
    if name.eq_ignore_ascii_case("s3:TlsVersion") && operator == "NumericLessThan" && values == ["1.2"] {
        let (key, test) = (Key::TlsVersion, Test::Always(false));
        return Ok(Condition { key, test, is_negated: false, of_all: false, if_absent: false });
    }
    // The same guide exempts the services of AWS from a denial of plain HTTP. No caller here is one.
    if name.eq_ignore_ascii_case("aws:PrincipalIsAWSService") && operator == "Bool" && values.len() == 1 {
        let (key, test) = (Key::PrincipalIsService, Test::Always(!flag(values[0])?));
        return Ok(Condition { key, test, is_negated: false, of_all: false, if_absent: false });
    }
    let (set, base) = operator.split_once(':').unwrap_or(("", operator));
    let (base, if_exists) = base.strip_suffix("IfExists").map_or((base, false), |base| (base, true));
    let is_negated = matches!(
        base,
        "StringNotEquals"
            | "StringNotEqualsIgnoreCase"
            | "StringNotLike"
            | "NumericNotEquals"
            | "DateNotEquals"
            | "NotIpAddress"
    );
    let unknown = || format!("the operator {operator:?} is not known");
    let (of_all, mut if_absent) = match set {
        "" => (false, if_exists || is_negated),
        "ForAnyValue" => (false, if_exists),
        "ForAllValues" => (true, true),
        _ => return Err(unknown()),
    };
    let key = key(name).ok_or_else(|| format!("the condition key {name:?} is not known"))?;
    let is_number = key == Key::Time || key == Key::Parameter("max-keys".into());
    let test = match if is_negated { base.replacen("Not", "", 1) } else { base.to_owned() }.as_str() {
        "Null" if operator == "Null" && values.len() == 1 => {
            if_absent = flag(values[0])?;
            Test::Always(!if_absent)
        }
        "StringEquals" if key != Key::Time => Test::Matches(each(values, |value| pattern(value, false))?),
        "StringLike" if key != Key::Time => Test::Matches(each(values, |value| pattern(value, true))?),
        "StringEqualsIgnoreCase" if !values.iter().any(|value| value.contains("${")) => {
            Test::InLowerCase(values.iter().map(|value| value.to_lowercase()).collect())
        }
        "Bool" if key == Key::SecureTransport || key == Key::CreatesObject => {
            Test::InLowerCase(each(values, |value| Ok(flag(value)?.to_string()))?)
        }
        "IpAddress" if key == Key::SourceIp => Test::InNetwork(each(values, network)?),
        other
            if is_number
                && let Some(order) = other.strip_prefix("Numeric").or(other.strip_prefix("Date")) =>
        {
            Test::Within(each(values, |value| bounds(order, number(value)?).ok_or_else(unknown))?)
        }
        _ => return Err(format!("the operator {operator:?} is not known for {name} and these values")),
    };
    Ok(Condition { key, test, is_negated, of_all, if_absent })
}

fn each<T>(values: &[&str], read: impl Fn(&str) -> Read<T>) -> Read<Vec<T>> {
    values.iter().map(|value| read(value)).collect()
}

/// The names of keys may have any case.
fn key(name: &str) -> Option<Key> {
    let (name, tag) = name.split_once('/').map_or((name, None), |(name, tag)| (name, Some(tag.to_owned())));
    Some(match (name.to_ascii_lowercase().as_str(), tag) {
        ("s3:existingobjecttag", Some(tag)) => Key::ObjectTag(tag),
        ("s3:requestobjecttag", Some(tag)) => Key::RequestTag(tag),
        (_, Some(_)) => return None,
        ("s3:requestobjecttagkeys", _) => Key::RequestTagKeys,
        ("aws:sourceip", _) => Key::SourceIp,
        ("aws:securetransport", _) => Key::SecureTransport,
        ("aws:username", _) => Key::UserName,
        ("aws:currenttime" | "aws:epochtime", _) => Key::Time,
        ("aws:referer", _) => Key::Field("referer".into()),
        ("aws:useragent", _) => Key::Field("user-agent".into()),
        ("s3:objectcreationoperation", _) => Key::CreatesObject,
        ("s3:prefix", _) => Key::Prefix,
        ("s3:delimiter", _) => Key::Parameter("delimiter".into()),
        ("s3:max-keys", _) => Key::Parameter("max-keys".into()),
        ("s3:versionid", _) => Key::Parameter("versionId".into()),
        (other, _) => {
            Key::S3Field(other.strip_prefix("s3:").filter(|field| S3_FIELDS.contains(field))?.into())
        }
    })
}

fn flag(value: &str) -> Read<bool> {
    value.to_ascii_lowercase().parse().map_err(|_| format!("{value:?}: expected true or false"))
}

/// A whole number, or a time as seconds since 1970.
fn number(value: &str) -> Read<i64> {
    let time =
        || parse_any_date(value).or_else(|| parse_any_date(&format!("{value}T00:00:00Z")))?.try_into().ok();
    value
        .parse()
        .ok()
        .or_else(time)
        .ok_or_else(|| format!("{value:?}: expected a whole number, or a time as 2030-01-31T00:00:00Z"))
}

fn bounds(order: &str, number: i64) -> Option<(i64, i64)> {
    Some(match order {
        "Equals" => (number, number),
        "LessThan" => (i64::MIN, number.saturating_sub(1)),
        "LessThanEquals" => (i64::MIN, number),
        "GreaterThan" => (number.saturating_add(1), i64::MAX),
        "GreaterThanEquals" => (number, i64::MAX),
        _ => return None,
    })
}

fn network(value: &str) -> Read<(IpAddr, u8)> {
    let read = || {
        let (address, bits) =
            value.split_once('/').map_or((value, None), |(address, bits)| (address, Some(bits)));
        let address: IpAddr = address.parse().ok()?;
        let most = if address.is_ipv4() { 32 } else { 128 };
        Some((address, bits.map_or(Some(most), |bits| bits.parse().ok().filter(|bits| *bits <= most))?))
    };
    read().ok_or_else(|| format!("{value:?}: expected an address, or a network as 10.0.0.0/8"))
}
