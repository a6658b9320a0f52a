"""A start is mostly imports: what few need, or only later, is not among them."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.programs.daemon import ROOT


@pytest.mark.parametrize(
    ("program", "spared"),
    [
        (
            "blixard.daemon.main, blixard.daemon.wiring",
            {
                "aioquic",
                "blixard.client",
                "blixard.consensus.etcd.engine",
                "blixard.hypervisor.fake",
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
def test_a_start_does_not_import_what_it_does_not_need(program: str, spared: set[str]) -> None:
    show = f"import sys, {program}; print(*sys.modules)"
    done = subprocess.run(
        [sys.executable, "-c", show], cwd=ROOT, check=True, capture_output=True, text=True
    )
    assert not spared & set(done.stdout.split())
