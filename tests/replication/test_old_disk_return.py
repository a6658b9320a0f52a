"""The return to an old disk, with the real loops in one process."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.disks import old_disks
from blixard.hypervisor.host.layout import Layout, VmFiles
from blixard.model.replicated import commands as c
from blixard.scheduler.replication.old_disk_return import plan_return, return_advice
from tests.replication.test_failover import (
    fail_over,
    restart_source,
    stop_source,
    wait_running,
    with_volume,
)
from tests.replication.test_replication import Guest, guest

__all__ = ["guest"]


async def test_vm_returns_with_its_tpm_after_the_target_died_during_the_promotion(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def read_tpm_state(backend: object, uuid: str) -> bytes:
        return b"sealed keys"  # libvirt keeps this state outside the VM's directory.

    hosts = guest.hosts
    monkeypatch.setattr(type(hosts["n1"].backend), "read_tpm_state", read_tpm_state)
    await with_volume(guest)
    await stop_source(guest, monkeypatch)
    guest.write(0, b"after the last replication")
    newest, target = guest.disks(), guest.replica.node
    await hosts[target].stop()
    fail_over(guest)
    hosts.commit(c.NoteSilence(node=target, silent=True))
    old = await restart_source(guest)

    assert f"--old-disk {old.id}' (add --host-is-off" in return_advice(hosts.state, guest.vm)
    hosts.commit(plan_return(hosts.state, guest.vm, old.id, host_is_off=True).body)
    await wait_running(guest)
    assert (guest.vm.node, guest.disks()) == ("n1", newest)
    assert hosts["n1"].layout.vm(guest.uuid).tpm_state.read_bytes() == b"sealed keys"
    assert old.id not in hosts.state.old_disks


@pytest.mark.parametrize("is_abandoned", [False, True])
@pytest.mark.parametrize("renames", range(3))
def test_interrupted_return_loses_no_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, renames: int, is_abandoned: bool
) -> None:
    def contents() -> dict[Path, str]:
        return {path: path.read_text() for path in tmp_path.rglob("*") if path.is_file()}

    def rename_until_crash(source: Path, target: Path) -> None:
        if next(remaining, None) is None:
            raise SystemExit
        source.replace(target)

    layouts = data, pool = Layout(tmp_path / "data"), Layout(tmp_path / "pool")
    files, remaining = VmFiles(data.vm("u").directory, pool.root_disk("u")), iter(range(renames))
    wanted = {files.disk: "root", files.nvram: "variables", data.volume("v"): "volume"}
    stale = {data.root_disk("u"): "partial move", files.snapshot_note: "snapshots"}
    for path, text in (wanted | stale | {data.volume("w"): "detached"}).items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    old_disks.set_aside(layouts, "k", "u", {"v": "db", "w": "log"})
    kept = contents()
    disks = [old_disks.ReturningDisk(pool, "u", ""), old_disks.ReturningDisk(data, "v", "db")]
    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", rename_until_crash)
        with pytest.raises(SystemExit):
            old_disks.put_back(layouts, "k", files, disks)
    if is_abandoned:
        old_disks.set_aside(layouts, "k", "u", {"v": "db"})
        assert contents() == kept
    old_disks.put_back(layouts, "k", files, disks)
    assert contents() == wanted | {old_disks.kept_path(data, "k", "log"): "detached"}
