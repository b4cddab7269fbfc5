//! Shares memory with Python by the buffer protocol. This is the crate's only file with `unsafe` code.

#![allow(unsafe_code, reason = "the buffer protocol passes raw pointers")]

use std::any::Any;
use std::ffi::c_int;
use std::hint::black_box;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicPtr, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::{ptr, slice};

use pyo3::buffer::PyUntypedBuffer;
use pyo3::exceptions::PyValueError;
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyMemoryView, PyString};
use weir_client::reader;

const HUGE_PAGE_BYTES: usize = 2 << 20;
/// Smaller parts of samples are copied, because Python shares the smallest `bytes`.
const UNFILLED_BYTES_MIN: u64 = 512;
/// Nearly the largest block by which glibc still adapts its thresholds.
const HEAP_BLOCK_BYTES: usize = 30 << 20;

/// Received bytes. Each view holds a reference to the buffer, so the memory is reused only after the last view.
#[pyclass(frozen, sequence, module = "weir")]
pub(crate) struct Buffer {
    /// Python may write through this pointer, so Rust makes no further reference to the bytes.
    start: AtomicPtr<u8>,
    len: usize,
    _owner: reader::Buffer,
}

impl From<reader::Buffer> for Buffer {
    fn from(mut owner: reader::Buffer) -> Self {
        Self { len: owner.len(), start: owner.as_mut_ptr().into(), _owner: owner }
    }
}

#[pymethods]
impl Buffer {
    /// Views are writable, as `torch.frombuffer` expects.
    unsafe fn __getbuffer__(this: Bound<'_, Self>, view: *mut ffi::Py_buffer, flags: c_int) -> PyResult<()> {
        let (start, len) = (this.get().start.load(Relaxed).cast(), this.get().len.cast_signed());
        // SAFETY: Python passes a valid `view`. The call stores a reference to `this` in it, which keeps the `len` bytes
        // at `start` allocated.
        match unsafe { ffi::PyBuffer_FillInfo(view, this.as_ptr(), start, len, 0, flags) } {
            0 => Ok(()),
            _ => Err(PyErr::fetch(this.py())),
        }
    }

    fn __len__(&self) -> usize {
        self.len
    }

    fn __getitem__<'py>(this: &Bound<'py, Self>, at: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        PyMemoryView::from(this.as_any())?.get_item(at)
    }

    fn __eq__(this: &Bound<'_, Self>, other: &Bound<'_, PyAny>) -> PyResult<bool> {
        PyMemoryView::from(this.as_any())?.eq(other)
    }

    fn __reduce__<'py>(this: &Bound<'py, Self>) -> PyResult<(Bound<'py, PyAny>, (Bound<'py, PyAny>,))> {
        let bytes = this.py().get_type::<PyBytes>().into_any();
        bytes.call1((this,)).map(|copy| (bytes, (copy,)))
    }

    fn __repr__(&self) -> String {
        format!("<weir.Buffer of {} bytes>", self.len)
    }

    #[pyo3(signature = (encoding = "utf-8", errors = "strict"))]
    fn decode<'py>(this: &Bound<'py, Self>, encoding: &str, errors: &str) -> PyResult<Bound<'py, PyAny>> {
        this.py().get_type::<PyString>().call1((this, encoding, errors))
    }
}

/// A new `bytes` object, which Python sees only after a part of a sample has been received into it.
pub(crate) struct Unfilled {
    start: AtomicPtr<u8>,
    len: usize,
    /// The object is the one with this number.
    owner: (Arc<Owner>, usize),
}

/// The objects that were allocated together.
struct Owner(Vec<Option<Py<PyAny>>>);

/// Keeps a prefetch thread from dropping an owner: PyO3 would queue its objects under a lock, which a fork could leave held
/// in a worker. This lock is taken only with the GIL, which a fork has too.
static OWNERS: Mutex<Vec<Arc<Owner>>> = Mutex::new(Vec::new());

