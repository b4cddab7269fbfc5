"""Tells a call by the program from one by a finalizer, which closes its file even if the program has failed halfway."""

import ctypes
import functools
import sys
import traceback

# Parts of the symbols through which Arrow's streams and Python's own file objects close a file when they are dropped.
_DESTRUCTORS = b"CloseFromDestructor", b"PyObject_CallFinalizer"
_FRAMES_MAX = 64

_libc = ctypes.CDLL(None)


def in_finalizer() -> bool:
    if sys.is_finalizing() or any(frame.f_code.co_name == "__del__" for frame, _ in traceback.walk_stack(sys._getframe())):
        return True
    # A native destructor has no Python frame, and makes the same calls as a `close`. Only the native stack shows it.
    addresses = (ctypes.c_void_p * _FRAMES_MAX)()
    count = _libc.backtrace(addresses, _FRAMES_MAX) if hasattr(_libc, "backtrace") else 0
    return any(map(_is_in_destructor, addresses[:count]))


@functools.lru_cache(maxsize=1024)
def _is_in_destructor(address: int) -> bool:
    # The third field of a `Dl_info` is the symbol.
    info = (ctypes.c_char_p * 4)()
    _libc.dladdr(ctypes.c_void_p(address), info)
    return any(name in (info[2] or b"") for name in _DESTRUCTORS)
