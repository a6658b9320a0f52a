"""Fixtures for third-party tools, and a daemon for them to call."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.cluster import Role
from tests.conftest import Daemons
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.programs.short_intervals import SHORT_INTERVALS

TOOLS = ROOT / ".cache" / "api-tools"

Run = Callable[..., str]


@pytest.fixture(scope="session")
def tools() -> dict[str, str]:
    """The environment in which the programs of scripts/api-tools are found."""
    subprocess.run([ROOT / "scripts" / "api-tools"], check=True)
    return {
        **{name: value for name, value in os.environ.items() if not name.lower().endswith("proxy")},
        "PATH": f"{TOOLS}/bin:{TOOLS}/python/bin:{os.environ['PATH']}",
        "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1",  # for a short run, half the time
        "GOCACHE": str(TOOLS / "go-cache"),
        "GOPROXY": "off",
        "CGO_ENABLED": "0",
    }


@pytest.fixture
def run(tools: dict[str, str], tmp_path: Path) -> Run:
    """Run a shell command in `tmp_path`, check its exit code, and return its output."""

    def command(line: str, code: int = 0, **environment: str) -> str:
        result = subprocess.run(
            ["bash", "-o", "pipefail", "-c", f"{{ {line}; }} 2>&1"],
            cwd=tmp_path,
            env=tools | environment,
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
        assert result.returncode == code, f"{line}:\n{result.stdout[-4000:]}"
        return result.stdout

    return command


@pytest.fixture
def node(daemons: Daemons, tmp_path: Path) -> DaemonProcess:
    """A daemon that imports from `tmp_path`, and trusts proxies at 127.0.0.1."""
    settings = {"images.import_dirs": str(tmp_path), "transport.trusted_proxies": "127.0.0.1"}
    daemon = daemons(settings=settings, prelude=SHORT_INTERVALS)
    daemon.start()
    return daemon


@pytest.fixture
def signed_in(node: DaemonProcess) -> dict[str, str]:
    """The environment of an admin who calls over HTTPS."""
    with Client(node.endpoint) as client:
        token = client.create_token("tester", Role.ADMIN)
    return {
        "BLIXARD_ENDPOINT": node.https_endpoint,
        "BLIXARD_TOKEN": token,
        "BLIXARD_CA_FILE": node.ca_file,
    }
