"""Finds what the hosts still have after everything was deleted, and internal errors in the logs."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.vm import VmSpec, WaitCondition
from tests.support.clusters.stray_data import delete_old_disks, listed_trash
from tests.system.lab.moves.host import Host
from tests.system.lab.sequences.cluster import (
    STORE,
    TIMEOUT_SECONDS,
    Cluster,
    pool_roots,
    wait_resolved,
)

_FILE_PATTERNS = (
    f"{STORE}/packs/*/*",
    "/etc/libvirt/qemu/*.xml",
    "/run/libvirt/qemu/*.xml",
    "/var/lib/libvirt/qemu/snapshot/*/*",
    "/var/lib/libvirt/qemu/domain-*/*.scratch",
)
_PROGRAMS = ("qemu-system", "qemu-nbd", "qemu-img", "qemu-storage-daemon")


def delete_everything(cluster: Cluster) -> None:
    """Delete all VMs, volumes, old disks and backups, and assert that nothing of them remains."""
    client = cluster.client
    client.set_vm_retention(0)
    for deleted in client.deleted_vms():
        client.purge_deleted_vm(deleted.name, uuid=deleted.uuid)
    for vm in client.list_vms():
        if vm.spec.deletion_protection:
            client.update_vm(VmSpec(name=vm.spec.name), update_mask=("deletion_protection",))
        client.delete_vm(vm.spec.name, force=True)
        client.wait_vm(vm.spec.name, [WaitCondition.ABSENT], timeout_seconds=TIMEOUT_SECONDS)
    for volume in client.volumes():
        client.delete_volume(volume.name)
    delete_old_disks(client)
    client.delete_vm_backups([backup.id for backup in client.vm_backups()])

    def leftovers() -> str:
        for entry in (entry for node in cluster.hosts for entry in listed_trash(client, node)):
            if entry.expires_at_ms:
                client.delete_unused_data(entry.id, node=entry.node)
        records = (*client.volumes(), *client.old_disks(), *client.operations(running=True))
        on_hosts = (
            f"{name}: {found}" for name, host in cluster.hosts.items() for found in _leftovers(host)
        )
        in_ceph = () if cluster.ceph is None else cluster.ceph.leftovers()
        return "; ".join((*map(str, records), *on_hosts, *in_ceph))

    wait_resolved(leftovers, "nothing is left over")


def check_logs(cluster: Cluster, since: float) -> None:
    """Assert that no daemon has logged a traceback since a time as from `time.time`."""
    for name, host in cluster.hosts.items():
        log = host.run("journalctl", "--unit=blixardd", f"--since=@{int(since)}", "--output=cat")
        start = log.find("Traceback")
        assert start < 0, f"INTERNAL ERROR on {name}: {log[max(start - 300, 0) : start + 5000]}"


def _leftovers(host: Host) -> Iterator[str]:
    disks = (
        f"{root}/{kind}/*"
        for root in pool_roots(host).values()
        for kind in ("vms", "volumes", "standby")
    )
    root = host.path("/")
    for pattern in (*disks, *_FILE_PATTERNS):
        yield from (f"/{path.relative_to(root)}" for path in root.glob(pattern.lstrip("/")))
    yield from (line for line in host.commands() if any(name in line for name in _PROGRAMS))
