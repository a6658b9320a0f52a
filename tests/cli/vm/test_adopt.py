"""``blixard vm adopt`` and ``discard``: requests and output."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.foreign import ForeignDomain
from blixard.model.vm import Power, VmSpec
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode


async def test_adopt_list_output(run: Run, cluster: ApiNode) -> None:
    domains = (
        ForeignDomain(
            name="busy", vcpus=1, memory_mib=512, problem="it is running: shut it down first"
        ),
        ForeignDomain(name="legacy", vcpus=2, memory_mib=2048, disk_path="/srv/legacy.qcow2"),
    )
    cluster.answer("ListForeignDomains", r.ListForeignDomainsReply(domains=domains))
    assert (await run("vm", "adopt", "--list")).out == (
        " NAME    VCPUS  MEMORY   DISK               ADOPTION\n"
        " busy    1      512 MiB  -                  it is running: shut it down first\n"
        " legacy  2      2 GiB    /srv/legacy.qcow2  can be adopted\n"
    )
    assert (await run("vm", "adopt", "--list", "-q")).out == "busy\nlegacy\n"


async def test_adopt_waits_for_the_vm(run: Run, cluster: ApiNode) -> None:
    disk = cluster.node.import_dir / "legacy.raw"
    disk.write_bytes(b"legacy" * 1024)
    legacy = ForeignDomain(name="legacy", vcpus=1, memory_mib=512, disk_path=str(disk))
    cluster.node.backend.foreign_domains.append(legacy)
    result = await run("vm", "adopt", "legacy", "--name", "web1", "--memory", "1GiB")
    assert result == (0, "web1 is stopped on n1\n", "")
    assert cluster.names() == ["AdoptVm", "WaitVm"]
    assert cluster.calls[0].request == r.AdoptVmRequest(
        domain="legacy",
        spec=VmSpec(name="web1", memory_mib=1024),
        update_mask=("memory_mib",),
        power=Power.STOPPED,
    )


async def test_orphaned_domain_is_listed(run: Run, cluster: ApiNode) -> None:
    left_over = ForeignDomain(name="web1", vcpus=1, memory_mib=512, left_over=True)
    cluster.answer("ListForeignDomains", r.ListForeignDomainsReply(domains=(left_over,)))
    assert (await run("vm", "adopt", "--list")).out.endswith("can be adopted; left over\n")


async def test_missing_or_conflicting_arguments_are_usage_errors(
    run: Run, cluster: ApiNode
) -> None:
    for arguments in ((), ("legacy",), ("--name", "x"), ("legacy", "--list")):
        assert (await run("vm", "adopt", *arguments)).code == 2
    assert cluster.names() == []
