"""The manual's static address, golden image and rebuild, on Debian with cloud-init.

One test has all steps, because each of its four boots costs minutes under emulation.
"""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from blixard.client import Client
from blixard.model.vm import WaitCondition
from tests.support.programs.daemon import ROOT
from tests.system.e2e.conftest import ansible_environment
from tests.system.e2e.test_cloud_guest import SECONDS, User, new_key
from tests.system.e2e.test_nat import namespaced_daemon
from tests.system.e2e.test_readme_playbook import IMAGE, START_SERVERS

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(6 * SECONDS)]

MODULE = "blixard.core.blixard_vm"
ADDRESS, TYPO = "192.0.2.21", "192.0.2.12"
VOLUME = "/dev/disk/by-id/virtio-data"
IDENTITY = "cat /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub"


def examples(page: str, heading: str) -> list[Any]:
    text = (ROOT / "docs/guides" / page).read_text().partition(f"\n## {heading}\n")[2]
    return [yaml.safe_load(block) for block in re.findall(r"```yaml\n(.*?)```", text, re.DOTALL)]


class Site:
    """A host on a LAN, and the home directory of its user."""

    def __init__(self, user: User, home: Path) -> None:
        self._node, self._home = user.node, home
        (home / ".ssh").mkdir()
        self._key = new_key(home / ".ssh/id_ed25519", "ed25519")
        user.node.host.inside("sh", "-ec", START_SERVERS)
        user.run("network", "create", "lan", "--bridge=br0")
        user.run("image", "import", IMAGE, "--name", "debian", "--version", "13")

    def play(self, plays: list[dict[str, Any]], *, fails: bool = False) -> str:
        patience = {"module_defaults": {MODULE: {"wait_timeout": 3 * SECONDS, "stop_timeout": 600}}}
        (self._home / "play.yml").write_text(yaml.safe_dump([play | patience for play in plays]))
        variables = {"BLIXARD_ENDPOINT": self._node.endpoint, "HOME": str(self._home)}
        done = subprocess.run(
            ["ansible-playbook", "-e", "version=2", self._home / "play.yml"],
            env=ansible_environment(self._home / "ansible", variables),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        print(done.stdout, done.stderr)
        assert bool(done.returncode) is fails
        return done.stdout

    def task(self, options: dict[str, Any], *, fails: bool = False) -> str:
        play = {"hosts": "localhost", "gather_facts": False, "tasks": [{MODULE: options}]}
        return self.play([play], fails=fails)

    def ssh(self, script: str, address: str = ADDRESS) -> str:
        ssh = (
            f"ssh -F none -i {self._key} -oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null"
        )
        login = self._node.host.entering(*ssh.split(), f"debian@{address}", "sudo sh -e")
        return subprocess.check_output(login, input=script, text=True)


def test_a_server_keeps_its_address_and_data_through_a_rebuild(tmp_path: Path) -> None:
    subprocess.run([ROOT / "scripts/cloud-image", IMAGE], check=True, stdin=subprocess.DEVNULL)
    server = examples("networks.md", "Static addresses")[0][0][MODULE]
    server |= {"disks": [{"volume": "data", "size": 32}], "user_data": {"runcmd": ["false"]}}
    build, (rollout,) = examples("image-catalog.md", "Golden images")
    with namespaced_daemon() as node, Client(endpoint=node.endpoint) as client:
        site = Site(User(node, client), tmp_path)

        # This guest has no agent, so cloud-init's error comes from the console.
        mistyped = [{"network": "lan", "address": f"{TYPO}/24", "gateway": "192.0.2.1"}]
        output = site.task(server | {"nics": mistyped}, fails=True)
        assert re.search("cloud-init failed in VM app1: .*scripts.user", output)
        assert client.vm("app1").status.addresses[0] == TYPO
        write = f"mkfs.ext4 -q {VOLUME}; mount {VOLUME} /mnt; echo first >/mnt/data; umount /mnt"
        identity = site.ssh(f"{write}; {IDENTITY}", TYPO)

        site.play(build)
        # With another final message, only the golden image's agent can end the wait.
        site.task(server | rollout[MODULE] | {"user_data": {"final_message": "done"}})
        rebuilt = site.ssh(
            f"mount {VOLUME} /mnt; cat /etc/golden-version /mnt/data; echo second >/mnt/data\n"
            f"umount /mnt; hostname; {IDENTITY}"
        ).splitlines()
        assert rebuilt[:3] == ["2", "first", "app1"]
        # The host key is new. systemd derives the machine ID from the VM's UUID, which stays.
        assert {*rebuilt} & {*identity.splitlines()} == {client.vm("app1").uuid.replace("-", "")}

        (former,) = client.old_disks("app1")
        site.task(server | {"image": "golden:2", "state": "stopped", "wait_for": []})
        client.recover_vm("app1", old_disk=former.id)
        client.wait_vm("app1", [WaitCondition.STOPPED], timeout_seconds=SECONDS)
        site.task(server)
        # This root disk last booted with the typo. The correction must not renew its host key.
        assert client.vm("app1").status.addresses[:2] == (ADDRESS, "2001:db8::21")
        returned = site.ssh(
            f"mount {VOLUME} /mnt; cat /mnt/data; {IDENTITY}\n"
            "ip address; ip route; ip -6 route; resolvectl dns"
        )
        assert returned.startswith(f"second\n{identity}") and TYPO not in returned
        for part in ("2001:db8::21/64", "default via 192.0.2.1", "via fe80::1", "192.0.2.53"):
            assert part in returned
