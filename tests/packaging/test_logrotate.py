"""packaging/logrotate.d/blixard, run by logrotate on logs that QEMU writes directly."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from blixard.hypervisor.host.console_log import LogReader
from tests.support.programs.daemon import ROOT

LIMIT = 4 << 20


@pytest.mark.skipif(shutil.which("logrotate") is None, reason="logrotate is not installed")
@pytest.mark.skipif(os.geteuid() != 0, reason="logrotate switches to root")
def test_large_log_is_truncated_and_readers_continue(tmp_path: Path) -> None:
    logs = [tmp_path / "vms" / name / "console.log" for name in ("large", "small")]
    for log in logs:
        log.parent.mkdir(parents=True)
    large, small = logs
    config = tmp_path / "blixard"
    shipped = (ROOT / "packaging" / "logrotate.d" / "blixard").read_text()
    assert "/var/lib/blixard/" in shipped
    config.write_text(shipped.replace("/var/lib/blixard/", f"{tmp_path}/"))
    config.chmod(0o644)  # logrotate ignores files that others can write
    small.write_bytes(b"s" * (LIMIT // 2))
    reader = LogReader(large)
    seen = written = b""
    with large.open("ab", buffering=0) as qemu:
        for turn in range(6):
            data = bytes([65 + turn]) * (LIMIT + 1)
            qemu.write(data)
            written += data
            while more := reader.read():
                seen += more
            subprocess.run(["logrotate", "--state", tmp_path / "state", config], check=True)
            assert large.stat().st_size == 0
            assert reader.read() == b""  # truncation also counts as a change and wakes a reader
    assert seen == written
    kept = sorted(path.name for path in large.parent.iterdir())
    assert kept == ["console.log", *(f"console.log.{number}" for number in (1, 2, 3))]
    assert small.stat().st_size == LIMIT // 2
    late = LogReader(large)
    assert late.read()[:1] == b"D", "a new reader starts at the oldest retained log"
    late.close()
