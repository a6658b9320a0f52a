"""The packaged daemon on stock Debian 13, with KVM, enforcing AppArmor, NFS and a reboot."""

from __future__ import annotations

import json
import shlex
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from xml.etree import ElementTree

import pytest

from blixard.client import Client
from blixard.model.vm import WaitCondition
from tests.support.clusters.real_host import (
    STOP_NFS_SERVER,
    TIMEOUT_SECONDS,
    RealHost,
    assert_confined_on_kvm,
    await_guest,
    denials,
    in_guest,
    resetting_after_deadlock,
)
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

MARKER = "written before the backup"
NFS = """set -e
install -d -o nobody -g nogroup /srv/export
echo '/srv/export 127.0.0.1(rw,root_squash,no_subtree_check)' >/etc/exports
systemctl start nfs-server
mkdir -p /mnt/nas
mount -t nfs4 127.0.0.1:/srv/export /mnt/nas
"""
DROP_IN = "/run/systemd/system/blixardd.service.d/scratch.conf"
SCRATCH_SETTINGS = f"""set -e
mkdir -p /srv/scratch /srv/store $(dirname {DROP_IN})
cat >{DROP_IN} <<END
[Service]
Environment=BLIXARD_BULK_SCRATCH_DIR=/srv/scratch BLIXARD_BULK_MAX_MIB_PER_SECOND=1
Environment=BLIXARD_BACKUP_STORES=local=/srv/store
END
systemctl daemon-reload
systemctl restart blixardd
"""


def test_a_vm_runs_on_kvm_under_apparmor(host: RealHost, client: Client, vm: str) -> None:
    assert_confined_on_kvm(host, vm)
    assert "svm" in host.run("grep -m1 ^flags /proc/cpuinfo").split()
    assert "svm" not in in_guest(client, vm, "grep -m1 ^flags /proc/cpuinfo").split()
    assert "<rom enabled='no'/>" in host.run(f"virsh dumpxml {vm}")
    assert denials(host) == []


def test_the_confined_daemon_reads_the_features_of_vhost_net(client: Client) -> None:
    (member,) = client.platform().members
    assert "VIRTIO_F_RING_RESET" in member.vhost_features


def test_a_running_vm_is_backed_up_to_nfs(host: RealHost, client: Client, vm: str) -> None:
    host.run(NFS)
    try:
        client.init_vm_backup_store("nas")
        in_guest(client, vm, f"echo {MARKER} | dd of=/dev/vdc conv=fsync")
        backup = client.backup_vm(vm)
        assert host.run("find /srv/export -type f -printf '%u\\n' | sort -u") == "nobody"
        client.restore_vm(vm, backup=backup.id, new_name="restored")
        client.wait_vm("restored", (WaitCondition.DEFINED,), timeout_seconds=900)
    finally:
        host.run(f"umount /mnt/nas && {STOP_NFS_SERVER}")
    volume = host.run("virsh domblklist restored | awk '$1 == \"vdc\" { print $2 }'")
    read = f"qemu-img dd -O raw bs=512 count=1 if={volume} of=/run/sector && head -n1 /run/sector"
    assert host.run(read) == MARKER
    assert denials(host) == []


