"""Which keys are shown, as with OpenSSH: the agent's and the files'."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.model.errors import BlixardError, Code
from tests.support.ssh.ssh_home import SshHome
from tests.support.ssh.sshd import make_key

Add = Callable[[Path], None]


@pytest.fixture
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Add]:
    """A real ssh-agent; agent(key) has it hold one."""
    socket = tmp_path / "agent"
    process = subprocess.Popen(
        ["ssh-agent", "-D", "-a", str(socket)], stdout=subprocess.PIPE, text=True
    )
    assert process.stdout is not None and "SSH_AUTH_SOCK" in process.stdout.readline()
    monkeypatch.setenv("SSH_AUTH_SOCK", str(socket))

    def add(key: Path) -> None:
        subprocess.run(["/usr/bin/ssh-add", "-q", str(key)], check=True)

    yield add
    process.terminate()
    process.wait()
    process.stdout.close()


def replace(home: SshHome, old: str, new: str) -> None:
    config = home.path / "config"
    config.write_text(config.read_text().replace(old, new))


async def test_the_agents_key_lets_in(home: SshHome, far: str, agent: Add) -> None:
    agent(home.server.key_file)
    replace(home, f"IdentityFile {home.server.key_file}", "IdentityFile /nowhere")
    async with AsyncClient(f"ssh://node1{far}") as client:
        assert (await client.health()).healthy


async def test_the_configurations_key_comes_before_the_agents_others(
    home: SshHome, far: str, agent: Add, tmp_path: Path
) -> None:
    # A server hangs up after six keys.
    for number in range(7):
        agent(make_key(tmp_path / f"key{number}"))
    agent(home.server.key_file)
    async with AsyncClient(f"ssh://node1{far}") as client:
        assert (await client.health()).healthy


async def test_no_key_is_accepted(home: SshHome, far: str, tmp_path: Path) -> None:
    stranger = make_key(tmp_path / "stranger")
    locked = make_key(tmp_path / "locked", passphrase="hush")
    replace(home, str(home.server.key_file), f"{stranger}\nIdentityFile {locked}")
    async with AsyncClient(f"ssh://node1{far}", retry=NEVER) as client:
        with pytest.raises(BlixardError, match="does not let us in") as caught:
            await client.health()
    assert caught.value.code is Code.UNAUTHENTICATED
    assert "ssh-ed25519 SHA256:" in caught.value.message
    assert f"ssh-add {locked}" in caught.value.message
