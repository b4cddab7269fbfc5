//! The module `weir._native`, a thin binding of `weir-client`. `weir/_native.pyi` documents its calls.

mod buffer;
mod bulk;
mod call;
mod client;
mod dataset;
mod route;

#[pyo3::pymodule]
mod _native {
    #[pymodule_export]
    use crate::{
        buffer::Buffer,
        bulk::Bulk,
        call::ChangedError,
        client::{Append, Client, Info, Item, Upload},
        dataset::{Index, Prefetch, Schedule},
        route::{Node, Router},
    };

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
