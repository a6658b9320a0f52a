"""Fills a cluster of the nodes ``n1`` to ``n3`` with what a small company might run."""

from __future__ import annotations

import random
from pathlib import Path

from msgspec.structs import replace

from blixard.client import Client
from blixard.model.governing import Amounts
from blixard.model.ha import HaMode, HaState
from blixard.model.network import NetworkSpec
from blixard.model.operation import OperationState
from blixard.model.placement import PlacementSpec
from blixard.model.pool import PoolSpec
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, Graphics, NicSpec, Power, VmSpec, WaitCondition
from tests.support.devices import GPU
from tests.support.waiting import wait_until

TENANT = "acme"
STORE = "nas"
IMAGE = "debian:13"
MARKUP = '<script>window.injected = true</script><img src=x onerror="window.injected = true">'
"""The description of the VM ``sandbox``. A page that treats it as HTML sets ``window.injected``."""

_IMAGES = (("debian", "13", 768), ("debian", "12", 512), ("ubuntu", "24.04", 1024))
_POLICY = """\
// Nobody runs commands in the guests of the tenant acme.
forbid (principal, action == Action::"VmService/ExecInVm", resource)
when { resource.tenant == "acme" };
"""


def _spec(name: str, description: str, memory_mib: int, **labels: str) -> VmSpec:
    return VmSpec(
        name=name,
        description=description,
        labels=labels,
        image=IMAGE,
        vcpus=2 if memory_mib > 1024 else 1,
        memory_mib=memory_mib,
        nics=(NicSpec(network="nat"),),
    )


def _web(number: int) -> VmSpec:
    spec = _spec(f"web-{number}", "Shop front end", 512, env="prod", app="shop")
    return replace(spec, placement=PlacementSpec(prefer_apart=("web",)))


def _highly_available(spec: VmSpec) -> VmSpec:
    replication = Protect(copies=1, every_seconds=900)
    return replace(spec, protect=replication, ha=HaMode.RESTART, max_loss_seconds=3600)


_DATABASE = replace(
    _highly_available(_spec("db-1", "PostgreSQL primary", 2048, env="prod", app="shop")),
    disks=(DiskSpec(volume="db-data", size_mib=64),),
)
_DESKTOP = replace(
    _spec("desktop", "Support desktop", 1024, env="office"),
    image="ubuntu:24.04",
    graphics=Graphics.VNC,
)
_VMS = (
    # spec, node, power, tenant
    (_web(1), "n1", Power.RUNNING, ""),
    (_web(2), "n2", Power.RUNNING, ""),
    (_web(3), "n3", Power.RUNNING, ""),
    (_DATABASE, "n1", Power.RUNNING, ""),
    (_highly_available(_spec("mail", "Mail server", 1024, env="prod")), "n2", Power.RUNNING, ""),
    (_spec("ci-runner", "Builds merge requests", 2048, env="dev"), "n3", Power.RUNNING, ""),
    (_DESKTOP, "n2", Power.RUNNING, ""),
    (_spec("staging", "Copy of the shop", 512, env="dev", app="shop"), "n3", Power.RUNNING, ""),
    (_spec("sandbox", MARKUP, 256, env="dev"), "n1", Power.STOPPED, ""),
    (_spec("acme-app", "Customer portal", 512, env="prod"), "n2", Power.RUNNING, TENANT),
    (_spec("acme-test", "Portal test system", 256, env="dev"), "n3", Power.STOPPED, TENANT),
)
VM_NAMES = tuple(sorted(spec.name for spec, *_ in _VMS))


def fill(client: Client, directory: Path) -> None:
    """Create the resources, and wait until they have settled.

    :param directory: where to put the image files for the upload, and the storage pools.
    """
    _upload_images(client, directory)
    client.set_quota(TENANT, Amounts(vms=5, vcpus=8, memory_mib=4096))
    (directory / "nas").mkdir()
    nas = PoolSpec(name="nas", path=str(directory / "nas"), shared=True, plain_directory=True)
    client.set_pool(replace(nas, quotas_mib={TENANT: 102_400}))
    client.set_pool(PoolSpec(name="nvme", path=str(directory / "not-mounted"), nodes=("n1",)))
    client.set_network(NetworkSpec(name="backend", subnet="10.20.0.0/24", tenant=TENANT))
    client.set_network(NetworkSpec(name="dmz", bridge="br0", vlan=20))
    from_web = SecurityRule(protocol="tcp", ports="5432", label="role=web")
    client.set_security_group(SecurityGroupSpec(name="database", ingress=(from_web,)))
    client.set_device_class(GPU)
    client.set_policy("no-exec-in-acme", _POLICY)
    for spec, node, power, tenant in _VMS:
        client.create_vm(spec, power=power, tenant=tenant, on_node=node)
    for spec, _, power, _ in _VMS:
        running = power is Power.RUNNING
        client.wait_vm(spec.name, [WaitCondition.RUNNING if running else WaitCondition.STOPPED])
    client.create_volume("scratch", 128)
    client.create_snapshot("web-1", "before-upgrade", description="Before the upgrade to 2.4")
    client.wait_snapshot("web-1", "before-upgrade")
    client.pause_vm("staging")
    migration = client.wait_operation(client.migrate_vm("ci-runner", "n1").id)
    assert migration.state is OperationState.COMPLETED, migration.message
    for name in ("db-1", "db-1", "acme-app"):
        client.backup_vm(name)
    nightly = BackupScheduleSpec(
        name="nightly", labels={"env": "prod"}, at=("02:30",), keep=Retention(daily=7, weekly=4)
    )
    client.set_backup_schedule(nightly)
    wait_until(lambda: {vm.state for vm in client.ha_status().vms} == {HaState.PROTECTED})


def _upload_images(client: Client, directory: Path) -> None:
    for name, version, size_kib in _IMAGES:
        path = directory / f"{name}-{version}.img"
        path.write_bytes(random.Random(path.name).randbytes(size_kib << 10))
        client.upload_image(path, name, version)
