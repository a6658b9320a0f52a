"""The rolling playbook takes running guests from Debian 12 to 13, and into an updated QEMU."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.support.waiting import wait_until
from tests.system.lab.package.hosts import Hosts, lab_hosts
from tests.system.lab.road.emulator import wrapper_script

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3 * TIMEOUT_S)]

NODES = ("node1", "node2")
"""Each node starts with one VM of the same name."""
FAST_DPKG = """cat >/etc/dpkg/dpkg.cfg.d/fast <<END
force-unsafe-io
path-exclude=/usr/share/doc/*
path-exclude=/usr/share/locale/*
END"""
FILL_MEMORY = (
    "mkdir /ram; mount -t tmpfs none /ram && dd if=/dev/urandom of=/ram/data bs=1M count=8"
)
READ_MEMORY = "md5sum /ram/data /proc/sys/kernel/random/boot_id"
REPLACE_QEMU = "cd /usr/bin; cp -p qemu-system-x86_64 qemu.new; mv qemu.new qemu-system-x86_64"
RECORD_PYTHONS = """
- name: Record the interpreters of the services before the reboot
  ansible.builtin.shell: |
    for unit in blixardd blixard-guard; do
        readlink /proc/$(systemctl show --property=MainPID --value $unit)/exe
    done >/root/pythons
"""


def in_guests(hosts: Hosts, script: str) -> list[str]:
    return [hosts.run("node1", f"blixard vm exec {vm} -- sh -c '{script}'") for vm in NODES]


def on_hosts(hosts: Hosts, script: str) -> list[str]:
    return [line for node in NODES for line in hosts.run(node, script).splitlines() if line]


def qemu_versions(hosts: Hosts) -> list[int]:
    script = "virsh list --uuid | xargs -r -I{} virsh qemu-monitor-command {} query-version"
    return [json.loads(line)["return"]["qemu"]["major"] for line in on_hosts(hosts, script)]


def is_reported(hosts: Hosts) -> bool:
    return "outdated QEMU" in hosts.run("node1", "blixard status || true")


def avoid_lost_writes(hosts: Hosts) -> None:
    """Work around QEMU 7's bug with emulated guests, in a place that the upgrade leaves alone."""
    wrapper = hosts.lab.directory / "qemu-system-x86_64"
    wrapper.write_text(wrapper_script(f"/usr/bin/{wrapper.name}", memory_mib=128))
    on_hosts(hosts, f"install {hosts.share(wrapper)} /usr/local/bin; systemctl restart libvirtd")


def form_cluster(hosts: Hosts, package: Path) -> None:
    on_hosts(hosts, FAST_DPKG)
    avoid_lost_writes(hosts)
    hosts.run("node2", "hostname NODE2")
    # Interpreter discovery chooses /usr/bin/python3.11, which Debian 13 does not have.
    variables = {"ansible_python_interpreter": "auto_silent", "blixard_without_majority": True}
    hosts.write_inventory(dict.fromkeys(NODES, variables), relays=[])
    hosts.play("bootstrap", blixard_deb=package)
    for node in NODES:
        hosts.start_guest(node)
    for node in NODES:
        hosts.run(node, f"blixard vm wait {node} --for agent --timeout 10m")
    in_guests(hosts, FILL_MEMORY)


def upgrade_release(hosts: Hosts) -> None:
    refused = hosts.try_play("rolling_migration", blixard_debian_release=13)
    assert "the package sources do not lead to Debian 13" in refused.stdout
    assert qemu_versions(hosts) == [7, 7]

    hosts.lab("next-release")
    tasks = hosts.lab.directory / "pythons.yml"
    tasks.write_text(RECORD_PYTHONS)
    hosts.play("rolling_migration", blixard_debian_release=13, blixard_drained_tasks=tasks)
    assert on_hosts(hosts, "cut -d. -f1 /etc/debian_version; dpkg --audit") == ["13", "13"]
    assert on_hosts(hosts, "cat /root/pythons") == ["/usr/bin/python3.13"] * 4
    assert qemu_versions(hosts) == [10, 10]


def update_qemu(hosts: Hosts) -> None:
    boots = on_hosts(hosts, "cat /proc/sys/kernel/random/boot_id")
    hosts.run("node2", "hostname renamed; systemctl restart blixardd")
    assert not is_reported(hosts)
    hosts.run("node2", REPLACE_QEMU)
    wait_until(lambda: is_reported(hosts), "the outdated QEMU is a problem")

    hosts.play("rolling_migration")
    programs = on_hosts(hosts, "for pid in $(pgrep qemu-system); do readlink /proc/$pid/exe; done")
    assert programs == ["/usr/bin/qemu-system-x86_64"] * 2
    assert on_hosts(hosts, "cat /proc/sys/kernel/random/boot_id") == boots
    wait_until(lambda: not is_reported(hosts), "the problem has ended")


def test_guests_keep_their_memory_through_both_upgrades(
    release: Path, package: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    options = ("--bare", "--with-libvirt", "--hosts", "2", "--release", "bookworm")
    with lab_hosts("deb-patching", *options) as hosts:
        # A role that followed the controller's endpoint would fail on this value.
        monkeypatch.setenv("BLIXARD_ENDPOINT", f"unusable://{tmp_path}")
        hosts.install_collection(release)
        form_cluster(hosts, package)
        hosts.play("verify", "--check")
        memory = in_guests(hosts, READ_MEMORY)
        for upgrade in (upgrade_release, update_qemu):
            upgrade(hosts)
            assert in_guests(hosts, READ_MEMORY) == memory
        assert hosts.play("rolling_migration", blixard_debian_release=13) == 0
