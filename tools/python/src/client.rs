//! The calls of `weir.Client`.

use std::collections::HashMap;
use std::path::{self, PathBuf};
use std::sync::{Mutex, PoisonError};

use pyo3::IntoPyObjectExt as _;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use weir_client::bulk::{Changes, PartWriter};
use weir_client::reader::{self, Failure, Version, parse};
use weir_client::{Error, Method, Options, Profile, Sources, Uri, api};

use crate::buffer::{Buffer, Lent};
use crate::call::{ChangedError, call, exception};

#[pyclass(frozen, subclass, module = "weir._native")]
pub(crate) struct Client(pub(crate) weir_client::Client);

#[pymethods]
impl Client {
    #[new]
    #[pyo3(signature = (endpoint = None, *, token = None, credentials = None))]
    fn new(endpoint: Option<String>, token: Option<String>, credentials: Option<PathBuf>) -> PyResult<Self> {
        let file = credentials.map(path::absolute).transpose()?;
        let profile = Profile::find(Sources { endpoint, token, file, ..Sources::default() });
        let profile = profile.map_err(Failure::of("weir.Client")).map_err(exception)?;
        Ok(Self(weir_client::Client::of(profile, Options::direct())))
    }

    #[getter]
    fn endpoint(&self) -> &str {
        self.0.endpoint()
    }

    fn __getstate__(&self) -> Option<Vec<u8>> {
        self.0.export_map()
    }

    fn __setstate__(&self, map: &[u8]) {
        self.0.import_map(map);
    }

    fn _start_from(&self, py: Python<'_>, other: &Self) -> PyResult<bool> {
        call(py, &self.0, |client| Ok(client.start_from(&other.0)))
    }

    fn read(&self, py: Python<'_>, item: Bound<'_, PyAny>) -> PyResult<Buffer> {
        self.read_each(py, &[item])?.remove(0)
    }

    fn read_many(&self, py: Python<'_>, items: Vec<Bound<'_, PyAny>>) -> PyResult<Vec<Buffer>> {
        self.read_each(py, &items)?.into_iter().collect()
    }

    fn try_read_many(&self, py: Python<'_>, items: Vec<Bound<'_, PyAny>>) -> PyResult<Vec<Py<PyAny>>> {
        let object = |read: PyResult<Buffer>| {
            read.map_or_else(|error| error.into_py_any(py), |content| content.into_py_any(py))
        };
        self.read_each(py, &items)?.into_iter().map(object).collect()
    }

    #[pyo3(signature = (uri, out, *, offset = 0, version = None))]
    fn read_into(
        &self,
        py: Python<'_>,
        uri: &str,
        out: &Bound<'_, PyAny>,
        offset: u64,
        version: Option<u64>,
    ) -> PyResult<usize> {
        let mut out = Lent::of(out)?;
        let room = out.room()?;
        self.about(py, uri, |client, uri| client.read_into(uri, version.map(Version), offset, room))?;
        Ok(room.len())
    }

    fn stat(&self, py: Python<'_>, uri: &str) -> PyResult<Info> {
        self.about(py, uri, |client, uri| client.info(uri)).map(Info::from)
    }

    #[pyo3(signature = (uri, *, recursive = true, token = "", limit = 0))]
    fn list_page(
        &self,
        py: Python<'_>,
        uri: &str,
        recursive: bool,
        token: &str,
        limit: u64,
    ) -> PyResult<(Vec<Info>, String)> {
        let (page, next) =
            self.about(py, uri, |client, uri| client.info_page(uri, recursive, token, limit))?;
        Ok((page.into_iter().map(Info::from).collect(), next))
    }

    fn buckets(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        let buckets =
            call(py, &self.0, |client| client.buckets(None).map_err(Failure::of(client.endpoint())))?;
        Ok(buckets.iter().map(ToString::to_string).collect())
    }

    fn create_bucket(&self, py: Python<'_>, uri: &str) -> PyResult<()> {
        self.about(py, uri, |client, uri| match client.create_bucket(&uri.bucket, &Default::default()) {
            Err(error) if error.status() == Some(409) => {
                client.bucket_props(&uri.bucket).map(drop).map_err(|_| error)
            }
            created => created,
        })
    }

