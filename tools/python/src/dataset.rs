//! The parts of `weir.torch` that run without the GIL.

use std::fs::File;
use std::os::fd::{AsRawFd as _, RawFd};
use std::path::PathBuf;
use std::process;
use std::sync::{Arc, Mutex, MutexGuard};

use pyo3::exceptions::{PyIndexError, PyOSError, PyRuntimeError, PyValueError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_client::reader::{self, Dataset, Loaded};

use crate::buffer::Unfilled;
use crate::call::call;
use crate::client::Client;

#[pyclass(frozen, module = "weir._native")]
pub(crate) struct Index {
    index: Arc<reader::Index>,
    fd: RawFd,
}

#[pymethods]
impl Index {
    #[new]
    fn open(path: PathBuf) -> PyResult<Self> {
        let opened = File::open(&path)
            .and_then(|file| Ok(Self { fd: file.as_raw_fd(), index: reader::Index::open(file)?.into() }));
        opened.map_err(|error| PyOSError::new_err(format!("{}: {error}", path.display())))
    }

    #[staticmethod]
    fn write(
        py: Python<'_>,
        path: PathBuf,
        client: &Client,
        uris: Vec<String>,
        shards: bool,
        suffixes: Vec<String>,
        progress: Py<PyAny>,
    ) -> PyResult<(String, Option<String>)> {
        let (file, dataset) = (File::create(path)?, Dataset { uris, has_shards: shards, suffixes });
        // Ctrl-C may be raised in the callback.
        let mut raised = None;
        let report = |listed, all| {
            raised = Python::attach(|py| progress.call1(py, (listed, all)).err());
            raised.is_none()
        };
        let listed = call(py, &client.0, |client| dataset.list(client, file, report));
        let (fingerprint, warning) = raised.map_or(listed, Err)?;
        Ok((format!("{fingerprint:016x}"), warning))
    }

    fn write_sorted(&self, py: Python<'_>, path: PathBuf) -> PyResult<String> {
        let fingerprint = py.detach(|| self.index.write_sorted(File::create(path)?))?;
        Ok(format!("{fingerprint:016x}"))
    }

    #[getter]
    fn fingerprint(&self) -> String {
        format!("{:016x}", self.index.fingerprint)
    }

    /// A rank that shares another's index has sent no request yet, but its workers need a map to fail over.
    fn load_map(&self, py: Python<'_>, client: &Client) -> PyResult<()> {
        let uri = self.index.sample(0)?.uri;
        call(py, &client.0, |client| {
            client.owners(&reader::parse(&uri)?.bucket).map(drop).map_err(reader::Failure::of(&uri))
        })
    }

    fn fileno(&self) -> RawFd {
        self.fd
    }

    fn __len__(&self) -> usize {
        self.index.samples as usize
    }

    fn read<'py>(
        &self,
        py: Python<'py>,
        client: &Client,
        indices: Vec<i64>,
    ) -> PyResult<Vec<Bound<'py, PyDict>>> {
        let numbers = self.numbers(indices)?;
        dicts(
            py,
            call(py, &client.0, |client| client.read_samples(&self.index, &numbers, Unfilled::allocate))?,
        )
    }

    fn describe(&self, indices: Vec<i64>) -> PyResult<Vec<(String, String, u64)>> {
        let describe = |number| {
            let sample = self.index.sample(number)?;
            Ok((sample.key().into(), sample.uri, sample.parts.iter().map(|part| part.size).sum()))
        };
        self.numbers(indices)?.into_iter().map(describe).collect()
    }
}

impl Index {
    fn numbers(&self, indices: Vec<i64>) -> PyResult<Vec<u64>> {
        let len = self.index.samples;
        let number = |index: i64| {
            let number =
                u64::try_from(index).ok().or(len.checked_add_signed(index)).filter(|number| *number < len);
            number.ok_or_else(|| {
                PyIndexError::new_err(format!("index {index} is outside a dataset of {len} samples"))
            })
        };
        indices.into_iter().map(number).collect()
    }
}

#[pyclass(frozen, module = "weir._native")]
pub(crate) struct Schedule(reader::Schedule);

#[pymethods]
impl Schedule {
    #[new]
    fn new(
        samples: u64,
        shuffle: Option<(u64, u64)>,
        positions: (u64, u64),
        batch_size: u32,
        rank: u32,
        ranks: u32,
    ) -> PyResult<Self> {
        let ((start, end), [batch_size, rank, ranks]) = (positions, [batch_size, rank, ranks].map(u64::from));
        let schedule = reader::Schedule { samples, shuffle, positions: start..end, batch_size, rank, ranks };
        match start <= end && end <= samples && batch_size > 0 && rank < ranks {
            true => Ok(Self(schedule)),
            false => Err(PyValueError::new_err(format!("invalid {schedule:?}"))),
        }
    }

    fn steps(&self) -> u64 {
        self.0.steps()
    }

    fn position(&self, step: u64) -> u64 {
        self.0.position(step)
    }

    fn batch(&self, step: u64) -> Vec<u64> {
        self.0.batch(step)
    }
}

#[pyclass(frozen, module = "weir._native")]
pub(crate) struct Prefetch {
    client: weir_client::Client,
    samples: Option<Mutex<reader::Prefetch>>,
    process: u32,
}

#[pymethods]
impl Prefetch {
    #[new]
    fn new(client: &Client, budget: u64) -> Self {
        let samples = reader::Prefetch::new(&client.0, budget, Unfilled::allocate);
        Self { client: client.0.clone(), samples: Some(samples.into()), process: process::id() }
    }

    fn extend(&self, index: &Index, indices: Vec<i64>) -> PyResult<()> {
        self.samples()?.extend(index.index.clone(), index.numbers(indices)?);
        Ok(())
    }

    fn take<'py>(&self, py: Python<'py>, count: usize) -> PyResult<Vec<Bound<'py, PyDict>>> {
        let samples = &mut *self.samples()?;
        dicts(py, call(py, &self.client, |waiter| samples.take(count, waiter))?)
    }
}

impl Prefetch {
    fn samples(&self) -> PyResult<MutexGuard<'_, reader::Prefetch>> {
        let own = self.samples.as_ref().filter(|_| self.process == process::id());
        own.and_then(|samples| samples.try_lock().ok())
            .ok_or_else(|| PyRuntimeError::new_err("another thread or process owns this prefetch"))
    }
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        // In a child, the destructor could wait for a thread that only the parent has.
        std::mem::forget(self.samples.take_if(|_| self.process != process::id()));
    }
}

fn dicts(py: Python<'_>, samples: Vec<Loaded>) -> PyResult<Vec<Bound<'_, PyDict>>> {
    let dict = |(sample, contents): Loaded| {
        let dict = PyDict::new(py);
        dict.set_item(intern!(py, "__key__"), sample.key())?;
        dict.set_item(intern!(py, "__url__"), &sample.uri)?;
        for (part, content) in sample.parts.iter().zip(contents) {
            dict.set_item(part.extension.to_lowercase(), Unfilled::bytes_of(py, content))?;
        }
        Ok(dict)
    };
    let dicts = samples.into_iter().map(dict).collect();
    Unfilled::release(py);
    dicts
}
