"""Counts and judges every request that a test repeats, also the retries of boto3, s3fs and the aistore SDK.

conftest.py shows the counts, and fails a test with a repeat that docs/internals/guarantee-tests.md does not allow.
A test that waits for a state of the cluster repeats nothing: it uses `until`.
"""

import collections
import contextlib
import enum
import pathlib
import re
import threading
import time
import urllib.parse

from .wire import CONTEXTS, Closed

STALLS = [line for line in (pathlib.Path(__file__).parents[2] / "stalls.txt").read_text().splitlines() if line and line[0] != "#"]
# This limit only ends a test that hangs.
SECONDS_MAX = 180


class During(enum.IntEnum):
    """The event that a test has caused. Each allows the repeats of the one before."""

    # None. Only a stall allows a repeat.
    CALM = 0
    # Nodes or disks come and go, or an origin fails. Any 503 allows a repeat.
    CHANGE = 1
    # A process ends while it serves, or has not started yet. A broken connection allows a repeat too.
    KILL = 2


class Tally:
    """The repeats of one test."""

    def __init__(self):
        self.during, self.reasons, self.forbidden = During.CALM, collections.Counter(), []


_tally, _lock = Tally(), threading.Lock()


def expect(during):
    """Says that the test causes this event from here on."""
    _tally.during = during


def take():
    """Returns the repeats so far, and begins a new count."""
    global _tally
    with _lock:
        taken, _tally = _tally, Tally()
    return taken


def note(what, status, text, during=During.CALM):
    """Counts one repeat, and returns whether it is allowed. `status` is None if there was no whole answer."""
    if said := re.search(r'<Message>(.*?)</Message>|"message": ?"(.*?)(?<!\\)"', text):
        text = said[1] or said[2] or ""
    if status is None:
        needs = During.CALM if "timed out" in text or "Read timeout" in text else During.KILL
    else:
        # The answer to a HEAD names no reason.
        needs = During.CALM if not text or any(phrase in text for phrase in STALLS) else During.CHANGE
    reason = f"{status or 'no answer'}: {text}"
    with _lock:
        during = max(during, _tally.during)
        is_allowed = status in (None, 503) and needs <= during
        _tally.reasons[re.sub(r"\[\w+\]|(?<=:)\d+|0x\w+", "_", reason)[:200]] += 1
        if not is_allowed:
            _tally.forbidden.append(f"{what} was repeated during {during.name} after {reason}")
    return is_allowed


def repeat(what, send, during=lambda: During.CALM):
    """The first answer of `send` other than 503. `during` is called after each failure, because an event may begin at any time."""
    deadline = time.monotonic() + SECONDS_MAX
    while True:
        try:
            answer = send()
            if answer.status != 503:
                return answer
            status, text = 503, answer.body.decode(errors="replace")
        except (OSError, Closed) as error:
            status, text = None, repr(error)
        assert note(what, status, text, during()), f"{what} must not be repeated: {status} {text}"
        assert time.monotonic() < deadline, f"{what} still fails after {SECONDS_MAX} s: {status} {text}"
        time.sleep(0.1)


def watch_libraries():
    """Notes the retries of the client libraries that are installed."""
    for watch in (_watch_botocore, _watch_urllib3, _watch_tenacity):
        with contextlib.suppress(ImportError):
            watch()


def _watch_botocore():
    from botocore.handlers import BUILTIN_HANDLERS

    def received(context, response_dict, exception, **_):
        body = response_dict and response_dict["body"]
        context["weir_failure"] = (None, repr(exception)) if exception else (
            response_dict["status_code"], body.decode(errors="replace") if isinstance(body, bytes) else "")

    def created(request, **_):
        # All attempts of a call share its context.
        if (failure := request.context.pop("weir_failure", None)) and urllib.parse.urlsplit(request.url).port in CONTEXTS:
            note(f"{request.method} {request.url}", *failure)

    BUILTIN_HANDLERS.extend([("response-received.s3", received), ("request-created.s3", created)])


def _watch_urllib3():
    """The aistore SDK has urllib3 retry by the status of an answer."""
    from urllib3 import Retry

    increment = Retry.increment

    def counting(self, method=None, url=None, response=None, error=None, _pool=None, _stacktrace=None):
        # This raises an exception if no retry follows.
        following = increment(self, method, url, response, error, _pool, _stacktrace)
        if response is not None and response.status >= 400 and _pool and _pool.port in CONTEXTS:
            note(f"{method} {url}", response.status, response.data.decode(errors="replace"))
        return following

    Retry.increment = counting


def _watch_tenacity():
    """The aistore SDK has tenacity retry after an exception."""
    from tenacity import RetryCallState

    prepare = RetryCallState.prepare_for_next_attempt

    def counting(self):
        if self.outcome and (error := self.outcome.exception()):
            note("a call of the SDK", getattr(error, "status_code", None), str(error))
        prepare(self)

    RetryCallState.prepare_for_next_attempt = counting
