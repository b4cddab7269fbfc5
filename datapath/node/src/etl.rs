//! The transformers (ETL) of this node, as its control core and the command line use them.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use serde_json::{Value, json};
use weir_ais::EtlMessage;
use weir_cluster::{EtlFacts, EtlObjectError, EtlStage, EtlWanted, Etls};
use weir_etl::{EtlConfig, Transformers, transform_local};
use weir_work::EtlHost;

use crate::NodeConfig;

/// Time slice of transformers. It is longer than the kernel's default of at most 3 ms, so a shard that wakes gets its
/// core at once.
const TIME_SLICE: Duration = Duration::from_millis(5);

/// The transformers, as the control core uses them.
pub(crate) struct Host(Transformers);

impl Host {
    /// `None` if the configuration allows none.
    pub(crate) fn new(transformers: &Transformers) -> Option<Self> {
        transformers.is_enabled().then(|| Self(transformers.clone()))
    }
}

impl EtlHost for Host {
    fn keep(&self, etls: &Etls) {
        self.0.keep(wanted(etls));
    }

    fn facts(&self) -> Vec<EtlFacts> {
        self.0.facts()
    }

    fn log(&self, name: &str) -> Vec<u8> {
        self.0.get(name).map(|running| running.log()).unwrap_or_default()
    }

    fn errors(&self, name: &str, job: &str) -> Vec<EtlObjectError> {
        self.0.get(name).map(|running| running.errors(job)).unwrap_or_default()
    }
}

/// The transformers that a target should have.
fn wanted(etls: &Etls) -> Vec<EtlWanted> {
    let wanted = etls.iter().filter_map(|(name, etl)| match EtlMessage::read(&etl.message) {
        Ok(message) => {
            let is_active = etl.stage != EtlStage::Aborted;
            Some(EtlWanted { spec: message.spec, run: etl.run.to_string(), is_active })
        }
        Err(error) => {
            tracing::error!("the definition of etl {name} cannot be read: {error}");
            None
        }
    });
    wanted.collect()
}

/// Prepares the transformers of a node.
pub(crate) fn transformers(config: &NodeConfig) -> Transformers {
    Transformers::new(config.etl.clone(), &config.dir.join("etl"), Path::new("/proc/self/exe"))
}

/// A transformer that is tried out on one file.
pub struct TryEtl<'t> {
    /// Its definition, in YAML or JSON.
    pub spec: &'t str,
    /// A node's configuration file. Only its section `[etl]` is used.
    pub config: Option<&'t Path>,
    /// Name of the object that the file stands for.
    pub name: &'t str,
    /// Arguments for the transformer.
    pub args: &'t str,
}

/// Transforms a file in the same sandbox as a node does. Returns the transformer's log.
pub fn try_etl(
    order: &TryEtl<'_>,
    input: impl Read + Send,
    output: &mut impl Write,
) -> (Vec<u8>, Result<(), String>) {
    let prepared = || {
        let message = EtlMessage::read_yaml(order.spec).map_err(|error| error.to_string())?;
        let config = match order.config {
            Some(path) => crate::read_config(path).map_err(|error| error.to_string())?.etl,
            None => of_shell(),
        };
        Ok::<_, String>((message.spec, EtlConfig { enable: true, ..config }))
    };
    let (spec, config) = match prepared() {
        Ok(prepared) => prepared,
        Err(error) => return (Vec::new(), Err(error)),
    };
    let dir = std::env::temp_dir().join(format!("weir-etl-{}", std::process::id()));
    let path = format!("local/{}", order.name);
    let program = Path::new("/proc/self/exe");
    let (log, done) = transform_local(spec, config, (&dir, program), (&path, order.args), input, output);
    let _ = std::fs::remove_dir_all(&dir);
    (log, done.map_err(|error| error.to_string()))
}

/// Settings for a trial run without a configuration. They allow any command, use the first `python3` in
/// `PATH` for every Python version, and use a WebAssembly runtime from `PATH`.
fn of_shell() -> EtlConfig {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let find = |name: &str| std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.exists());
    let versions = ["3.9", "3.10", "3.11", "3.12", "3.13", "3.14"].map(str::to_owned);
    let python = find("python3").and_then(|python| interpreter(&python)).into_iter();
    let python = python.flat_map(|python| versions.clone().map(|version| (version, python.clone())));
    let wasm = find("wasmtime").or_else(|| find("wasmer")).unwrap_or_default();
    EtlConfig { commands: true, python: python.collect(), wasm, ..EtlConfig::default() }
}

/// The real interpreter behind a `python3`. Version managers install wrapper scripts under that name, and
/// these need files that the sandbox lacks.
fn interpreter(python: &Path) -> Option<PathBuf> {
    let told = Command::new(python).args(["-c", "import sys; print(sys.executable)"]).output().ok()?;
    let path = String::from_utf8(told.stdout).ok()?;
    Some(PathBuf::from(path.trim())).filter(|path| path.is_absolute())
}

/// The definition of a transformer that is one file: functions in Python, or a WebAssembly program.
pub fn etl_of_code(name: &str, code: &[u8]) -> Value {
    let image = if code.starts_with(b"\0asm") { "local/wasm" } else { "local/python" };
    let code = base64::engine::general_purpose::STANDARD.encode(code);
    json!({ "name": name, "runtime": { "image": image, "env": [{ "name": "ETL_CODE", "value": code }] } })
}

/// Reads a definition in YAML or JSON, and returns it as AIS's API takes it.
pub fn etl_definition(text: &str) -> Result<Value, String> {
    EtlMessage::read_yaml(text).map(|message| message.document().clone()).map_err(|error| error.to_string())
}

/// Runs one step of a sandbox's setup in this process. Returns only on failure, with the error message.
pub fn enter_sandbox(stage: &str) -> String {
    // If this call fails, transformers still work, but requests wait a little longer for a core.
    let _ = weir_ring::sys::set_time_slice(TIME_SLICE);
    weir_etl::enter(stage)
}
