"""The daemon does not trust a sidecar's messages."""

from __future__ import annotations

import asyncio
import signal
import socket
from pathlib import Path

import pytest

from blixard.dataplane.sidecar.messages import Message
from blixard.dataplane.sidecar.process import Sidecar, SidecarKind, start
from blixard.images.mover.process import MOVER


async def test_sidecar_that_sends_an_invalid_message_is_killed() -> None:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    ours.setblocking(False)
    process = Sidecar(MOVER, ours, await asyncio.create_subprocess_exec("sleep", "60"))
    with theirs:
        theirs.send(b"nonsense")
        assert await process.receive() is None
    assert await process.wait_exit() == -signal.SIGKILL


async def test_sidecar_inherits_only_the_cpu_mask_of_openssl(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    report = tmp_path / "environment"
    (tmp_path / "reporting_sidecar.py").write_text(
        "import os, pathlib, sys\n"
        f"pathlib.Path({str(report)!r}).write_text(repr(dict(os.environ)))\n"
        "os.read(int(sys.argv[1]), 1024)\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("OPENSSL_ia32cap", ":~0x20000000")
    monkeypatch.setenv("BLIXARD_TOKEN", "secret")
    sidecar = await start(
        SidecarKind("reporting_sidecar", "a test", MOVER.decoder), Message(), None
    )
    assert await sidecar.wait_exit() == 0
    assert "'OPENSSL_ia32cap': ':~0x20000000'" in report.read_text()
    assert "secret" not in report.read_text()
