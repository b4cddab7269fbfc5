//! The definition of a transformer (ETL).

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Which program transforms objects, and how (AIS: ETL init message).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtlSpec {
    /// Its name.
    pub name: String,
    /// How an HTTP server gets the objects.
    pub communication: EtlCommunication,
    /// How long it may take to start.
    pub start_max: Duration,
    /// How long it may take for one object.
    pub object_max: Duration,
    /// The container image that the user named. Each node's configuration says what runs instead.
    pub image: String,
    /// The command to run. If empty, the node's configuration supplies it.
    pub command: Vec<String>,
    /// Arguments that follow the command which the node supplies.
    pub args: Vec<String>,
    /// Variables of its environment.
    pub env: Vec<(String, String)>,
    /// Working directory. If empty, the node's configuration supplies it.
    pub dir: String,
    /// Port of an HTTP server.
    pub port: u16,
    /// Path under which an HTTP server says that it is ready.
    pub health: String,
    /// Memory limit in bytes, if the user sets one.
    pub memory_bytes: Option<u64>,
}

/// How an HTTP server gets the objects (AIS: communication type).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum EtlCommunication {
    /// In the body of a request.
    #[default]
    Push,
    /// The server requests each object itself.
    Pull,
    /// Over a WebSocket.
    WebSocket,
}

impl EtlCommunication {
    /// Reads AIS's name, with or without `://`.
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text.strip_suffix("://").unwrap_or(text) {
            "hpush" | "" => Self::Push,
            "hpull" => Self::Pull,
            "ws" => Self::WebSocket,
            _ => return None,
        })
    }
}

impl Default for EtlSpec {
    fn default() -> Self {
        Self {
            name: String::new(),
            communication: EtlCommunication::default(),
            start_max: Duration::ZERO,
            object_max: Duration::ZERO,
            image: String::new(),
            command: Vec::new(),
            args: Vec::new(),
            env: Vec::new(),
            dir: String::new(),
            port: Self::PORT,
            health: Self::HEALTH.into(),
            memory_bytes: None,
        }
    }
}

impl EtlSpec {
    /// Port of a server, unless the definition names another.
    pub const PORT: u16 = 8000;
    /// Path of a server's health check, unless the definition names another.
    pub const HEALTH: &str = "/health";

    /// The value of a variable.
    pub fn var(&self, name: &str) -> Option<&str> {
        self.env.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// A transformer that a target should have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtlWanted {
    /// Its definition.
    pub spec: EtlSpec,
    /// ID of its latest run.
    pub run: String,
    /// Whether its processes should run. If not, only its log is kept.
    pub is_active: bool,
}

/// The state of a transformer on one target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EtlState {
    /// It is starting, for the first time or again.
    Starting,
    /// It takes objects.
    Ready,
    /// It has ended for good: the reason, and the end of its log.
    Failed(String),
}

/// A transformer on one target.
#[derive(Clone, PartialEq, Debug)]
pub struct EtlFacts {
    /// Its name.
    pub name: String,
    /// ID of its run.
    pub run: String,
    /// Its state.
    pub state: EtlState,
    /// Processor cores in use.
    pub cores: f64,
    /// Memory in use.
    pub memory_bytes: u64,
    /// Objects transformed in this run, with their bytes before and after.
    pub done: EtlCounts,
}

/// Numbers of objects and bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EtlCounts {
    /// Objects.
    pub objects: u64,
    /// Bytes of the objects.
    pub in_bytes: u64,
    /// Bytes of the results.
    pub out_bytes: u64,
}

/// An object that was not transformed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtlObjectError {
    /// The object, as in `ais://bucket/name`.
    pub object: String,
    /// The reason.
    pub text: String,
    /// HTTP status of such an error.
    pub status: u16,
}
