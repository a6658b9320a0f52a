"""``blixard cluster platform``, and ``blixard vm update --platform``."""

from __future__ import annotations

import json

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.platform import GuestCpu, Platform, PlatformWish
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

OLD = Platform(
    number=1,
    machine="pc-q35-7.2",
    cpus=(
        GuestCpu(accelerator="kvm", vendor="AMD", model="EPYC", added=("a", "b"), missing=("c",)),
        GuestCpu(accelerator="kvm", vendor="Intel", model="Haswell"),
    ),
)
NEW = Platform(number=2, machine="pc-q35-10.0", cpus=OLD.cpus[1:], nic_boot_rom="none")
REPLY = r.PlatformReply(
    current=OLD,
    newest=NEW,
    members=(
        r.PlatformMember(
            node="n1", accelerator="kvm", vendor="Intel", cpu="Haswell", machine="pc-q35-10.0"
        ),
        r.PlatformMember(node="n2", accelerator="tcg", lacks="its QEMU is too old"),
    ),
    used=(r.PlatformUse(vms=3), r.PlatformUse(number=1, machine="pc-q35-7.2", vms=12)),
)
SHOWN = """\
 new VMs   platform 1: pc-q35-7.2, kvm AMD EPYC +2 -1; kvm Intel Haswell
 possible  platform 2: pc-q35-10.0 without boot ROMs, kvm Intel Haswell

 NODE  RUNS ON  CPU            MACHINE      LACKS
 n1    kvm      Intel Haswell  pc-q35-10.0  -
 n2    tcg      -              -            its QEMU is too old

 PLATFORM  MACHINE     VMS
 host      -           3
 1         pc-q35-7.2  12

next: blixard cluster platform --raise
"""


async def test_current_and_newest_platforms_are_shown(run: Run, cluster: ApiNode) -> None:
    cluster.answer("GetPlatform", REPLY)
    assert await run("cluster", "platform") == (0, SHOWN, "")
    assert cluster.names() == ["GetPlatform"]
    shown = await run("cluster", "platform", "-o", "json")
    assert json.loads(shown.out)["newest"]["machine"] == "pc-q35-10.0"


async def test_no_platform_exists_before_the_first_vm(run: Run, cluster: ApiNode) -> None:
    cluster.answer(
        "GetPlatform", r.PlatformReply(why_none="n2 has not reported its CPU features yet")
    )
    shown = await run("cluster", "platform")
    assert " new VMs       not set yet: the first VM sets the platform\n" in shown.out
    assert " cannot raise  n2 has not reported its CPU features yet\n" in shown.out


async def test_raise_and_its_dry_run(run: Run, cluster: ApiNode) -> None:
    cluster.answer("RaisePlatform", replace(REPLY, changed=True))
    dry = await run("cluster", "platform", "--raise", "--dry-run")
    assert " would be  platform 2: pc-q35-10.0" in dry.out
    assert cluster.calls[-1].request == r.RaisePlatformRequest(dry_run=True)
    raised = replace(REPLY, changed=True, current=NEW, newest=None)
    cluster.answer("RaisePlatform", raised)
    applied = await run("cluster", "platform", "--raise")
    assert applied.out.startswith(" new VMs  platform 2: pc-q35-10.0")
    assert cluster.calls[-1].request == r.RaisePlatformRequest()
    cluster.answer("RaisePlatform", replace(raised, changed=False))
    assert "the platform is unchanged" in (await run("cluster", "platform", "--raise")).err
    without_raise = await run("cluster", "platform", "--dry-run")
    assert without_raise.code != 0
    assert "--raise" in without_raise.err


async def test_vm_update_requests_the_current_platform(run: Run, cluster: ApiNode) -> None:
    created = await run("vm", "create", "web1", "--image", "tiny-debian:1")
    assert created.code == 0, created.err
    updated = await run("vm", "update", "web1", "--platform", "current")
    assert updated.code == 0, updated.err
    request = next(call.request for call in cluster.calls if call.method.name == "UpdateVm")
    assert request.platform is PlatformWish.CURRENT
    assert request.update_mask == ()
