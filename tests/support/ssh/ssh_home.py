"""A real sshd, and OpenSSH's configuration for it, as fixtures."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.ssh.sshd import Sshd, find_sshd, sshd


@dataclass
class SshHome:
    """A substitute for ~/.ssh. `write` replaces the configuration of the host ``node1``."""

    path: Path
    server: Sshd

    def write(self, *lines: str, port: int | None = None, known: str | None = None) -> None:
        listed = self.path / "known_hosts"
        listed.write_text(self.server.known_hosts_line(port) if known is None else known)
        config = (
            *lines,
            "Host node1",
            "HostName 127.0.0.1",
            f"Port {port or self.server.port}",
            "Host *",
            f"User {self.server.user}",
            f"IdentityFile {self.server.key_file}",
            f"UserKnownHostsFile {listed}",
            "GlobalKnownHostsFile /dev/null",
        )
        (self.path / "config").write_text("\n".join(config) + "\n")


@pytest.fixture(scope="session")
def start_sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Sshd]]:
    """A function that returns a server with the given options, started once per option set."""
    if find_sshd() is None:
        pytest.skip("needs sshd")
    running = {}

    def start(*options: str) -> Sshd:
        if options not in running:
            manager = sshd(tmp_path_factory.mktemp("sshd"), *options)
            running[options] = (manager, manager.__enter__())
        return running[options][1]

    yield start
    for manager, _ in running.values():
        manager.__exit__(None, None, None)


@pytest.fixture
def home(
    start_sshd: Callable[..., Sshd],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    request: pytest.FixtureRequest,
) -> SshHome:
    """An SSH configuration used by every program that finds ssh through PATH."""
    options = getattr(request, "param", ())
    place = SshHome(tmp_path / "ssh", start_sshd(*options))
    place.path.mkdir()
    place.write()
    wrapper = place.path / "bin" / "ssh"
    wrapper.parent.mkdir()
    wrapper.write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F {place.path}/config "$@"\n')
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{wrapper.parent}:/usr/bin:/bin")
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    return place
