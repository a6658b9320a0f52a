"""Every call warns about cloud-init data that would cause problems in the guest."""

from __future__ import annotations

import yaml
from msgspec import UNSET

from blixard.model import requests as r
from blixard.model.errors import Code
from blixard.model.foreign import ForeignDomain
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, NicSpec, VmSpec, WaitCondition
from tests.services.importing.test_archive import exported, imported
from tests.support.clusters.in_process_node import InProcessNode

W, STOPPED = WaitCondition, DesiredState.STOPPED
GOOD, TABS = "#cloud-config\npackages: []\n", "#cloud-config\nusers:\n\t- name: anna\n"
INTERFACES = "auto eth0\niface eth0 inet dhcp\n"
LAN = (NicSpec(network="lan"),)


def static(mac: str = "52:54:00:00:00:01", address: str = "10.0.0.5") -> str:
    return (
        f"version: 2\nethernets:\n  lan:\n    match: {{macaddress: '{mac}'}}\n"
        f"    addresses: [{address}/24]\n"
    )


def seed(node: InProcessNode, name: str) -> bytes:
    return (node.root / "vms" / node.vm(name).uuid / "seed.iso").read_bytes()


async def test_each_call_that_takes_cloud_init_data_warns(node: InProcessNode) -> None:
    texts = {"user_data": TABS, "network_config": INTERFACES}
    node.backend.foreign_domains.append(
        ForeignDomain(name="old", uuid="u", vcpus=1, memory_mib=64, disk_path=__file__)
    )
    spec = VmSpec(name="web1", image="tiny", **texts)
    replies = [
        await node.call("VmService/CreateVm", r.CreateVmRequest(spec=spec)),
        await node.apply("web1", **texts),
        await node.apply("web2", image="tiny", dry_run=True, **texts),
        await node.call("VmService/UpdateVm", r.UpdateVmRequest(spec=spec)),
    ]
    await node.wait("web1", W.DEFINED)
    clone = r.CloneVmRequest(name="web1", spec=VmSpec(name="web3", **texts))
    replies.append(await node.call("VmService/CloneVm", clone))
    adopt = r.AdoptVmRequest(domain="old", spec=VmSpec(name="web4", **texts))
    replies.append([item async for item in node.stream("VmService/AdoptVm", adopt)][-1])
    (seed_warning,) = (text for text in replies[-1].warnings if "new cloud-init seed" in text)
    for reply in replies:
        first, second = (text for text in reply.warnings if text != seed_warning)
        assert first.startswith("user_data, line 3: ")
        assert second.startswith("network_config, line 1: ")


async def test_valid_or_unused_data_gives_no_warning(node: InProcessNode) -> None:
    reply = await node.apply(image="tiny", user_data=GOOD, network_config=static())
    assert reply.warnings == ()
    reply = await node.apply(user_data=TABS, update_mask=("description",))
    assert reply.warnings == ()
    reply = await node.apply(user_data=TABS, state=DesiredState.ABSENT)
    assert reply.warnings == ()


async def test_clone_without_the_address_of_its_source_gives_a_warning(node: InProcessNode) -> None:
    given = {"image": "tiny", "nics": LAN, "state": STOPPED}
    await node.apply(**given, network_config=static())
    await node.wait("web1", W.DEFINED)
    for dry_run in (True, False):
        reply = await node.apply("web2", clone_of="web1", dry_run=dry_run)
        (warning,) = reply.warnings
        assert "web2 uses DHCP" in warning
    other = await node.apply("web3", **given, network_config=static(address="10.0.0.6"))
    elsewhere = await node.apply("web4", **given | {"nics": ()}, network_config=static())
    assert (other.warnings, elsewhere.warnings) == ((), ())


async def test_clone_and_import_get_their_own_macs_in_network_config(node: InProcessNode) -> None:
    mac = "52:54:00:00:00:01"
    nics = (NicSpec(network="lan", mac=mac), NicSpec())

    def dhcp(mac: str) -> str:
        return static(mac).replace("addresses: [10.0.0.5/24]", "dhcp4: true")

    await node.apply(image="tiny", nics=nics, state=STOPPED, network_config=dhcp(mac.upper()))
    await node.wait("web1", W.DEFINED)
    await node.apply("web2", clone_of="web1")
    await node.wait("web2", W.DEFINED)
    await imported(node, await exported(node), "web3")
    await node.wait("web3", W.DEFINED)
    for name in ("web2", "web3"):
        spec = node.vm(name).spec
        assert spec.nics[0].mac != mac
        assert spec.network_config == dhcp(spec.nics[0].mac)
        assert spec.nics[0].mac.encode() in seed(node, name)
    given = await node.apply("web4", clone_of="web1", network_config=static())
    assert given.vm is not None
    assert given.vm.spec.network_config == static(), "a given config is not rewritten"


async def test_seed_configures_every_interface(node: InProcessNode) -> None:
    await node.apply("one", image="tiny", state=STOPPED)
    await node.apply("two", image="tiny", state=STOPPED, nics=(NicSpec(), *LAN))
    for name in ("one", "two"):
        await node.wait(name, W.DEFINED)
    assert b"dhcp4" not in seed(node, "one"), "the image configures a single interface"
    for nic in node.vm("two").spec.nics:
        assert nic.mac.encode() in seed(node, "two")
    await node.apply("one", nics=(NicSpec(), *LAN))
    await node.until_backend(lambda: node.vm("one").spec.nics[1].mac.encode() in seed(node, "one"))


async def test_new_user_data_before_the_first_boot_causes_no_warning(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", W.STOPPED)
    assert not (await node.apply(user_data=GOOD)).warnings


async def test_user_data_is_changed_for_the_next_first_boot(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=DesiredState.STARTED, user_data=GOOD)
    await node.wait("web1", W.RUNNING)
    new = "#cloud-config\npassword: battery-staple\n"
    before, dry = node.vm("web1"), await node.apply(user_data=new, dry_run=True)
    assert (dry.changed, node.vm("web1")) == (True, before)
    for changed in (True, False):
        reply = await node.apply(user_data=new)
        assert (reply.changed, reply.reboot_required) == (changed, False)
        if changed:
            (action,) = reply.actions
            assert action.startswith("update user_data")
            (warning,) = reply.warnings
            assert "'blixard vm restart web1'" in warning and "only the SSH keys" in warning
            texts = [yaml.safe_load(text)["user_data"] for text in (reply.before, reply.after)]
            assert texts[0] != texts[1] and "battery" not in reply.after
    await node.until_backend(lambda: b"battery-staple" in seed(node, "web1"))
    after = node.vm("web1")
    assert isinstance(after.sealed_user_data, c.Sealed)
    assert before.uuid.encode() in seed(node, "web1"), "the instance ID is unchanged"
    await node.apply(user_data="", update_mask=("user_data",))
    await node.until_backend(lambda: b"#cloud-config" not in seed(node, "web1"))
    assert node.vm("web1").sealed_user_data is UNSET


async def test_replayed_command_of_level_7_cannot_change_user_data(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STOPPED)
    vm = node.vm("web1")
    body = c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, user_data=None)
    command = c.Command(level=7, at_ms=node.state.clock_ms, proposer="n1", body=body)
    outcome = await node.node.consensus.propose(c.encode(command))
    assert (outcome.code, outcome.field) == (Code.FAILED_PRECONDITION, "spec.user_data")
