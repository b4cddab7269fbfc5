"""Reads from a Weir cluster by asking the owner of each object. `weir.torch` has the dataset for PyTorch."""

from __future__ import annotations

import hashlib
import os
import sys
import weakref
from typing import TYPE_CHECKING, Any, TypeVar

from weir import _native
from weir._native import Buffer, ChangedError, Info, Item

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer
    from torch import Tensor

__all__ = ["Buffer", "ChangedError", "Client", "Info", "Item", "route"]
__version__ = _native.VERSION

_S3 = TypeVar("_S3")
# The clients of this process, from the oldest on. With their maps, a new one can start while its endpoint is down.
_clients: weakref.WeakValueDictionary[int, Client] = weakref.WeakValueDictionary()


class Client(_native.Client):
    """A client of one cluster. Threads may share it, and it keeps working after a fork.

    Args:
        endpoint: The URL of a node or a load balancer. Like the credentials, it comes from the environment by default.
        token: A bearer token.
        credentials: A file like the `client.env` of `weir init`. It replaces the environment, and is read again when it changes.
    """

    def __init__(self, endpoint: str | None = None, *, token: str | None = None, credentials: str | os.PathLike[str] | None = None) -> None:
        self._arguments = {"endpoint": endpoint, "token": token, "credentials": credentials and os.path.abspath(credentials)}
        variables = sorted(pair for pair in os.environ.items() if pair[0].startswith(("AWS_", "WEIR_", "AIS_")))
        # Clients with the same identity see the same objects.
        self._identity = hashlib.sha256(repr((self._arguments, variables)).encode()).hexdigest()
        for reference in reversed(_clients.valuerefs()):
            if (other := reference()) and self._start_from(other):
                break
        _clients[id(self)] = self

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickle, (self._arguments, self.endpoint), self.__getstate__()

    def read_into(self, uri: str, out: WriteableBuffer | Tensor, *, offset: int = 0, version: int | None = None) -> int:
        """Fills a buffer, an array or a CPU tensor of any dtype from one version of an object, and returns its size in bytes."""
        return super().read_into(uri, _memory_of(out), offset=offset, version=version)


def route(client: _S3) -> _S3:
    """Makes a boto3 or botocore S3 client read each object from its owner, and returns that client."""
    from weir._route import install

    install(client)
    return client


def _unpickle(arguments: dict[str, Any], endpoint: str) -> Client:
    """A pickle has no secret of the environment, so its receiver uses its own. But the cluster must be the same."""
    client = Client(**arguments)
    return client if client.endpoint == endpoint else Client(**arguments | {"endpoint": endpoint})


def _memory_of(out: Any) -> Any:
    pytorch = sys.modules.get("torch")
    if pytorch is None or not isinstance(out, pytorch.Tensor):
        return out
    if out.device.type != "cpu" or not out.is_contiguous():
        raise ValueError("expected a contiguous tensor on the CPU; for a GPU, read into pinned memory and copy from there")
    return out.detach().as_strided([out.numel()], [1]).view(pytorch.uint8).numpy()
