"""``blixard top``."""

from __future__ import annotations

import json

from blixard.model import requests as r
from blixard.model.vm import DesiredState, WaitCondition
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode
from tests.support.usage import manual_sampling, take_samples  # noqa: F401

GIB = 1 << 30
OUTPUT = """\
 NODE  CPU       MEMORY               READ/S   WRITE/S  RECEIVE/S  SEND/S  STORAGE
 n1    42% of 8  6.0 GiB of 16.0 GiB  1.0 MiB  2.0 KiB  0 B        300 B   50.0 GiB of 200.0 GiB

 VM    NODE  CPU        MEMORY              READ/S  WRITE/S  RECEIVE/S  SEND/S  CPU WAIT
 web1  n1    100% of 2  1.5 GiB of 2.0 GiB  0 B     0 B      0 B        0 B     0%
 and 4 more; --limit 0 shows all
"""


async def test_options_select_and_order_the_vms(run: Run, cluster: ApiNode) -> None:
    node = cluster.node
    assert "no running VM" in (await run("top")).out
    for name, memory_mib in (("a", 64), ("b", 1024), ("c", 256)):
        await node.apply(
            name, image="tiny-debian", memory_mib=memory_mib, state=DesiredState.STARTED
        )
        await node.wait(name, WaitCondition.RUNNING)
    await take_samples(node.runtime.node_ctx.usage)
    assert (await run("top", "--sort", "memory", "--limit", "2", "-q")).out == "b\nc\n"
    reply = json.loads((await run("top", "a", "--node", "n1", "-o", "json")).out)
    assert (reply["hosts"][0]["node"], [vm["name"] for vm in reply["vms"]]) == ("n1", ["a"])


async def test_tables_and_the_warning_about_missing_nodes(run: Run, cluster: ApiNode) -> None:
    host = r.Usage(0, "n1", 41.6, 8, 6 * GIB, 16 * GIB, 1 << 20, 2048, 0, 300, 50 * GIB, 200 * GIB)
    vm = r.VmUsage("web1", "", r.Usage(0, "n1", 100, 2, 3 * GIB // 2, 2 * GIB))
    cluster.answer("ListUsage", r.ListUsageReply((host,), (vm,), 5, ("n2",)))
    result = await run("top")
    assert (result.code, result.out) == (0, OUTPUT)
    assert "no usage from n2" in result.err