    #[pyo3(signature = (uri, data, *, exclusive = false))]
    fn write(&self, py: Python<'_>, uri: &str, data: &Bound<'_, PyAny>, exclusive: bool) -> PyResult<()> {
        let data = Lent::of(data)?;
        self.about(py, uri, |client, uri| {
            client.write_object(&uri.bucket, &uri.name, data.bytes(), exclusive)
        })
    }

    #[pyo3(signature = (uri, *, exclusive = false))]
    fn upload(&self, py: Python<'_>, uri: String, exclusive: bool) -> PyResult<Upload> {
        let upload = self.about(py, &uri, |client, uri| client.create_upload(&uri.bucket, &uri.name))?;
        let writer = PartWriter::new(&self.0, &upload).into();
        Ok(Upload { client: Self(self.0.clone()), uri, writer, is_exclusive: exclusive })
    }

    fn append(&self, py: Python<'_>, uri: String) -> PyResult<Append> {
        let handle = self.about(py, &uri, |client, uri| client.append(&uri.bucket, &uri.name, None, &[]))?;
        Ok(Append { client: Self(self.0.clone()), uri, handle })
    }

    #[pyo3(signature = (uri, *, etag = None))]
    fn delete(&self, py: Python<'_>, uri: &str, etag: Option<&str>) -> PyResult<()> {
        self.about(py, uri, |client, uri| match etag {
            Some(etag) => client.delete_if_match(&uri.bucket, &uri.name, etag),
            None => client.delete_object(&uri.bucket, &uri.name),
        })
    }

    fn copy(&self, py: Python<'_>, source: &str, destination: &str) -> PyResult<String> {
        let to = parse(destination).map_err(exception)?;
        self.about(py, source, |client, from| Changes::of(client).copy_current(from, &to))
    }

    fn _send_s3(
        &self,
        py: Python<'_>,
        method: &str,
        uri: &str,
        query: HashMap<String, String>,
        headers: HashMap<String, String>,
        body: &Bound<'_, PyAny>,
    ) -> PyResult<(HashMap<String, String>, Py<PyBytes>)> {
        let method = Method::parse(method).ok_or_else(|| PyValueError::new_err("expected an HTTP method"))?;
        let (is_exclusive, body) = (headers.contains_key("if-none-match"), Lent::of(body)?);
        let (query, headers) = (Vec::from_iter(query), Vec::from_iter(headers));
        let sent = self.about(py, uri, |client, uri| {
            match client.send_s3(method, uri, &query, &headers, body.bytes()) {
                // Only `If-None-Match` fails because the file exists.
                Err(Error::Refused { status: 412, message, .. }) if !is_exclusive => Ok(Err(message)),
                sent => sent.map(Ok),
            }
        })?;
        let (headers, body) =
            sent.map_err(|message| ChangedError::new_err((libc::ESTALE, message, uri.to_owned())))?;
        let headers = headers.iter().map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()));
        Ok((headers.collect(), PyBytes::new(py, &body).unbind()))
    }

    fn _backing_bucket(&self, py: Python<'_>, uri: &str) -> PyResult<String> {
        self.about(py, uri, |client, uri| Ok(client.backing_bucket(&uri.bucket)?.to_string()))
    }
}

impl Client {
    /// Runs a call whose errors name this URI.
    fn about<T: Send>(
        &self,
        py: Python<'_>,
        uri: &str,
        work: impl FnOnce(&weir_client::Client, &Uri) -> weir_client::Result<T> + Send,
    ) -> PyResult<T> {
        call(py, &self.0, |client| work(client, &parse(uri)?).map_err(Failure::of(uri)))
    }

