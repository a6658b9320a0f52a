"""The README's playbook pulls Debian 13 from a local mirror, and boots it on a LAN with DHCP."""

from __future__ import annotations

import hashlib
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.programs.command import run_command
from tests.support.programs.daemon import ROOT
from tests.system.e2e.conftest import ansible_environment
from tests.system.e2e.test_cloud_guest import new_key
from tests.system.e2e.test_nat import namespaced_daemon

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]

IMAGE = ROOT / ".cache/guest/cloud-debian.qcow2"
ADDRESS = "192.0.2.50"
# /sys must show the private host's interfaces. The servers end with its namespaces.
START_SERVERS = f"""
mount -t sysfs sysfs /mnt && mount --bind /mnt/class/net /sys/class/net
mount --bind /mnt/devices/virtual/net /sys/devices/virtual/net
ip link add br0 up type bridge
ip address add 192.0.2.1/24 dev br0
dnsmasq --conf-file=/dev/null --port=0 --pid-file= --leasefile-ro --dhcp-range={ADDRESS},{ADDRESS}
{sys.executable} -m http.server --bind 127.0.0.1 --directory {IMAGE.parent} 8000 >/dev/null 2>&1 &
"""
INVENTORY = f"""[blixard]
n1 ansible_connection=local ansible_become=false ansible_python_interpreter={sys.executable}
"""


def test_the_playbook_boots_debian(tmp_path: Path) -> None:
    subprocess.run([ROOT / "scripts/cloud-image", IMAGE], check=True, stdin=subprocess.DEVNULL)
    with IMAGE.open("rb") as image:
        checksum = hashlib.file_digest(image, "sha256").hexdigest()
    settings = {
        "images.catalog": f"debian:13 http://127.0.0.1:8000/{IMAGE.name} {checksum}",
        "images.allow_addresses": "127.0.0.1",
    }
    (playbook,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    (tmp_path / "vm.yml").write_text(playbook)
    (tmp_path / "hosts").write_text(INVENTORY)
    (tmp_path / ".ssh").mkdir()
    key = new_key(tmp_path / ".ssh/id_ed25519", "ed25519")

    with namespaced_daemon(settings) as node:
        node.host.inside("sh", "-ec", START_SERVERS)
        lan = run_command(
            "network", "create", "lan", "--bridge=br0", BLIXARD_ENDPOINT=node.endpoint
        )
        assert lan.returncode == 0, lan.stderr
        variables = {"BLIXARD_ENDPOINT": node.endpoint, "HOME": str(tmp_path)}
        # Under emulation on a busy machine, the boot can outlast the playbook's wait.
        for _ in range(4):
            play = subprocess.run(
                ["ansible-playbook", "-i", "hosts", "vm.yml"],
                cwd=tmp_path,
                env=ansible_environment(tmp_path / "ansible", variables),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                check=False,
            )
            print(play.stdout, play.stderr)
            if "deadline_exceeded" not in play.stdout:
                break
        assert play.returncode == 0
        ssh = f"ssh -F none -i {key} -oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null"
        login = node.host.entering(*ssh.split(), f"debian@{ADDRESS}", "hostname")
        assert subprocess.check_output(login, stdin=subprocess.DEVNULL) == b"web1\n"
