"""A listener's certificate under many concurrent connections."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]


@pytest.mark.slow
def test_concurrent_handshakes_succeed_and_later_ones_see_the_new_certificate() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "tests.transport.grpc.many_handshakes"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stdout.split()) == (0, ["n1", "n2"]), done.stderr
