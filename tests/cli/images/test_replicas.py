"""``blixard image share``, ``pin``, ``transfers`` and the like."""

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
UNDER_WAY = r.ImageTransfer(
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
    script_transfers(cluster, (UNDER_WAY,), ())
    cluster.edit(
        "GetVmImage", lambda reply: replace(reply, image=replace(reply.image, holders=("n1", "n2")))
    )


async def test_share_waits_until_the_copies_are_there(run: Run, cluster: ApiNode) -> None:
    ran = await run("image", "share", TINY, "--replicas", "2")
    assert ran == (0, f"{TINY} is on n1, n2\n", "")
    names = ["ReplicateVmImage", "WatchImageTransfers", "GetVmImage"]
    assert cluster.names() == names
    await run("image", "share", TINY, "--replicas", "2", "--no-wait")
    assert cluster.names() == [*names, "ReplicateVmImage"]


async def test_a_transfer_that_fails_is_said(run: Run, cluster: ApiNode) -> None:
    failed = replace(UNDER_WAY, phase=TransferPhase.FAILED, problem="the disk is full")
    script_transfers(cluster, (UNDER_WAY,), (failed,))
    ran = await run("image", "pin", TINY, "n2")
    assert ran.code != 0
    assert f"{TINY} did not come to n2: the disk is full" in ran.err
    script_transfers(cluster, (UNDER_WAY,))
    ran = await run("image", "pin", TINY, "n2", "--timeout", "9s")
    assert f"{TINY} did not come to n2: it is fetching after 9 s" in ran.err


async def test_who_waits_is_told_of_a_node_without_room(run: Run, cluster: ApiNode) -> None:
    waiting = replace(
        UNDER_WAY, phase=TransferPhase.WAITING, problem="n2 lacks 5 GiB", lacking_bytes=5 << 30
    )
    script_transfers(cluster, (waiting,), (waiting,), ())
    ran = await run("image", "prefetch", TINY, "n2")
    assert (ran.code, ran.err) == (0, f"{TINY} waits: n2 lacks 5 GiB\n")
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


async def test_prefetch_says_where(run: Run, cluster: ApiNode) -> None:
    assert (await run("image", "prefetch", TINY)).code == 2
    await run("image", "prefetch", TINY, "n2", "zone=b")
    assert cluster.images["tiny-debian", "1"].placing.prefetch == ("n2", "zone=b")
    await run("image", "prefetch", TINY, "--cancel")
    assert cluster.images["tiny-debian", "1"].placing == Placing()


@pytest.mark.parametrize("words", [("share", "--replicas", "2"), ("pin", "n2"), ("prefetch", "n2")])
async def test_without_a_version_the_newest_goes(
    run: Run, cluster: ApiNode, words: tuple[str, ...]
) -> None:
    await cluster.add_image("tiny-debian", "2")
    ran = await run("image", words[0], "tiny-debian", *words[1:])
    assert (ran.code, ran.out.startswith("tiny-debian:2 is on ")) == (0, True)


@pytest.mark.parametrize("words", [("unpin",), ("drop",), ("prefetch", "--cancel")])
async def test_what_takes_copies_away_wants_the_version(run: Run, words: tuple[str, ...]) -> None:
    ran = await run("image", words[0], "tiny-debian", *words[1:])
    assert (ran.code, "'tiny-debian' has no version" in ran.err) == (2, True)


async def test_copies_of_a_node(run: Run, cluster: ApiNode) -> None:
    copy = r.ImageCopy(images=(TINY,), allocated_bytes=1 << 20, since_ms=1)
    copies = r.ListVmImageCopiesReply(
        node="n2", used_bytes=1 << 20, free_bytes=1 << 30, copies=(copy,)
    )
    cluster.answer("ListVmImageCopies", copies)
    ran = await run("image", "copies", "--node", "n2")
    assert cluster.request("ListVmImageCopies").node == "n2"
    assert TINY in ran.out
    assert "may go when room is needed" in ran.out
    assert ran.out.endswith(" n2: 1.0 MiB used, 1.0 GiB free\n")
    dropped = r.ImageReply(image=cluster.images["tiny-debian", "1"], changed=True)
    cluster.answer("DropVmImageCopy", dropped)
    assert (await run("image", "drop", TINY, "--node", "n2")).out == f"{TINY} is on n1\n"
    assert cluster.request("DropVmImageCopy").node == "n2"


async def test_transfers(run: Run, cluster: ApiNode) -> None:
    ran = await run("image", "transfers")
    row = ran.out.splitlines()[1].split("  ")
    assert [cell.strip() for cell in row if cell] == [
        TINY, "n2", "fetching", "25 % of 4.0 MiB", "1.0 MiB/s", "3 s", "n1 1.0 MiB",
        "pinned on n2",
    ]  # fmt: skip
    assert ran.err == "no answer from n3: transfers to them may be missing\n"
    followed = await run("image", "transfers", TINY, "--follow")
    assert followed.out == f"{TINY} to n2: fetching (pinned on n2)\n"
    cluster.answer("CancelImageTransfer", r.CancelImageTransferReply(changed=True))
    cancelled = await run("image", "transfers", TINY, "--node", "n2", "--cancel")
    assert cancelled.out == f"the transfer of {TINY} is cancelled\n"


async def test_rules(run: Run, cluster: ApiNode) -> None:
    ran = await run("image", "rules", "--versions", "3", "--no-predict")
    assert ran.out == "the rules for images are changed\n"
    stored = await cluster.node.call("ClusterService/GetImageRules", r.GetImageRulesRequest())
    assert stored.rules == ImageRules(versions=3, predict=False)
    shown = await run("image", "rules")
    assert "go            when 3 newer versions are there; when room is needed\n" in shown.out
    assert json.loads((await run("image", "rules", "-o", "json")).out)["versions"] == 3


def test_the_picture_says_who_sends_what_to_whom() -> None:
    assert format_progress([UNDER_WAY]).splitlines() == [
        f"{TINY} → n2  {'█' * 6}{'░' * 18}  25 % 1.0 MiB/s, 3 s left",
        "    n1 ──▶ n2  1.0 MiB, 1.0 MiB/s",
    ]
