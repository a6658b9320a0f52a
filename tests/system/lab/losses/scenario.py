"""The failover scenario, with four VMs on node3. Each step yields a line for each check."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.support.clusters.lab import Lab
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.moves.host import Host

LOST = "node3"
SECONDS = 600.0
VMS = {
    "web1": ("--nic", "network=nat"),
    "web2": ("--firmware", "uefi", "--memory", "256MiB"),
    "db1": ("--volume", "db1-data,size=32MiB", "--user-data", "/mnt/shared/user-data"),
    "db2": ("--copies", "2"),
}
"""The additional options of each VM."""
USER_DATA = "#!/bin/sh\necho a secret >/run/secret\n"
_GUEST = ROOT / ".cache/guest/tiny-debian.qcow2"
_STORES = {"shared": "/mnt/shared/backups"}
# The guest runs from memory. Its files are in a tar archive after its partition, and on its volume.
_ON_ROOT = "dd bs=1M of=/dev/vda seek=64 conv=fsync"
_FROM_ROOT = "dd bs=1M if=/dev/vda skip=64 count=8 2>/dev/null"
_COUNT_AT = 100 << 20
_COUNTS = f"""(while :; do n=$((n + 1)); printf %08d $n |
dd bs=512 of=/dev/vda seek={_COUNT_AT // 512} conv=sync,fsync; done) >/dev/null 2>&1 &"""
_VOLUME = "/dev/$(grep -l '^db1-data' /sys/block/*/serial | cut -d/ -f4)"


class Scenario:
    """The steps of the scenario. Commands run on node1, which never fails."""

    def __init__(self, lab: Lab, release: str) -> None:
        self._lab = lab
        self._release = release
        self._sums: dict[str, str] = {}
        self.steps = (
            self.set_up_hosts,
            self.create_guests,
            self.fail_over_from_partitioned_host,
            self.fail_over_after_shutdown,
            self.fail_over_after_disk_loss,
            self.restore_on_new_cluster,
        )

    def set_up_hosts(self) -> Iterator[str]:
        self._bare_hosts()
        (self._lab.directory / "shared/backups").mkdir()
        self._bootstrap(NAMES, blixard_settings={"backup": {"stores": _STORES}})
        yield "playbooks/bootstrap.yml has created a cluster of three nodes"

    def create_guests(self) -> Iterator[str]:
        subprocess.run([ROOT / "scripts/guest-image", _GUEST], check=True, capture_output=True)
        shutil.copy(_GUEST, self._lab.directory / "shared/tiny.qcow2")
        (self._lab.directory / "shared/user-data").write_text(USER_DATA)
        self._cli("image", "import", "/mnt/shared/tiny.qcow2", "--name", "tiny", "--version", "1")
        for name, options in VMS.items():
            self._cli(
                *("vm", "create", name, "--image", "tiny", "--node", LOST, "--memory", "128MiB"),
                *("--disk", "128MiB", "--copies", "1", "--copy-every", "20s", *options),
            )
        self._in_guest("db1", f"mke2fs {_VOLUME} && mkdir /mnt && mount -t ext2 {_VOLUME} /mnt")
        for name in VMS:
            self._write(name)
        self._wait_for_replicas(*VMS)
        self._cli("vm", "backup", "init")
        yield self._cli("vm", "backup", "db1")
        yield f"four guests on {LOST} have written files, and have replicas"

    def fail_over_from_partitioned_host(self) -> Iterator[str]:
        """The fencing claim is false. The old guest is stopped, and its last writes are kept."""
        recover, old_host = ("vm", "recover", "web1"), Host(self._lab, LOST)
        assert "is reachable and has the disks" in self._expect_failure(*recover, "--host-is-off")
        self._lab("cut", LOST)
        assert "--host-is-off" in self._expect_failure(*recover)
        yield self._cli(*recover, "--host-is-off")
        self._check("web1")
        assert old_host.find("qemu-system", "guest=web1,")
        self._lab("heal")
        wait_until(
            lambda: self._old_disks()[0]["state"] == "kept", "its disk is set aside", SECONDS
        )
        assert not old_host.find("qemu-system", "guest=web1,"), "the old guest is still running"
        (old,) = self._old_disks()
        before = old_host.run("sha256sum", *old["paths"])
        assert f"old-disk delete {old['id']}" in self._cli("status")
        # The leader clears the mark with its next probe, which can follow the node's own reports.
        wait_until(self._is_reachable_again, f"{LOST} is marked as reachable", SECONDS)
        self._cli("vm", "migrate", "web1", "--to", LOST)
        assert old_host.run("sha256sum", *old["paths"]) == before, (
            "the migration changed the old disk"
        )
        old_host.run("qemu-img", "check", old["paths"][0])
        self._cli("vm", "old-disk", "delete", old["id"], "--yes")
        assert not old_host.path(old["paths"][0]).parent.exists()
        yield f"{LOST} came back, stopped the old guest, and kept its disk until that was deleted"

    def fail_over_after_shutdown(self) -> Iterator[str]:
        """After an orderly shutdown, the replica has every write of a busy guest."""
        self._in_guest("db2", _COUNTS)
        self._wait_for_replicas(*VMS)
        host, uuid = Host(self._lab, LOST), self._show("db2")["uuid"]
        host.run("systemctl", "poweroff", "--no-block")
        wait_until(lambda: not host.init, "the host is off", SECONDS)
        (disk,) = self._lab.disk(LOST).glob(f"**/blixard/vms/{uuid}/root.qcow2")
        last = _count_on(disk)
        self._cli("vm", "recover", "db2", "--host-is-off")
        read = f"dd bs=512 if=/dev/vda skip={_COUNT_AT // 512} count=1 2>/dev/null | head -c 8"
        copied = int(self._in_guest("db2", read))
        assert copied == last > 0, f"the replica ends with write {copied}, the disk with {last}"
        self._lab("start", LOST)
        for name in VMS:
            self._in_guest(name, "true")
        wait_until(
            lambda: self._old_disks()[0]["state"] == "kept", "its disk is set aside", SECONDS
        )
        self._cli("vm", "migrate", "db2", "--to", LOST)
        yield (
            f"{LOST} was shut down: the replica of db2 had all {last} writes, and the other VMs "
            "restarted"
        )

    def fail_over_after_disk_loss(self) -> Iterator[str]:
        self._write("web1")
        self._wait_for_replicas(*VMS)
        before = {name: self._show(name) for name in VMS}
        self._lab("kill", LOST)
        shutil.rmtree(self._lab.disk(LOST).parent)
        for name in VMS:
            yield self._cli("vm", "recover", name, "--host-is-off")
        for name in VMS:
            self._check(name)
            now = self._show(name)
            assert (now["uuid"], now["spec"]) == (before[name]["uuid"], before[name]["spec"])
        assert "nothing to do" in self._cli("vm", "recover", "web1", "--host-is-off")
        assert f"host_is_off={LOST}" in self._cli("audit", "list", "-o", "json")
        yield f"the disk of {LOST} is deleted, and its four VMs have their files"
        self._cli("cluster", "remove", LOST, "--data-lost", "--yes")
        self._wait_for_replicas("web1", "web2", "db1")
        yield "the VMs have new replicas"

    def restore_on_new_cluster(self) -> Iterator[str]:
        uuid = self._show("db1")["uuid"]
        self._cli("vm", "stop", *VMS, "--force")
        self._bare_hosts()
        key = "/etc/blixard/old-secrets.key"
        Host(self._lab, LOST).path(key).parent.mkdir(exist_ok=True)
        old_key = Host(self._lab, NAMES[0]).path("/var/lib/blixard/pki/secrets.key")
        shutil.copy(old_key, Host(self._lab, LOST).path(key))
        self._bootstrap(
            (LOST,), blixard_settings={"backup": {"stores": _STORES, "old_keys": [key]}}
        )
        ids = {
            json.loads(self._cli("status", "-o", "json", on=name))["cluster"]["cluster_id"]
            for name in (NAMES[0], LOST)
        }
        assert len(ids) == 2
        yield self._cli("vm", "backup", "restore", "db1", "--keep-identity", "--start", on=LOST)
        self._check("db1", on=LOST)
        assert json.loads(self._cli("vm", "show", "db1", "-o", "json", on=LOST))["uuid"] == uuid
        yield "a new cluster has restored db1 from its backup, with its files and its user-data"

    def _bare_hosts(self) -> None:
        self._lab("up", "--bare", "--with-libvirt", "--hosts", "3", "--release", self._release)

    def _bootstrap(self, hosts: tuple[str, ...], **variables: object) -> None:
        """Create a cluster of these hosts."""
        inventory = json.loads((self._lab.directory / "inventory.json").read_text())
        inventory["lab"]["hosts"] = hosts  # the group `blixard` includes this group
        script = self._lab.directory / "some-hosts"
        script.write_text(f"#!/bin/sh\necho {shlex.quote(json.dumps(inventory))}\n")
        script.chmod(0o755)
        result = subprocess.run(
            [
                ROOT / ".venv/bin/ansible-playbook",
                f"--inventory={script}",
                f"--extra-vars={json.dumps(variables)}",
                "playbooks/bootstrap.yml",
            ],
            cwd=ROOT,
            env={**os.environ, "ANSIBLE_NOCOLOR": "1", "ANSIBLE_PIPELINING": "1"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, f"bootstrap.yml: {result.stdout[-3000:]}{result.stderr}"

    def _cli(self, *args: str, on: str = NAMES[0]) -> str:
        return self._lab.run_on(on, shlex.join(("blixard", *args)))

    def _expect_failure(self, *args: str) -> str:
        result = self._lab.try_run("ssh", NAMES[0], shlex.join(("blixard", *args)))
        assert result.returncode == 1, f"blixard {' '.join(args)} did not fail: {result.stdout}"
        return result.stderr

    def _show(self, name: str) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self._cli("vm", "show", name, "-o", "json"))
        return found

    def _is_reachable_again(self) -> bool:
        return not json.loads(self._cli("node", "show", LOST, "-o", "json"))["silent_since_ms"]

    def _old_disks(self) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = json.loads(self._cli("vm", "old-disk", "list", "-o", "json"))
        return found

    def _in_guest(self, name: str, script: str, on: str = NAMES[0]) -> str:
        self._cli("vm", "wait", name, "--for", "agent", "--timeout", "10m", on=on)
        return self._cli("vm", "exec", name, "--", "sh", "-ec", script, on=on)

    def _write(self, name: str) -> None:
        """Write new files to each disk. Syncing the volume is left to the guest agent."""
        new = "head -c 2000000 /dev/urandom >"
        script = f"mkdir -p /files; {new}/files/a; tar -cf - -C / files | {_ON_ROOT} 2>/dev/null"
        if name == "db1":
            script += f"; {new}/mnt/b; cat /run/secret; sha256sum /mnt/b"
        self._sums[name] = self._in_guest(name, f"{script}; sha256sum /files/a")

    def _check(self, name: str, on: str = NAMES[0]) -> None:
        script = f"test ! -e /files; {_FROM_ROOT} | tar -xf - -C /"
        if name == "db1":
            script += (
                f"; mkdir /mnt; mount -t ext2 {_VOLUME} /mnt; cat /run/secret; sha256sum /mnt/b"
            )
        found = self._in_guest(name, f"{script}; sha256sum /files/a", on)
        assert found == self._sums[name], f"{name} has {found}, and had {self._sums[name]}"

    def _wait_for_replicas(self, *names: str) -> None:
        """Wait until each VM has a replica that is newer than this call."""
        now_ms = time.time_ns() // 1_000_000

        def are_replicated() -> bool:
            time.sleep(2)  # each poll starts a command on a host
            vms = json.loads(self._cli("vm", "list", "-o", "json"))
            taken = {vm["spec"]["name"]: vm["status"]["protection"]["taken_at_ms"] for vm in vms}
            return all(taken[name] > now_ms for name in names)

        wait_until(are_replicated, f"{', '.join(names)} have new replicas", SECONDS)


def _count_on(disk: Path) -> int:
    """Read the last number that a guest wrote, from the disk of a host that is off."""
    without_backing = {
        "driver": "qcow2",
        "backing": None,
        "file": {"driver": "file", "filename": str(disk)},
    }
    read = [
        "qemu-io",
        "--read-only",
        "-c",
        f"read -v {_COUNT_AT} 8",
        f"json:{json.dumps(without_backing)}",
    ]
    shown = subprocess.run(read, capture_output=True, text=True, check=True).stdout
    return int(shown.splitlines()[0].split()[-1])
