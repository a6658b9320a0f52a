"""The client offers keys from the SSH agent and from files in the same order as OpenSSH."""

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

AddKey = Callable[[Path], None]


@pytest.fixture
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[AddKey]:
    """Start a real ssh-agent, and yield a function that adds a key to it."""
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


def replace_in_config(home: SshHome, old: str, new: str) -> None:
    config = home.path / "config"
    config.write_text(config.read_text().replace(old, new))


async def test_agent_key_authenticates(home: SshHome, remote_socket: str, agent: AddKey) -> None:
    agent(home.server.key_file)
    replace_in_config(home, f"IdentityFile {home.server.key_file}", "IdentityFile /nowhere")
    async with AsyncClient(f"ssh://node1{remote_socket}") as client:
        assert (await client.health()).healthy


async def test_configured_key_is_offered_before_other_agent_keys(
    home: SshHome, remote_socket: str, agent: AddKey, tmp_path: Path
) -> None:
    # The server disconnects after six rejected keys.
    for number in range(7):
        agent(make_key(tmp_path / f"key{number}"))
    agent(home.server.key_file)
    async with AsyncClient(f"ssh://node1{remote_socket}") as client:
        assert (await client.health()).healthy


async def test_authentication_failure_lists_the_keys_and_suggests_ssh_add(
    home: SshHome, remote_socket: str, tmp_path: Path
) -> None:
    unknown = make_key(tmp_path / "stranger")
    locked = make_key(tmp_path / "locked", passphrase="hush")
    replace_in_config(home, str(home.server.key_file), f"{unknown}\nIdentityFile {locked}")
    async with AsyncClient(f"ssh://node1{remote_socket}", retry=NEVER) as client:
        with pytest.raises(BlixardError, match=r"SSH authentication to .* failed") as caught:
            await client.health()
    assert caught.value.code is Code.UNAUTHENTICATED
    assert "ssh-ed25519 SHA256:" in caught.value.message
    assert f"ssh-add {locked}" in caught.value.message
