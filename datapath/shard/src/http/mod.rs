//! HTTP messages: requests, their bodies, and responses.

pub mod admission;
pub mod answer;
pub mod audit;
pub mod body;
pub mod fields;
pub mod ids;
pub mod request;
pub mod streamed;
