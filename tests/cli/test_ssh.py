"""The command through a real sshd."""

from __future__ import annotations

from blixard.cli.base import failures
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode
from tests.support.ssh.ssh_home import SshHome, home, start_sshd

__all__ = ["home", "start_sshd"]


async def test_a_command_through_ssh(
    home: SshHome, run: Run, endpoint: str, cluster: ApiNode
) -> None:
    await cluster.add_vm("web1")
    far = "ssh://node1" + endpoint.removeprefix("unix://")
    ran = await run("--endpoint", far, "vm", "list", "--quiet")
    assert ran == (0, "web1\n", "")


async def test_a_host_that_is_not_known(home: SshHome, run: Run) -> None:
    home.write(known="")
    ran = await run("--endpoint", "ssh://node1", "vm", "list")
    assert (ran.code, ran.out) == (failures.DENIED, "")
    assert "is not in known_hosts" in ran.err
