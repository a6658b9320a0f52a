"""The command through a real sshd."""

from __future__ import annotations

from blixard.cli.base import failures
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode
from tests.support.ssh.ssh_home import SshHome, home, start_sshd

__all__ = ["home", "start_sshd"]


async def test_command_works_over_ssh(
    home: SshHome, run: Run, endpoint: str, cluster: ApiNode
) -> None:
    await cluster.add_vm("web1")
    remote = "ssh://node1" + endpoint.removeprefix("unix://")
    result = await run("--endpoint", remote, "vm", "list", "--quiet")
    assert result == (0, "web1\n", "")


async def test_unknown_host_key_is_rejected(home: SshHome, run: Run) -> None:
    home.write(known="")
    result = await run("--endpoint", "ssh://node1", "vm", "list")
    assert (result.code, result.out) == (failures.DENIED, "")
    assert "is not in known_hosts" in result.err
