"""The node role on hosts that differ from a default Debian host."""

from __future__ import annotations

import grp
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT

pytestmark = [
    pytest.mark.programs,
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]

ROLE = ROOT / "ansible_collections/blixard/core/roles/node"
PLAY = f"{Path(sys.executable).with_name('ansible-playbook')} -c local -e @variables.json play.json"
# Runs in new network and mount namespaces, so that the host's firewall and files stay unchanged.
INSTALL_UFW = """
test -L /lib
mount -t tmpfs none /run
for directory in etc usr; do
    mkdir /run/$directory /run/$directory.work
    mount -t overlay none /$directory \\
        -o lowerdir=/$directory,upperdir=/run/$directory,workdir=/run/$directory.work
done
dpkg --fsys-tarfile ufw_*.deb |
    tar -xC / --keep-directory-symlink --exclude=./var --wildcards './?*'
cp /usr/share/ufw/ufw.conf /usr/share/ufw/iptables/*.rules /etc/ufw/
sed -i '/^IPT_SYSCTL=/d; s/^IPT_MODULES=.*/IPT_MODULES=""/' /etc/default/ufw
sed -i 's/^LOGLEVEL=.*/LOGLEVEL=off/' /etc/ufw/ufw.conf
"""


def write_play(directory: Path, tasks: str, programs: dict[str, str], **variables: object) -> None:
    """Write a play for one task file, in which shell scripts replace `programs` and systemctl."""
    for name, script in {"systemctl": "echo inactive", **programs}.items():
        (directory / name).write_text(f"#!/bin/sh\n{script}\n")
        (directory / name).chmod(0o755)
    play = {
        "hosts": "localhost",
        "gather_facts": False,
        "vars_files": [str(ROLE / part / "main.yml") for part in ("defaults", "vars")],
        "environment": {"PATH": f"{directory}:{os.environ['PATH']}"},
        "tasks": [{"ansible.builtin.include_tasks": str(ROLE / "tasks" / tasks)}],
    }
    (directory / "play.json").write_text(json.dumps([play]))
    (directory / "variables.json").write_text(json.dumps(variables))


def run_isolated(directory: Path, script: str) -> str:
    done = subprocess.run(
        ["unshare", "--net", "--mount", "sh", "-ec", script],
        env={**os.environ, "ANSIBLE_HOME": str(directory), "ANSIBLE_PIPELINING": "1",
             "ANSIBLE_COLLECTIONS_PATH": str(ROOT)},
        cwd=directory, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_ports_are_opened_once_if_ufw_is_enabled(tmp_path: Path) -> None:
    subprocess.run(["apt-get", "download", "ufw"], cwd=tmp_path, check=True)
    networks = [{"name": "lan", "bridge": "br0"}, {"name": "old", "state": "absent"}]
    write_play(tmp_path, "firewall.yml", {}, blixard_networks=networks)
    steps = (INSTALL_UFW, PLAY, "ufw --force enable", PLAY, PLAY, "iptables -S")
    output = run_isolated(tmp_path, "\n".join(steps))
    assert re.findall(r"changed=(\d+)", output) == ["0", "1", "0"]
    assert "4789" not in output, "no network uses VXLAN"
    for rule in (
        "input -p tcp -m tcp --dport 8001",
        "input -p udp -m udp --dport 7002",
        "input -p tcp -m multiport --dports 7005:7020",
        "input -i bxn+ -p udp -m multiport --dports 53,67",
        "forward -i blixard-nat",
        "forward -i bxn+",
    ):
        assert f"-A ufw-user-{rule} -j ACCEPT" in output


@pytest.mark.parametrize("is_libvirt_up", [True, False])
def test_migration_certificates_get_the_group_of_qemu(tmp_path: Path, is_libvirt_up: bool) -> None:
    answer = "echo '<model>dac</model><baselabel>+107:+36</baselabel>'"
    (tmp_path / "qemu.conf").touch()
    write_play(
        tmp_path,
        "migration.yml",
        {"virsh": answer if is_libvirt_up else "exit 1", "blixard": "exit 1"},
        blixard_migration_certificates=str(tmp_path / "pki"),
        blixard_qemu_conf=str(tmp_path / "qemu.conf"),
    )
    run_isolated(tmp_path, PLAY)
    expected = 36 if is_libvirt_up else grp.getgrnam("libvirt-qemu").gr_gid
    assert (tmp_path / "pki").stat().st_gid == expected
    assert "migrate_tls_x509_verify" in (tmp_path / "qemu.conf").read_text()