    fn read_each(&self, py: Python<'_>, items: &[Bound<'_, PyAny>]) -> PyResult<Vec<PyResult<Buffer>>> {
        let item = |item: &Bound<'_, PyAny>| match item.cast::<Item>() {
            Ok(item) => Ok(item.get().0.clone()),
            Err(_) => parse(item.extract()?).map(reader::Item::from).map_err(exception),
        };
        let items = items.iter().map(item).collect::<PyResult<Vec<_>>>()?;
        let reads = call(py, &self.0, |client| Ok(client.read_many(&items)))?.into_iter().zip(&items);
        Ok(reads
            .map(|(read, item)| read.map(Buffer::from).map_err(Failure::of(item)).map_err(exception))
            .collect())
    }
}

#[pyclass(frozen, module = "weir")]
pub(crate) struct Item(reader::Item);

#[pymethods]
impl Item {
    #[new]
    #[pyo3(signature = (uri, *, member = None, start = 0, end = None, version = None))]
    fn new(
        uri: &str,
        member: Option<String>,
        start: u64,
        end: Option<u64>,
        version: Option<u64>,
    ) -> PyResult<Self> {
        if member.as_deref() == Some("") {
            return Err(PyValueError::new_err(format!("{uri}: the name of the member is empty")));
        }
        let range = (start > 0 || end.is_some()).then(|| start..end.unwrap_or(u64::MAX));
        Ok(Self(reader::Item {
            member,
            range,
            version: version.map(Version),
            ..parse(uri).map_err(exception)?.into()
        }))
    }

    fn __repr__(&self) -> String {
        format!("<weir.Item of {}>", self.0)
    }
}

#[pyclass(frozen, get_all, module = "weir")]
pub(crate) struct Info {
    key: String,
    size: u64,
    is_dir: bool,
    modified_ns: u64,
    version: Option<u64>,
    etag: Option<String>,
}

impl From<reader::Info> for Info {
    fn from(reader::Info { key, size, is_dir, modified_ns, version, etag }: reader::Info) -> Self {
        Self { key, size, is_dir, modified_ns, version: version.map(|version| version.0), etag }
    }
}

#[pyclass(module = "weir._native")]
pub(crate) struct Upload {
    client: Client,
    uri: String,
    /// Only its `&mut` methods use it. The lock makes it `Sync`.
    writer: Mutex<PartWriter>,
    is_exclusive: bool,
}

impl Upload {
    fn with_writer(
        &mut self,
        py: Python<'_>,
        work: impl FnOnce(&mut PartWriter, &weir_client::Client) -> weir_client::Result<()> + Send,
    ) -> PyResult<()> {
        let writer = self.writer.get_mut().unwrap_or_else(PoisonError::into_inner);
        self.client.about(py, &self.uri, |client, _| work(writer, client))
    }
}

#[pymethods]
impl Upload {
    fn write(&mut self, py: Python<'_>, part: &Bound<'_, PyAny>) -> PyResult<()> {
        let part = Lent::of(part)?;
        self.with_writer(py, |writer, client| writer.write(client, part.bytes()))
    }

    fn complete(&mut self, py: Python<'_>) -> PyResult<()> {
        let is_exclusive = self.is_exclusive;
        self.with_writer(py, |writer, client| writer.complete(client, is_exclusive))
    }

    fn abort(&mut self, py: Python<'_>) -> PyResult<()> {
        self.with_writer(py, PartWriter::abort)
    }
}

#[pyclass(module = "weir._native")]
pub(crate) struct Append {
    client: Client,
    uri: String,
    handle: api::AppendHandle,
}

#[pymethods]
impl Append {
    fn write(&mut self, py: Python<'_>, part: &Bound<'_, PyAny>) -> PyResult<()> {
        let part = Lent::of(part)?;
        self.handle = self.client.about(py, &self.uri, |client, uri| {
            client.append(&uri.bucket, &uri.name, Some(&self.handle), part.bytes())
        })?;
        Ok(())
    }

    fn complete(&self, py: Python<'_>) -> PyResult<()> {
        self.client
            .about(py, &self.uri, |client, uri| client.flush_appends(&uri.bucket, &uri.name, &self.handle))
    }

    fn abort(&self, py: Python<'_>) -> PyResult<()> {
        self.client
            .about(py, &self.uri, |client, uri| client.abort_appends(&uri.bucket, &uri.name, &self.handle))
    }
}
