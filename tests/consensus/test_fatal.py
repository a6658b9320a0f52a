"""The default handler for fatal errors."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import atexit
from blixard.consensus.fatal import exit_process
atexit.register(lambda: print("a handler ran", flush=True))
try:
    exit_process("the disk failed")
finally:
    print("it went on", flush=True)
"""


def test_exit_process_exits_immediately_with_the_reason() -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], check=False, capture_output=True, text=True
    )
    assert (done.returncode, done.stdout) == (74, "")
    assert done.stderr == "blixard: fatal: the disk failed\n"
