//! Users with their keys, tokens and rate limits, and the quotas of buckets.

use weir_ais::{
    KeyJson, KeyMsg, NewKeyJson, QuotaJson, QuotaMsg, RateJson, RateMsg, Right, RotateMsg, TokenList,
    UserJson, UserMsg,
};

use super::{Json, escaped};
use crate::{Client, Method, Request, Result};

impl Client {
    /// All users with their keys.
    pub fn users(&self) -> Result<Vec<Json<UserJson<Json<KeyJson>>>>> {
        self.json(&Request::new(Method::Get, "/v1/users"))
    }

    /// Adds a user.
    pub fn add_user(&self, name: &str, rights: &[Right]) -> Result<()> {
        self.execute(&user(Method::Post, name).json(&UserMsg { rights: rights.to_vec() }))
    }

    /// Replaces a user's permissions.
    pub fn set_user(&self, name: &str, rights: &[Right]) -> Result<()> {
        self.execute(&user(Method::Put, name).json(&UserMsg { rights: rights.to_vec() }))
    }

    /// Removes a user with all keys.
    pub fn remove_user(&self, name: &str) -> Result<()> {
        self.execute(&user(Method::Delete, name))
    }

    /// The names of the blocked users and people.
    pub fn blocked(&self) -> Result<Vec<String>> {
        self.json(&Request::new(Method::Get, "/v1/blocked"))
    }

    /// Blocks or unblocks a user or a person.
    pub fn set_blocked(&self, name: &str, is_blocked: bool) -> Result<()> {
        let method = if is_blocked { Method::Put } else { Method::Delete };
        self.execute(&Request::new(method, format!("/v1/blocked/{}", escaped(name))))
    }

    /// The caller's self-service keys.
    pub fn own_keys(&self) -> Result<Vec<Json<KeyJson>>> {
        self.json(&Request::new(Method::Get, "/v1/keys"))
    }

    /// Creates or imports an access key.
    pub fn create_key(&self, message: &KeyMsg) -> Result<Json<NewKeyJson>> {
        self.json(&Request::new(Method::Post, "/v1/keys").json(message))
    }

    /// Creates a replacement for a key.
    pub fn rotate_key(&self, id: &str, message: &RotateMsg) -> Result<Json<NewKeyJson>> {
        self.json(&key(Method::Post, id).json(message))
    }

    /// Revokes a key.
    pub fn revoke_key(&self, id: &str) -> Result<()> {
        self.execute(&key(Method::Delete, id))
    }

    /// Revokes bearer tokens. Fails afterwards if one of them is no token of the cluster.
    pub fn revoke_tokens(&self, tokens: &[String]) -> Result<()> {
        self.execute(
            &Request::new(Method::Delete, "/v1/tokens")
                .json(&TokenList { tokens: tokens.to_vec(), verify: true }),
        )
    }

    /// All rate limits.
    pub fn rates(&self) -> Result<Vec<Json<RateJson>>> {
        self.json(&Request::new(Method::Get, "/v1/rates"))
    }

    /// Sets or removes a user's rate limit.
    pub fn set_rate(&self, rate: &RateMsg) -> Result<()> {
        self.execute(&Request::new(Method::Put, "/v1/rates").json(rate))
    }

    /// All quotas with their usage.
    pub fn quotas(&self) -> Result<Vec<Json<QuotaJson>>> {
        self.json(&Request::new(Method::Get, "/v1/quotas"))
    }

    /// Sets or removes a bucket's quota.
    pub fn set_quota(&self, quota: &QuotaMsg) -> Result<()> {
        self.execute(&Request::new(Method::Put, "/v1/quotas").json(quota))
    }
}

fn user(method: Method, name: &str) -> Request<'static> {
    Request::new(method, format!("/v1/users/{}", escaped(name)))
}

fn key(method: Method, id: &str) -> Request<'static> {
    Request::new(method, format!("/v1/keys/{}", escaped(id)))
}
