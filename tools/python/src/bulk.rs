//! The calls with which the fsspec file system works on many objects. Each ends at its first error.

use std::path::PathBuf;
use std::sync::{Mutex, OnceLock, PoisonError};

use pyo3::prelude::*;
use weir_client::bulk::{BATCHES_AT_ONCE, Changes, Width, batches};
use weir_client::reader::{Failure, parse};
use weir_client::{Error, Uri};

use crate::buffer::Lent;
use crate::call::{call, exception};
use crate::client::Client;

#[pyclass(frozen, module = "weir._native")]
pub(crate) struct Bulk {
    client: weir_client::Client,
    /// Gets the number of a file, and its bytes so far with its size, or `None` at its end.
    progress: Option<Py<PyAny>>,
}

#[pymethods]
impl Bulk {
    #[new]
    #[pyo3(signature = (client, progress = None))]
    fn new(client: &Client, progress: Option<Py<PyAny>>) -> Self {
        Self { client: client.0.clone(), progress }
    }

    fn get(&self, py: Python<'_>, pairs: Vec<(String, PathBuf)>) -> PyResult<Vec<usize>> {
        let left = Mutex::new(Vec::new());
        self.each(py, &pairs, |client, at, (uri, path), progress| {
            match client.save_object(&parse(uri)?, path, progress) {
                Err(error) if matches!(error.status(), Some(403 | 404)) => {
                    left.lock().unwrap_or_else(PoisonError::into_inner).push(at);
                    Ok(())
                }
                saved => saved.map_err(failure(uri)),
            }
        })?;
        Ok(left.into_inner().unwrap_or_else(PoisonError::into_inner))
    }

    fn put(&self, py: Python<'_>, pairs: Vec<(PathBuf, String)>) -> PyResult<()> {
        self.each(py, &pairs, |client, _, (path, uri), progress| {
            client.store_file(path, &parse(uri)?, progress).map_err(failure(uri))
        })
    }

    fn write(&self, py: Python<'_>, pairs: Vec<(String, Bound<'_, PyAny>)>) -> PyResult<()> {
        let pairs =
            pairs.iter().map(|(uri, data)| Ok((uri, Lent::of(data)?))).collect::<PyResult<Vec<_>>>()?;
        self.each(py, &pairs, |client, _, (uri, data), _| {
            let Uri { bucket, name } = parse(uri)?;
            client.write_object(&bucket, &name, data.bytes(), false).map_err(failure(uri))
        })
    }

    fn copy(&self, py: Python<'_>, pairs: Vec<(String, String)>) -> PyResult<()> {
        call(py, &self.client, |client| {
            let changes = Changes::of(client);
            let copy = |(from, to): (String, String)| {
                changes.copy(&parse(&from)?, &parse(&to)?, true).map_err(failure(&from))
            };
            client.try_each(Width::OF_LINK, pairs, copy, cancelled)
        })
    }

    fn delete(&self, py: Python<'_>, uris: Vec<String>) -> PyResult<()> {
        let uris = uris.iter().map(|uri| parse(uri)).collect::<Result<Vec<_>, _>>().map_err(exception)?;
        call(py, &self.client, |client| {
            let (changes, left) = (Changes::of(client), Mutex::new(Vec::new()));
            let batches = batches(&uris, |uri| &uri.bucket);
            let together = |batch: &[Uri]| {
                let keys = Vec::from_iter(batch.iter().map(|uri| uri.name.as_str()));
                if !changes.delete_together(&batch[0].bucket, &keys).map_err(Failure::of(&batch[0].bucket))? {
                    left.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(batch);
                }
                Ok(())
            };
            client.try_each(Width::fixed(BATCHES_AT_ONCE), batches.collect(), together, cancelled)?;
            let alone = |uri: Uri| match client.delete_object(&uri.bucket, &uri.name) {
                Err(error) if error.is_missing_object() => Ok(()),
                deleted => deleted.map_err(Failure::of(uri)),
            };
            client.try_each(
                Width::OF_LINK,
                left.into_inner().unwrap_or_else(PoisonError::into_inner),
                alone,
                cancelled,
            )
        })
    }
}

impl Bulk {
    /// After an exception of `progress`, no further transfer begins.
    fn each<T: Sync>(
        &self,
        py: Python<'_>,
        tasks: &[T],
        work: impl Fn(&weir_client::Client, usize, &T, &dyn Fn(u64, u64)) -> Result<(), Failure> + Sync,
    ) -> PyResult<()> {
        let raised = OnceLock::new();
        let tell = |at: usize, bytes: Option<(u64, u64)>| {
            if let Some(Err(error)) = self
                .progress
                .as_ref()
                .and_then(|to| Python::try_attach(|py| to.call1(py, (at, bytes)).map(drop)))
            {
                raised.get_or_init(|| error);
            }
        };
        let done = call(py, &self.client, |client| {
            let one = |(at, task)| {
                work(client, at, task, &|so_far, size| tell(at, Some((so_far, size))))?;
                tell(at, None);
                raised.get().map_or(Ok(()), |_| Err(cancelled(Error::Cancelled)))
            };
            client.try_each(Width::OF_LINK, tasks.iter().enumerate().collect(), one, cancelled)
        });
        raised.into_inner().map_or(done, Err)
    }
}

/// The error of a local file names that file.
fn failure(uri: &str) -> impl FnOnce(Error) -> Failure {
    move |error| match &error {
        Error::File { path, .. } => Failure::of(path.display().to_string())(error),
        _ => Failure::of(uri)(error),
    }
}

fn cancelled(error: Error) -> Failure {
    Failure::of("the call")(error)
}
