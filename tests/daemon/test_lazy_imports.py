"""Imports dominate startup time, so rarely used modules are imported lazily."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.programs.daemon import ROOT


@pytest.mark.parametrize(
    ("program", "deferred"),
    [
        (
            "blixard.daemon.main, blixard.daemon.wiring",
            {
                "aioquic",
                "aiosmtplib",
                "blixard.client",
                "blixard.consensus.etcd.engine",
                "blixard.hypervisor.fake",
                "blixard.notifications",
                "blixard.reconcile.notifications.loops",
                "libvirt",
                "paramiko",
                "pycdlib",
                "rich",
            },
        ),
        ("blixard.client.aio, blixard.transport.http.client", {"grpc", "rich", "structlog"}),
        ("blixard.cli.main", {"aiohttp", "blixard.daemon", "grpc", "importlib.metadata", "rich"}),
    ],
)
def test_startup_does_not_import_unneeded_modules(program: str, deferred: set[str]) -> None:
    script = f"import sys, {program}; print(*sys.modules)"
    result = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT, check=True, capture_output=True, text=True
    )
    assert not deferred & set(result.stdout.split())