def test_a_backup_uses_the_configured_scratch_space(
    host: RealHost, client: Client, vm: str
) -> None:
    """The rate limit lets the guest overwrite the disk's end before the backup reads it."""
    scratch_blocks = "find /proc/[0-9]*/fd -lname '/srv/scratch/*' | xargs -r stat -L -c %b"
    running = partial(client.operations, running=True, with_backups=True)

    def write(arguments: str) -> None:
        """Write through the guest's device, because its kernel deadlocks on so many interrupts."""
        domain = ElementTree.fromstring(host.run(f"virsh dumpxml {vm}"))
        (alias,) = domain.iterfind("devices/disk/target[@dev='vdc']/../alias")
        device = f"/machine/peripheral/{alias.get('name')}/virtio-backend"
        line = shlex.quote(f'qemu-io -d {device} "write {arguments}"')
        assert "fail" not in host.run(f"virsh qemu-monitor-command {vm} --hmp {line}").lower()

    def overwrite() -> int:
        assert not job.done(), job.result()
        write("-P 2 63M 1M")
        return max(map(int, host.run(scratch_blocks).split())) * 512

    host.run(SCRATCH_SETTINGS)
    # A deadlocked guest almost stops the host's clock, and with it the daemon's timeouts.
    with resetting_after_deadlock(vm), ThreadPoolExecutor(1) as thread:
        try:
            client.init_vm_backup_store("local")
            client.resize_volume("data", 64)
            wait_until(lambda: client.volume("data").seen_mib == 64, seconds=900)
            write("-P 1 0 64M")
            job = thread.submit(client.backup_vm, vm)
            # The base image is copied first, without scratch space.
            wait_until(lambda: job.done() or host.run(scratch_blocks), seconds=900, poll_seconds=5)
            wait_until(overwrite, holds=lambda count: count >= 1 << 20, seconds=300)
        finally:
            for operation in running():
                client.cancel_operation(operation.id)
            host.run(f"rm {DROP_IN} && systemctl daemon-reload && systemctl restart blixardd")
    assert denials(host) == []


def test_the_journal_has_the_priority_of_each_message(host: RealHost, vm: str) -> None:
    """The daemon warns when it loses libvirt, and reports at level info that libvirt is back."""
    log = "journalctl --quiet --boot --identifier blixardd"
    host.run("systemctl restart libvirtd")
    host.run(f"until {log} --grep 'reconnected to libvirt'; do sleep 1; done")
    entries = map(json.loads, host.run(f"{log} --output json").splitlines())
    found = [(entry["PRIORITY"], entry["MESSAGE"]) for entry in entries]
    assert {level for level, text in found if "lost the connection to libvirt" in text} == {"4"}
    assert {level for level, text in found if "[info" in text} == {"6"}
    assert [text for level, text in found if level != "6" and not text[:4].isdigit()] == []


def test_after_a_reboot_the_node_and_its_vm_use_kvm(
    host: RealHost, client: Client, vm: str
) -> None:
    """The daemon starts while udev loads the KVM module. The VM is defined for emulation, as it is
    after a change during a boot in which the daemon found no KVM.
    """
    emulated = shlex.quote("s/<domain type='kvm'/<domain type='qemu'/")
    host.run(f"virsh dumpxml --inactive {vm} | sed {emulated} | virsh define /dev/stdin")
    host("reboot")
    await_guest(client, vm)
    assert [node.accelerator for node in client.nodes().nodes] == ["kvm"]
    assert_confined_on_kvm(host, vm)
    previous_boot = host.run("journalctl --quiet --boot -1 --output cat")
    assert "the host is shutting down" in previous_boot
    assert "powering off a guest that has not shut down" not in previous_boot
    assert "Stopping machine-qemu" not in previous_boot, "systemd had to kill the guest"
    assert "bbr" in host.run("sysctl -n net.ipv4.tcp_allowed_congestion_control").split()
    assert denials(host) == []


def test_doctor_finds_no_fault(host: RealHost) -> None:
    findings = json.loads(host.run("blixard doctor --output json"))
    levels = {(finding["check"], finding["level"]) for finding in findings}
    assert {("kvm", "ok"), ("accelerator", "ok"), ("hook", "ok"), ("daemon", "ok")} <= levels


def test_invalid_settings_do_not_cause_a_restart_loop(host: RealHost) -> None:
    settings = "/etc/blixard/blixard.toml"
    host.run(f"echo invalid >>{settings}")
    try:
        state = host.run(
            "systemctl restart blixardd; systemctl show blixardd -p SubState -p ExecMainStatus"
        )
        assert set(state.split()) == {"SubState=failed", "ExecMainStatus=78"}
        assert settings in host.run("journalctl --boot --identifier blixardd --priority warning")
    finally:
        host.run(f"sed -i '$d' {settings} && systemctl start blixardd")
