"""Has boto3 and the aistore SDK replace idle connections before a node closes them.

A request that crosses the close gets no answer, at any server. Users' clients then repeat it, but a test must not.
"""

import contextlib
import time

# A node closes a connection after 75 s without a request. The difference is for a client that stalls.
IDLE_SECONDS_MAX = 30


def replace_idle_connections() -> None:
    """Changes the pools of urllib3, which has no such limit, in this process."""
    with contextlib.suppress(ImportError):
        from urllib3 import HTTPConnectionPool

        put, get = HTTPConnectionPool._put_conn, HTTPConnectionPool._get_conn

        def stamped(pool, connection):
            if connection:
                connection.idle_since = time.monotonic()
            put(pool, connection)

        def fresh(pool, timeout=None):
            connection, now = get(pool, timeout), time.monotonic()
            if now - getattr(connection, "idle_since", now) > IDLE_SECONDS_MAX:
                # The next request connects again.
                connection.close()
            return connection

        HTTPConnectionPool._put_conn, HTTPConnectionPool._get_conn = stamped, fresh
