"""An imported guest gets no cloud-init seed, unless the guest is copied or gets cloud-init data."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.machine_layout import nic_key
from blixard.model.vm import CloudInitSeed, DesiredState, NicSpec, Power, VmSpec, WaitCondition
from blixard.scheduler.vm import identity
from tests.services.importing.test_archive import exported, imported
from tests.services.importing.test_foreign import import_path
from tests.services.vm.test_identity import running_guest
from tests.support.clusters.in_process_node import InProcessNode

MAC = "bc:24:11:00:00:01"
CONFIG = f"""\
name: db
memory: 64
virtio0: local:100/disk.raw
ide2: local:vm-100-cloudinit,media=cdrom
ipconfig0: ip=192.0.2.50/24
net0: virtio={MAC}
"""


@pytest.fixture
def config(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("source")
    (directory / "disk.raw").write_bytes(b"boot".ljust(1 << 20, b"\0"))
    (directory / "100.conf").write_text(CONFIG)
    return directory / "100.conf"


async def sees_seed(node: InProcessNode, name: str = "db") -> bool:
    seed = (await running_guest(node, name)).seed
    return seed is not None and seed.is_attached


def announces_first_boot(warnings: tuple[str, ...]) -> bool:
    return any("repeats the first boot" in warning for warning in warnings)


async def test_only_a_clone_and_user_data_add_the_seed(empty: InProcessNode, config: Path) -> None:
    reply = await import_path(empty, config, power=Power.RUNNING)
    assert not announces_first_boot(reply.warnings)
    assert (layout := empty.vm("db").layout) and layout.addresses[nic_key(MAC)] == "02:12.0"
    assert not await sees_seed(empty)
    changed = await empty.apply("db", vcpus=2, state=DesiredState.RESTARTED)
    assert not announces_first_boot(changed.warnings)
    assert not await sees_seed(empty)
    clone = r.CloneVmRequest(name="db", spec=VmSpec(name="db2"), power=Power.RUNNING)
    assert announces_first_boot((await empty.call("VmService/CloneVm", clone)).warnings)
    assert await sees_seed(empty, "db2")
    with pytest.raises(BlixardError, match="repeats the first boot"):
        await empty.apply("db", user_data="#!/bin/sh\n")
    mask = ("user_data", "cloud_init_seed")
    await empty.apply("db", user_data="#!/bin/sh\n", update_mask=mask, state=DesiredState.RESTARTED)
    assert await sees_seed(empty)


async def test_given_host_name_reaches_the_guest(empty: InProcessNode, config: Path) -> None:
    reply = await import_path(empty, config, hostname="other", power=Power.RUNNING)
    assert announces_first_boot(reply.warnings)
    assert await sees_seed(empty)


async def test_archive_is_a_copy_only_beside_the_original(
    empty: InProcessNode, config: Path
) -> None:
    await import_path(empty, config)
    await empty.wait("db", WaitCondition.DEFINED)
    archive = await exported(empty, "db")
    assert announces_first_boot(
        (await imported(empty, archive, "copy", power=Power.RUNNING)).warnings
    )
    assert await sees_seed(empty, "copy")
    await empty.apply("db", state=DesiredState.ABSENT)
    await empty.wait("db", WaitCondition.ABSENT)
    await imported(empty, archive, "moved", power=Power.RUNNING)
    assert not await sees_seed(empty, "moved")
    assert empty.vm("moved").spec.nics[0].mac == MAC


def test_restore_adds_the_seed_only_with_other_macs() -> None:
    spec = VmSpec(nics=(NicSpec(mac=MAC),), cloud_init_seed=CloudInitSeed.AUTO)
    other = replace(spec, nics=(NicSpec(mac="52:54:00:00:00:02"),))
    for replaced, keep_identity, is_copy in (
        (spec, True, False),
        (None, True, False),
        (spec, False, False),
        (other, False, True),
        (None, False, True),
    ):
        restored = identity.for_restore(spec, replaced, keep_identity=keep_identity)
        assert restored.has_seed(has_user_data=False) is is_copy
        assert announces_first_boot(identity.copy_warnings(spec, restored)) is is_copy
