"""Runs playbooks with the real ansible-playbook against an API whose replies are scripted."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml

from ansible_collections.blixard.core.tests.unit.api_server import (
    ApiServer,
    tls_server,
    unix_server,
)
from tests.support.programs.ansible_variables import FAST_STARTUP

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_S = 400  # a run over three hosts, on a machine that is busy
Begin = Callable[..., "subprocess.Popen[str]"]
Play = Callable[..., "subprocess.CompletedProcess[str]"]


@pytest.fixture
def short_dir() -> Iterator[Path]:
    """A directory whose path is short enough for a Unix socket (108 bytes)."""
    path = Path(tempfile.mkdtemp(prefix="blx"))
    yield path
    shutil.rmtree(path)


@pytest.fixture
def api(short_dir: Path) -> Iterator[ApiServer]:
    server = unix_server(short_dir / "api.sock")
    yield server
    server.close()


@pytest.fixture
def tls_api(short_dir: Path) -> Iterator[tuple[ApiServer, str]]:
    server, ca_file = tls_server(short_dir)
    yield server, ca_file
    server.close()


@pytest.fixture
def begin(tmp_path: Path, short_dir: Path) -> Begin:
    """Start ansible-playbook with tasks or a playbook path, and return the running process.

    The process leads its own process group, so a test can kill all of Ansible's children.
    """

    def run(
        tasks: list[dict[str, object]] | Path, *arguments: str, **environment: str
    ) -> subprocess.Popen[str]:
        playbook = tasks if isinstance(tasks, Path) else tmp_path / "play.yml"
        if not isinstance(tasks, Path):
            head = {"name": "Test", "hosts": "all", "gather_facts": False}
            playbook.write_text(yaml.safe_dump([{**head, "tasks": tasks}]))
        return subprocess.Popen(
            [str(Path(sys.executable).parent / "ansible-playbook"), *arguments, str(playbook)],
            env={
                **{name: os.environ[name] for name in ("PATH", "HOME") if name in os.environ},
                **FAST_STARTUP,
                "LC_ALL": "C.UTF-8",
                "ANSIBLE_CONFIG": str(ROOT / "ansible.cfg"),
                "ANSIBLE_HOME": str(short_dir / "ansible"),
                "ANSIBLE_NOCOLOR": "1",
                "COLUMNS": "200",
                **environment,
            },
            cwd=tmp_path,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    return run


@pytest.fixture
def play(begin: Begin) -> Play:
    """Like `begin`, but wait for the playbook and return the completed process."""

    def run(
        tasks: list[dict[str, object]] | Path, *arguments: str, **environment: str
    ) -> subprocess.CompletedProcess[str]:
        process = begin(tasks, *arguments, **environment)
        try:
            out, err = process.communicate(timeout=TIMEOUT_S)
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
        return subprocess.CompletedProcess(process.args, process.returncode, out, err)

    return run
