"""``blixard image share``, ``pin``, ``transfers`` and related commands."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from blixard.cli.views.transfers import format_progress
from blixard.model import requests as r
from blixard.model.image import ImageRules, Placing
from blixard.model.transfer import Priority, TransferPhase
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

TINY = "tiny-debian:1"
IN_PROGRESS = r.ImageTransfer(
    image=TINY,
    node="n2",
    phase=TransferPhase.FETCHING,
    priority=Priority.REPLICA,
    reason="pinned on n2",
    total_bytes=4 << 20,
    done_bytes=1 << 20,
    bytes_per_second=1 << 20,
    eta_seconds=3,
    started_at_ms=1,
    sources=(r.ImageSource(node="n1", bytes=1 << 20, bytes_per_second=1 << 20),),
)


def script_transfers(cluster: ApiNode, *updates: tuple[r.ImageTransfer, ...]) -> None:
    """A watcher receives `updates` in order, and a list contains the first update."""
    items = [r.ImageTransfersReply(transfers=transfers) for transfers in updates]
    cluster.answer("WatchImageTransfers", *items)
    cluster.answer("ListImageTransfers", replace(items[0], silent=("n3",)))


@pytest.fixture(autouse=True)
async def second_node(cluster: ApiNode) -> None:
    """Add the node n2, which seems to fetch every image."""
    await cluster.add_node(2)
    script_transfers(cluster, (IN_PROGRESS,), ())
    cluster.edit(
        "GetVmImage", lambda reply: replace(reply, image=replace(reply.image, holders=("n1", "n2")))
    )


async def test_share_waits_for_the_replicas(run: Run, cluster: ApiNode) -> None:
    result = await run("image", "share", TINY, "--replicas", "2")
    assert result == (0, f"{TINY} is on n1, n2\n", "")
    names = ["ReplicateVmImage", "WatchImageTransfers", "GetVmImage"]
    assert cluster.names() == names
    await run("image", "share", TINY, "--replicas", "2", "--no-wait")
    assert cluster.names() == [*names, "ReplicateVmImage"]


async def test_failed_or_timed_out_transfer_is_reported(run: Run, cluster: ApiNode) -> None:
    failed = replace(IN_PROGRESS, phase=TransferPhase.FAILED, problem="the disk is full")
    script_transfers(cluster, (IN_PROGRESS,), (failed,))
    result = await run("image", "pin", TINY, "n2")
    assert result.code != 0
    assert f"cannot transfer {TINY} to n2: the disk is full" in result.err
    script_transfers(cluster, (IN_PROGRESS,))
    result = await run("image", "pin", TINY, "n2", "--timeout", "9s")
    assert f"cannot transfer {TINY} to n2: still fetching after 9 s" in result.err


async def test_node_without_free_space_is_reported_while_waiting(
    run: Run, cluster: ApiNode
) -> None:
    waiting = replace(
        IN_PROGRESS, phase=TransferPhase.WAITING, problem="n2 lacks 5 GiB", lacking_bytes=5 << 30
    )
    script_transfers(cluster, (waiting,), (waiting,), ())
    result = await run("image", "prefetch", TINY, "n2")
    assert (result.code, result.err) == (0, f"{TINY} is waiting: n2 lacks 5 GiB\n")
    script_transfers(cluster, (waiting,))
    shown = await run("image", "show", TINY)
    assert "n2: waiting (n2 lacks 5 GiB)" in shown.out


async def test_pin_and_unpin(run: Run, cluster: ApiNode) -> None:
    assert (await run("image", "pin", TINY, "all")).out == f"{TINY} is on n1, n2\n"
    assert cluster.images["tiny-debian", "1"].placing == Placing(pins=("*",))
    shown = await run("image", "show", "tiny-debian:1")
    assert " pinned on   *\n" in shown.out
    await run("image", "unpin", TINY)
    assert cluster.images["tiny-debian", "1"].placing == Placing()


async def test_prefetch_requires_nodes_and_can_be_cancelled(run: Run, cluster: ApiNode) -> None:
    assert (await run("image", "prefetch", TINY)).code == 2
    await run("image", "prefetch", TINY, "n2", "zone=b")
    assert cluster.images["tiny-debian", "1"].placing.prefetch == ("n2", "zone=b")
    await run("image", "prefetch", TINY, "--cancel")
    assert cluster.images["tiny-debian", "1"].placing == Placing()


@pytest.mark.parametrize("words", [("share", "--replicas", "2"), ("pin", "n2"), ("prefetch", "n2")])
async def test_newest_version_is_the_default(
    run: Run, cluster: ApiNode, words: tuple[str, ...]
) -> None:
    await cluster.add_image("tiny-debian", "2")
    result = await run("image", words[0], "tiny-debian", *words[1:])
    assert (result.code, result.out.startswith("tiny-debian:2 is on ")) == (0, True)


@pytest.mark.parametrize("words", [("unpin",), ("drop",), ("prefetch", "--cancel")])
async def test_removing_replicas_requires_a_version(run: Run, words: tuple[str, ...]) -> None:
    result = await run("image", words[0], "tiny-debian", *words[1:])
    assert (result.code, "'tiny-debian' has no version" in result.err) == (2, True)


async def test_replicas_of_a_node_are_listed_and_dropped(run: Run, cluster: ApiNode) -> None:
    copy = r.ImageCopy(images=(TINY,), allocated_bytes=1 << 20, since_ms=1)
    copies = r.ListVmImageCopiesReply(
        node="n2", used_bytes=1 << 20, free_bytes=1 << 30, copies=(copy,)
    )
    cluster.answer("ListVmImageCopies", copies)
    result = await run("image", "copies", "--node", "n2")
    assert cluster.request("ListVmImageCopies").node == "n2"
    assert TINY in result.out
    assert "evicted when space is needed" in result.out
    assert result.out.endswith(" n2: 1.0 MiB used, 1.0 GiB free\n")
    dropped = r.ImageReply(image=cluster.images["tiny-debian", "1"], changed=True)
    cluster.answer("DropVmImageCopy", dropped)
    assert (await run("image", "drop", TINY, "--node", "n2")).out == f"{TINY} is on n1\n"
    assert cluster.request("DropVmImageCopy").node == "n2"


async def test_transfers_are_listed_followed_and_cancelled(run: Run, cluster: ApiNode) -> None:
    result = await run("image", "transfers")
    row = result.out.splitlines()[1].split("  ")
    assert [cell.strip() for cell in row if cell] == [
        TINY, "n2", "fetching", "25 % of 4.0 MiB", "1.0 MiB/s", "3 s", "n1 1.0 MiB",
        "pinned on n2",
    ]  # fmt: skip
    assert result.err == "no response from n3: transfers to these nodes may be missing\n"
    followed = await run("image", "transfers", TINY, "--follow")
    assert followed.out == f"{TINY} to n2: fetching (pinned on n2)\n"
    cluster.answer("CancelImageTransfer", r.CancelImageTransferReply(changed=True))
    cancelled = await run("image", "transfers", TINY, "--node", "n2", "--cancel")
    assert cancelled.out == f"the transfer of {TINY} is cancelled\n"


async def test_image_rules_are_set_and_shown(run: Run, cluster: ApiNode) -> None:
    result = await run("image", "rules", "--versions", "3", "--no-predict", "--streaming")
    assert result.out == "the image rules are changed\n"
    stored = await cluster.node.call("ClusterService/GetImageRules", r.GetImageRulesRequest())
    assert stored.rules == ImageRules(versions=3, predict=False, streaming=True)
    shown = await run("image", "rules")
    assert "evict spare replicas  when 3 newer versions exist; when space is needed\n" in shown.out
    assert json.loads((await run("image", "rules", "-o", "json")).out)["versions"] == 3


def test_progress_display_shows_sources_and_targets() -> None:
    assert format_progress([IN_PROGRESS]).splitlines() == [
        f"{TINY} → n2  {'█' * 6}{'░' * 18}  25 % 1.0 MiB/s, 3 s left",
        "    n1 ──▶ n2  1.0 MiB, 1.0 MiB/s",
    ]
