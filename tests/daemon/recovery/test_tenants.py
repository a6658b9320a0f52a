"""Each kind of record has its declared fate in a transfer, a reuse of a name and a removal."""

from __future__ import annotations

import re

import msgspec
import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.replicated.records import Cloning
from blixard.model.vm_recovery import OldDiskOrigin, OldDiskRecord
from blixard.services.tenants.implied import implied_removals
from blixard.services.tenants.resources import LISTS
from blixard.state import codec
from blixard.state.access.ownership import BACKUPS, FATES, UNOWNED, AtRemoval, AtReuse, AtTransfer
from blixard.state.cluster import ClusterState
from blixard.state.replication.last_copies import is_needed
from blixard.state.scope import Scope
from tests.services.problems.world import World
from tests.support.clusters.operated import OperatedCluster

TEAM = "--tenant crimson"
HOLD = 'forbid (principal, action, resource) when { resource.tenant == "crimson" };'


def declared(*fates: object) -> set[str]:
    return {table for table, row in FATES.items() if set(row) & set(fates)}


async def tables_naming(cluster: OperatedCluster, word: str) -> set[str]:
    """Search the encoded state, which does not depend on the code that lists a tenant's records."""
    tables = msgspec.msgpack.decode(codec.encode(cluster.state))
    tables[BACKUPS] = await cluster.client.vm_backups()
    return {name for name, table in tables.items() if word in str(table)} - {"results"}


async def add_team(cluster: OperatedCluster) -> None:
    """Give the tenant a record in each table."""
    await cluster.add_hosts("node2")
    await cluster.client.set_policy("hold", HOLD)
    await cluster.client.upload_image(cluster.root / "tiny.img", "own", "1", tenant="crimson")
    for name in ("mine", "ours"):
        (cluster.root / name).mkdir()
    small = f"--memory 64MiB --disk 2MiB {TEAM}"
    for line in (
        "cluster retention --keep 1d",
        "quota set crimson --vms 9",
        f"token create --name ci --role operator {TEAM}",
        f"pool create mine --path {cluster.root}/mine --plain-directory {TEAM}",
        f"pool create ours --path {cluster.root}/ours --plain-directory "
        "--quota crimson=9 --quota lab=7",
        f"network create back --subnet 10.20.0.0/24 {TEAM}",
        f"security-group create open {TEAM}",
        f"device-class create dongle --bus usb --id 0529:0001 {TEAM} --tenant lab",
        f"vm create gone --image tiny:1 --node node1 {small}",
        "vm delete gone --force",
        f"vm create shop --image own:1 --node node2 --volume data,size=1MiB {small}",
        f"vm backup schedule set nightly --vm shop --every 1d --keep-last 1 --pause {TEAM}",
    ):
        await cluster.run(line)
    await cluster.replicate("shop")
    await cluster.lose("node2")
    await cluster.run("vm recover shop --host-is-off")
    await cluster.bring_back("node2")
    await cluster.until(lambda: not any(disk.awaited for disk in cluster.state.old_disks.values()))
    await cluster.run("vm backup create shop")
    await cluster.run("vm backup drill shop")
    await cluster.until(lambda: len(cluster.state.vms) == 1)


async def remove(cluster: OperatedCluster, tenant: str) -> list[str]:
    """Run one plan, and return the first word of each entry that stays."""
    plan = await cluster.run(f"tenant plan-removal {tenant}")
    for line in re.findall(r"^blixard (.*)", plan, re.MULTILINE):
        await cluster.run(line)
    staying = re.findall(r"STAYS: (\w+)", plan)
    assert ("Plan again" in plan) == bool(staying)
    return staying


def test_each_field_of_the_state_declares_its_fates() -> None:
    assert sorted([*FATES, *UNOWNED]) == sorted([*ClusterState.__struct_fields__, BACKUPS])
    assert set(LISTS) == declared(AtRemoval.PLANNED)


