"""A local pool whose VM has a volume, a snapshot and firmware state."""

from __future__ import annotations

from pathlib import Path

from blixard.hypervisor.host.layout import Layout
from tests.support.clusters.operated import OperatedCluster, read_text, write_texts
from tests.support.vm.foreign_vms import TPM_STATE


async def create_pool(cluster: OperatedCluster, options: str = "") -> str:
    """Create the pool ``fast``, and return the command's output."""
    (cluster.root / "fast").mkdir(exist_ok=True)
    return await cluster.run(
        f"pool create fast --path {cluster.root}/fast --plain-directory {options}"
    )


def pool_layout(cluster: OperatedCluster, node: str = "node1") -> Layout:
    return cluster[node].context.disk_paths.layout("fast")


def disk_files(cluster: OperatedCluster, name: str) -> list[Path]:
    vm = cluster.vm(name)
    return list(cluster[vm.node].context.disk_paths.disks(vm).values())


def read_disks(cluster: OperatedCluster, name: str) -> list[str]:
    return [read_text(path) for path in disk_files(cluster, name)]


async def add_pooled_vm(cluster: OperatedCluster, name: str, options: str = "") -> list[str]:
    """Create a running VM, wait until the pool has all that the VM needs, and return its data.

    The snapshot ``before`` has other data.
    """
    disks = f"--image tiny --disk 2MiB --volume {name}-data,size=1MiB --pool fast"
    await cluster.run(f"vm create {name} --memory 96MiB --firmware uefi --tpm {disks} {options}")
    vm = cluster.vm(name)
    cluster[vm.node].context.files.vm(vm.uuid).tpm_state.write_bytes(TPM_STATE)
    write_texts(disk_files(cluster, name), f"{name} old")
    await cluster.run(f"vm snapshot create {name} before")
    await cluster.until(pool_layout(cluster, vm.node).image(vm.image_sha256).exists)
    return write_texts(disk_files(cluster, name), f"{name} new")


async def assert_is_complete(cluster: OperatedCluster, name: str, data: list[str]) -> None:
    """Start a VM from `add_pooled_vm`, check its data and its TPM, and revert to its snapshot."""
    await cluster.run(f"vm start {name}")
    vm = cluster.vm(name)
    # Right after a boot, the command can return because of the report from before the boot.
    await cluster.until(lambda: vm.uuid in cluster[vm.node].guest_devices())
    assert read_disks(cluster, name) == data
    assert await cluster[vm.node].backend.read_tpm_state(vm.uuid) == TPM_STATE
    await cluster.run(f"vm snapshot revert {name} before")
    assert read_disks(cluster, name) == [text.replace("new", "old") for text in data]
