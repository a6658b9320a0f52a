"""The dialogs that remedies open, with the options that their commands preset."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

from blixard.model.vm import DiskSpec, VmSpec, WaitCondition
from tests.support.waiting import wait_until
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import open_remedy
from tests.web.equivalents.case import Case, Rounds, scenario


def advised(kind: str, command: str, expected: dict[str, Any], **fields: str) -> Case:
    return Case(kind, "/", [partial(open_remedy, command=command)], fields, expected)


@scenario("host.renew-certificate host.resync platform.raise")
def repairs(cluster: WebCluster, _directory: Path) -> Rounds:
    client, data_dir = cluster.client, cluster.data_dir("n3")
    certificate = client.member_certificate("n2").certificate
    yield [
        advised("host.renew-certificate", "cert renew n2", {}),
        advised("platform.raise", "cluster platform --raise", {}),
        advised("host.resync", "cluster resync n3 --from n1", {}),
    ]
    assert client.member_certificate("n2").certificate != certificate
    assert client.platform().current is not None
    assert list(data_dir.glob("state.before-resync-*"))


@scenario("backup.restore backup.restore-disk backup.drill backup-store.prune")
def backup_chosen_by_the_cluster(cluster: WebCluster, _directory: Path) -> Rounds:
    client = cluster.client
    for store in ("nas", "usb"):  # The cluster chooses only if it can read all stores.
        client.init_vm_backup_store(store)
    spec = VmSpec(name="hurt", image="base", memory_mib=64, disks=(DiskSpec("hurt-data", 8),))
    client.create_vm(spec, on_node="n1")
    client.wait_vm("hurt", [WaitCondition.DEFINED])
    client.backup_vm("hurt", store="nas")
    client.update_vm(VmSpec(name="hurt", vcpus=3))
    disk = "vm backup restore-disk hurt --disk hurt-data --to hurt-copy"
    root = "vm backup restore hurt --replace --keep-volumes"
    yield [
        advised("backup-store.prune", "vm backup prune --store nas --node n1", {}),
        advised("backup.restore-disk", disk, {"volume/hurt-copy": {"size_mib": 8}}),
        advised("backup.restore", root, {"vm/hurt": {"vcpus": 1}}, confirmation="hurt"),
        advised("backup.drill", "vm backup drill hurt --store nas", {}),
    ]
    wait_until(lambda: client.vm_backups("hurt", store="nas")[0].drill, "the drill has a result")
