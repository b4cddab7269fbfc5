"""The `weir` command on a narrow terminal."""

import contextlib
import fcntl
import os
import struct
import subprocess
import termios

from harness.node import binary


def test_tables_fit_a_terminal_and_stay_whole_in_a_pipe(node):
    command = [binary(), "mountpath", "list", "--endpoint", node.url]
    piped = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    assert str(node.mountpaths[0]) in piped and max(map(len, piped.splitlines())) > 60
    terminal, end = os.openpty()
    fcntl.ioctl(end, termios.TIOCSWINSZ, struct.pack("4H", 24, 60, 0, 0))
    # In a session of its own the command cannot find the terminal of the test.
    process = subprocess.Popen(command, stdout=end, start_new_session=True)
    os.close(end)
    shown = b""
    with open(terminal, "rb", buffering=0) as screen, contextlib.suppress(OSError):
        while more := screen.read(4096):
            shown += more
    assert process.wait() == 0 and 40 < max(map(len, shown.decode().splitlines())) <= 60
