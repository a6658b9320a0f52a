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
OVERLAY = """
test -L /lib
mount -t tmpfs none /run
for directory in etc usr; do
    mkdir /run/$directory /run/$directory.work
    mount -t overlay none /$directory \\
        -o lowerdir=/$directory,upperdir=/run/$directory,workdir=/run/$directory.work
done
"""
INSTALL_UFW = f"""{OVERLAY}
dpkg --fsys-tarfile ufw_*.deb |
    tar -xC / --keep-directory-symlink --exclude=./var --wildcards './?*'
cp /usr/share/ufw/ufw.conf /usr/share/ufw/iptables/*.rules /etc/ufw/
sed -i '/^IPT_SYSCTL=/d; s/^IPT_MODULES=.*/IPT_MODULES=""/' /etc/default/ufw
sed -i 's/^LOGLEVEL=.*/LOGLEVEL=off/' /etc/ufw/ufw.conf
"""
NFTABLES = """flush ruleset
table inet filter {
    chain input { type filter hook input priority filter; policy drop; }
    chain forward { type filter hook forward priority filter; policy drop; }
}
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
        "forward -i br0 -o br0",
    ):
        assert f"-A ufw-user-{rule} -j ACCEPT" in output


def test_bridged_traffic_is_accepted_once_in_nftables_and_iptables(tmp_path: Path) -> None:
    # Stands in for systemd, which replaces $$ with $.
    systemctl = """case $1 in
        start) sed -n 's/[$][$]/$/g; s/^ExecStart=-\\?//p' /etc/systemd/system/$2 | sh -e ;;
        show) printf '%s\\n' LoadState=loaded ActiveState=inactive ;;
        is-enabled) echo enabled ;;
    esac"""
    write_play(
        tmp_path,
        "firewall.yml",
        {"systemctl": systemctl},
        blixard_firewall="nftables",
        blixard_nftables_file=str(tmp_path / "ports.nft"),
        blixard_networks=[{"name": "lan", "bridge": "br0"}, {"name": "backend"}],
        blixard_settings={"networks": {"dmz": {"bridge": "br1"}}},
        blixard_host_network=[{"name": "br2", "type": "bridge"}, {"name": "bond0", "type": "bond"}],
    )
    (tmp_path / "nftables.conf").write_text(NFTABLES)
    (tmp_path / "templates").symlink_to(ROLE / "templates")
    steps = (
        f"{OVERLAY}cp nftables.conf /etc/; nft -f /etc/nftables.conf; iptables -P FORWARD DROP",
        *(PLAY, PLAY, "iptables -S; ip6tables -S; nft list chain inet filter forward"),
        "nft -f /etc/nftables.conf; nft list chain inet filter forward",
    )
    output = run_isolated(tmp_path, "\n".join(steps))
    first, second = re.findall(r"changed=(\d+)", output)
    assert first != second == "0", output
    for bridge in ("br0", "br1", "br2"):
        assert output.count(f"\n-A FORWARD -i {bridge} -o {bridge} -j ACCEPT") == 2
        assert output.count(f'\tiifname "{bridge}" oifname "{bridge}" accept') == 2
    assert "bond0" not in output


def test_host_gets_its_own_uuid_unless_the_operator_has_set_one(tmp_path: Path) -> None:
    own = 'host_uuid_source = "smbios"\n'
    for name, text in {"qemu": "", "libvirtd": "#host_uuid = 0\n", "virtqemud": own}.items():
        (tmp_path / f"{name}.conf").write_text(text)

    def uuid_of(node: str) -> list[str]:
        write_play(
            tmp_path,
            "migration.yml",
            {"virsh": "exit 1", "blixard": "exit 1"},
            blixard_migration_certificates=str(tmp_path / "pki"),
            blixard_qemu_conf=str(tmp_path / "qemu.conf"),
            blixard_settings={"node": {"name": node}},
        )
        run_isolated(tmp_path, PLAY)
        return re.findall('(?m)^host_uuid = "(.{36})"', (tmp_path / "libvirtd.conf").read_text())

    (first,), (clone,) = uuid_of("node1"), uuid_of("node2")
    assert first != clone
    assert (tmp_path / "virtqemud.conf").read_text() == own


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