@pytest.mark.virtual_time
async def test_records_have_their_declared_fates(cluster: OperatedCluster) -> None:
    await add_team(cluster)
    assert declared(AtRemoval.PLANNED) <= await tables_naming(cluster, "crimson") <= set(FATES)
    assert re.search(r"backups +shop +1 in nas", await cluster.run("tenant show crimson"))

    warnings = await cluster.run("vm update shop --tenant indigo")
    assert "the backups of VM shop stay" in warnings and "of VM shop stays with" in warnings
    assert await tables_naming(cluster, "indigo") == declared(AtTransfer.FOLLOWS)
    view = Scope(["crimson"]).view(cluster.state)
    assert [is_needed(view, disk) for disk in view.old_disks.values()] == [False]
    plan = await cluster.run("tenant plan-removal crimson")
    assert re.findall(r"STAYS: (\w+).*of tenant indigo", plan) == ["old", "backups"]
    assert re.findall(r"\nblixard (\w+ \w+)", plan) == ["tenant plan", "token revoke", "vm backup"]
    token = await cluster.client.create_token("lead", Role.ADMIN, tenants=["crimson"])
    delete = f"vm old-disk delete {min(view.old_disks)} --data-lost --token {token}"
    assert "requires a token without tenants" in await cluster.run(delete, code=None)
    preview = f"vm recover shop --old-disk {min(view.old_disks)} --dry-run"
    assert "--tenant indigo gives the old disk's data" in await cluster.run(preview, code=None)
    await cluster.run(f"{preview} --tenant indigo")
    output = await cluster.run("vm update shop --backups-from crimson")
    await cluster.run(preview)
    assert "(backups: 1, old disks: 1)" in output and "unchanged" not in output
    moved = declared(AtTransfer.FOLLOWS, AtTransfer.ON_REQUEST)
    assert await tables_naming(cluster, "indigo") == moved

    await cluster.run("vm rename shop store")
    await cluster.run("vm create shop --image tiny:1 --memory 64MiB --tenant lab")
    assert await tables_naming(cluster, cluster.vm("shop").uuid) == {"vms"}
    assert declared(AtReuse.SAME_TENANT) == {"schedules", BACKUPS}
    assert not cluster.state.schedules["nightly"].covers(cluster.vm("shop"))
    assert len((await cluster.client.list_recovery_points("shop")).points) == 1

    await cluster.run("vm update store --deletion-protection")
    await cluster.run("volume update data --deletion-protection")
    await cluster.run("policy delete hold")
    ended = {"tokens", "backup_operations"}  # Revoked tokens and finished operations expire.
    assert "quota" in await remove(cluster, "crimson")
    for tenant in ("crimson", "indigo"):
        assert not await remove(cluster, tenant)
        await cluster.until(lambda: not cluster.state.deleted_vms)
        assert "nothing was found" in await cluster.run(f"tenant show {tenant}")
        assert await tables_naming(cluster, tenant) <= declared(AtRemoval.HISTORY) | ended
    assert cluster.state.pools["ours"].spec.quotas_mib == {"lab": 7}
    assert cluster.state.device_classes["dongle"].spec.tenants == ("lab",)
    assert [vm.name for vm in cluster.state.vms.values()] == ["shop"]


async def test_a_plan_spares_what_has_passed_to_another_tenant(cluster: OperatedCluster) -> None:
    await cluster.run("cluster retention --keep 1d")
    await cluster.client.upload_image(cluster.root / "tiny.img", "own", "1", tenant="crimson")
    small = f"--image own:1 --memory 64MiB --disk 2MiB {TEAM}"
    await cluster.run(f"vm create keep --volume data,size=1MiB --deletion-protection {small}")
    await cluster.run("volume update data --deletion-protection")
    await cluster.run(f"network create back --subnet 10.20.0.0/24 {TEAM}")
    await cluster.run(f"security-group create open {TEAM}")
    plan = await cluster.run("tenant plan-removal crimson")
    assert f"export BLIXARD_ENDPOINT={cluster['node1'].endpoint}\n" in plan
    check, *removals = re.findall(r"^blixard (.*)", plan, re.MULTILINE)
    await cluster.run(check)
    assert "(tenant crimson)" in (await cluster.command(*removals[1].split())).stderr

    await cluster.run("vm update keep --tenant indigo")
    await cluster.run("network update back --tenant indigo")
    await cluster.run("security-group delete open")
    await cluster.run("security-group create open --tenant indigo")
    assert "have changed since this plan was written" in await cluster.run(check, code=None)
    assert len(removals) == 8
    for line in removals:
        exit_code, output = await cluster.try_run(line)
        assert exit_code and ("belongs to tenant indigo" in output or "vm purge" in line), output
    assert cluster.vm("keep").spec.deletion_protection
    assert cluster.state.volumes["data"].deletion_protection


@pytest.mark.parametrize("retention", ["off", "on", "already deleted"])
async def test_a_plan_omits_the_old_disks_that_go_with_a_vm(
    cluster: OperatedCluster, retention: str
) -> None:
    if retention != "off":
        await cluster.run("cluster retention --keep 1d")
    await cluster.run(f"vm create shop --image tiny:1 --memory 64MiB --disk 2MiB {TEAM}")
    await cluster.client.upload_image(cluster.root / "tiny.img", "own", "1", tenant="crimson")
    await cluster.run("vm backup create shop")
    await cluster.run("vm stop shop --force")
    await cluster.run("vm backup restore shop --replace")
    await cluster.run("vm rebuild shop --image own:1")
    await cluster.until(lambda: sum(not d.awaited for d in cluster.state.old_disks.values()) == 2)
    if retention == "already deleted":
        await cluster.run("vm delete shop --force")
    assert (await cluster.run("tenant show crimson")).count("old disk") == 2
    assert "old-disk delete" not in await cluster.run("tenant plan-removal crimson")
    assert not await remove(cluster, "crimson")
    await cluster.until(lambda: not (cluster.state.old_disks or cluster.state.deleted_vms))
    assert "nothing was found" in await cluster.run("tenant show crimson")