impl Unfilled {
    pub(crate) fn allocate(sizes: &[u64]) -> Vec<Option<Box<dyn reader::Room>>> {
        // Until a process has freed a large block, such as a tensor, glibc returns each batch's pages to the kernel.
        // Faulting them in again would double the cost of a sample.
        static HAS_FREED: AtomicBool = AtomicBool::new(false);
        if !HAS_FREED.swap(true, Relaxed) {
            drop(black_box(Vec::<u8>::with_capacity(HEAP_BLOCK_BYTES)));
        }
        let rooms = |py: Python<'_>| {
            Self::release(py);
            let owner = Arc::new(Owner(sizes.iter().map(|size| new_bytes(py, *size)).collect()));
            OWNERS.lock().unwrap_or_else(PoisonError::into_inner).push(owner.clone());
            let room = |(number, size): (usize, &u64)| {
                // SAFETY: it is a `bytes` object.
                let start = unsafe { ffi::PyBytes_AsString(owner.0[number].as_ref()?.as_ptr()) }.cast::<u8>();
                Some(Box::new(Self {
                    start: start.into(),
                    len: *size as usize,
                    owner: (owner.clone(), number),
                }) as _)
            };
            sizes.iter().enumerate().map(room).collect()
        };
        Python::try_attach(rooms).unwrap_or_default()
    }

    /// Gives up the objects that have been handed out, and those of cancelled reads.
    pub(crate) fn release(_: Python<'_>) {
        OWNERS.lock().unwrap_or_else(PoisonError::into_inner).retain(|owner| Arc::strong_count(owner) > 1);
    }

    /// The received content as `bytes`. It is copied only if it had no room.
    pub(crate) fn bytes_of(py: Python<'_>, mut content: reader::Buffer) -> Py<PyAny> {
        let filled = content.take_room().and_then(|room| (room as Box<dyn Any>).downcast::<Self>().ok());
        let shared = filled.and_then(|filled| Some(filled.owner.0.0[filled.owner.1].as_ref()?.clone_ref(py)));
        shared.unwrap_or_else(|| PyBytes::new(py, &content).into_any().unbind())
    }
}

fn new_bytes(py: Python<'_>, size: u64) -> Option<Py<PyAny>> {
    let len = isize::try_from(size).ok().filter(|_| size >= UNFILLED_BYTES_MIN)?;
    // SAFETY: without a source, the call returns a new reference to `len` bytes that are still to be written, or null.
    let bytes = unsafe { ffi::PyBytes_FromStringAndSize(ptr::null(), len) };
    // SAFETY: nothing else owns that reference.
    unsafe { Bound::from_owned_ptr_or_err(py, bytes) }.ok().map(Bound::unbind)
}

impl reader::Room for Unfilled {}

impl Deref for Unfilled {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the owner has the only reference to the object, and keeps its `len` bytes at `start`.
        unsafe { slice::from_raw_parts(self.start.load(Relaxed), self.len) }
    }
}

impl DerefMut for Unfilled {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`. Python allows the creator of a `bytes` object to write it until it is shared.
        unsafe { slice::from_raw_parts_mut(*self.start.get_mut(), self.len) }
    }
}

/// The contiguous memory of a Python object. As with `socket.recv_into`, the program must leave it alone during the call.
pub(crate) struct Lent(PyUntypedBuffer);

impl Lent {
    pub(crate) fn of(object: &Bound<'_, PyAny>) -> PyResult<Self> {
        // A memoryview supplies the strides that exporters such as ctypes omit.
        let view = PyUntypedBuffer::get(PyMemoryView::from(object)?.as_any())?;
        if !view.is_c_contiguous() || view.format() == c"O" {
            return Err(PyValueError::new_err("expected a C-contiguous buffer of plain data"));
        }
        Ok(Self(view))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        match self.0.len_bytes() {
            0 => &[],
            // SAFETY: the exporter keeps these contiguous bytes in place until the view is dropped.
            len => unsafe { slice::from_raw_parts(self.0.buf_ptr().cast(), len) },
        }
    }

    /// The memory, for a caller that will overwrite all of it.
    pub(crate) fn room(&mut self) -> PyResult<&mut [u8]> {
        if self.0.readonly() {
            return Err(PyValueError::new_err("expected a writable buffer"));
        }
        let room: &mut [u8] = match self.0.len_bytes() {
            0 => &mut [],
            // SAFETY: as in `bytes`, and the exporter allows writes.
            len => unsafe { slice::from_raw_parts_mut(self.0.buf_ptr().cast(), len) },
        };
        prefer_huge_pages(room);
        Ok(room)
    }
}

/// A new tensor has no pages yet, and faulting them in one by one costs more than decrypting into them.
fn prefer_huge_pages(room: &mut [u8]) {
    let unaligned = room.as_ptr().align_offset(HUGE_PAGE_BYTES).min(room.len());
    let pages = room[unaligned..].as_chunks_mut::<HUGE_PAGE_BYTES>().0.as_flattened_mut();
    if !pages.is_empty() {
        // SAFETY: the range is borrowed, and this advice changes neither its content nor its validity.
        unsafe { libc::madvise(pages.as_mut_ptr().cast(), pages.len(), libc::MADV_HUGEPAGE) };
    }
}