def test_a_plan_omits_only_what_the_deletion_of_a_vm_removes() -> None:
    world = World()
    world.change_vm(clone_of="source", cloning=Cloning(volumes={"copy": "data"}))
    vm = world.vm("web")
    origin = OldDiskOrigin(data_at_ms=1, pools={}, image_sha256="", disk_bytes=1, expires_at_ms=9)
    disk = OldDiskRecord(id="", vm=vm.uuid, name="web", node="n1", at_ms=1, origin=origin)
    for key, fields in {
        "restore": {},
        "failover": {"origin": msgspec.UNSET},
        "on a removed node": {"node": "gone"},
        "on a lost node": {"node": "n3"},
    }.items():
        world.put("old_disks", key, msgspec.structs.replace(disk, id=key, **fields))
    world.lose("n3")
    implied = implied_removals(world.state, vm.owner, world.now_ms, LISTS)
    assert implied == {("volume", "copy"), ("old_disk", "restore")}
    assert not implied_removals(world.state, vm.owner, world.now_ms, {"old_disks", "volumes"})


async def test_a_plan_omits_the_sessions_that_end_with_a_token(cluster: OperatedCluster) -> None:
    token = await cluster.client.create_token("ci", Role.OPERATOR, tenants=["crimson"])
    async with AsyncClient(cluster["node1"].endpoint, token=token) as client:
        await client.create_sign_in_link()
    assert "session" in await cluster.run("tenant show crimson")
    assert (await cluster.run("tenant plan-removal crimson")).count("token revoke") == 1
    assert not await remove(cluster, "crimson")
    assert "nothing was found" in await cluster.run("tenant show crimson")


async def test_a_plan_runs_to_its_end_while_a_node_is_down(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.client.upload_image(cluster.root / "tiny.img", "own", "1", tenant="crimson")
    small = f"--image own:1 --memory 64MiB --disk 2MiB {TEAM}"
    await cluster.run(f"vm create far --node node2 --volume data,size=1MiB {small}")
    await cluster.run(f"vm create near --node node1 {small}")
    await cluster.run(f"volume create spare --size 1MiB --node node2 {TEAM}")
    await cluster.run(f"network create back --subnet 10.20.0.0/24 {TEAM}")
    await cluster.run("vm backup create far")
    await cluster.replicate("near")
    await cluster.lose("node2")
    assert "on node2; node node2 has been unreachable" in await cluster.run("tenant show crimson")
    assert await remove(cluster, "crimson") == ["vm", "volume", "volume", "backups", "image"]
    assert cluster.state.vm("near") is None
    await cluster.bring_back("node2")
    await cluster.run("vm backup schedule set all --vm far --every 1d --keep-last 1")
    plan = await cluster.run("tenant plan-removal crimson")
    assert "STAYS: backups far" in plan and "unreachable" not in plan


@pytest.mark.virtual_time
async def test_data_lost_is_advised_only_where_it_works(cluster: OperatedCluster) -> None:
    await cluster.add_vm("shop")
    await cluster.run("vm backup create shop")
    await cluster.run("vm update shop --tenant indigo")
    await cluster.run("vm stop shop --force")
    cluster.files("shop")[0].unlink()
    (backup,) = await cluster.client.vm_backups()
    token = await cluster.client.create_token("former", Role.ADMIN, tenants=["default"])
    delete = f"vm backup delete shop {backup.id}"
    refusal = await cluster.run(f"{delete} --data-lost --token {token}", code=None)
    assert "still needed" in refusal and "--data-lost" not in refusal
    assert "--data-lost deletes" in await cluster.run(delete, code=None)


async def test_devices_are_limited(cluster: OperatedCluster) -> None:
    cluster["node1"].settings["vm.fake_devices"] = ["usb:0529:0001:A1", "usb:0529:0001:A2"]
    await cluster["node1"].restart()
    await cluster.until(lambda: cluster.state.devices)
    await cluster.run("device-class create dongle --bus usb --id 0529:0001")
    await cluster.run("quota set default --devices 1")
    await cluster.add_vm("web", "--device dongle")
    await cluster.add_vm("db")
    for line in ("vm update db", "vm create app --image tiny --memory 64MiB --no-start"):
        assert "quota devices of" in await cluster.run(f"{line} --device dongle", code=None)
    assert "1 of 1" in await cluster.run("quota get default")
