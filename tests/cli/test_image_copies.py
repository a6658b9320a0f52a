"""``blixard image share``, ``pin``, ``transfers`` and the like."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from blixard.cli.views.transfers import picture
from blixard.model.image import ImageRules, Placing
from blixard.model.transfer import TransferPhase
from tests.cli.conftest import Run
from tests.support.memory_cluster import MemoryCluster
from tests.support.memory_images import UNDER_WAY

TINY = "tiny-debian:1"


async def test_share_waits_until_the_copies_are_there(run: Run, cluster: MemoryCluster) -> None:
    ran = await run("image", "share", TINY, "--replicas", "2")
    assert ran == (0, f"{TINY} is on demo1, demo2\n", "")
    names = ["ReplicateVmImage", "WatchImageTransfers", "GetVmImage"]
    assert cluster.names() == names
    await run("image", "share", TINY, "--replicas", "2", "--no-wait")
    assert cluster.names() == [*names, "ReplicateVmImage"]


async def test_a_transfer_that_fails_is_said(run: Run, cluster: MemoryCluster) -> None:
    failed = replace(UNDER_WAY, phase=TransferPhase.FAILED, problem="the disk is full")
    cluster.copies.transfers = [(UNDER_WAY,), (failed,)]
    ran = await run("image", "pin", TINY, "demo2")
    assert ran.code != 0
    assert f"{TINY} did not come to demo2: the disk is full" in ran.err
    cluster.copies.transfers = [(UNDER_WAY,)]
    ran = await run("image", "pin", TINY, "demo2", "--timeout", "9s")
    assert f"{TINY} did not come to demo2: it is fetching after 9 s" in ran.err


async def test_who_waits_is_told_of_a_node_without_room(run: Run, cluster: MemoryCluster) -> None:
    waiting = replace(
        UNDER_WAY, phase=TransferPhase.WAITING, problem="demo2 lacks 5 GiB", lacking_bytes=5 << 30
    )
    cluster.copies.transfers = [(waiting,), (waiting,), ()]
    ran = await run("image", "prefetch", TINY, "demo2")
    assert (ran.code, ran.err) == (0, f"{TINY} waits: demo2 lacks 5 GiB\n")
    cluster.copies.transfers = [(waiting,)]
    shown = await run("image", "show", TINY)
    assert "demo2: waiting (demo2 lacks 5 GiB)" in shown.out


async def test_pin_and_unpin(run: Run, cluster: MemoryCluster) -> None:
    assert (await run("image", "pin", TINY, "all")).out == f"{TINY} is on demo1, demo2\n"
    assert cluster.images["tiny-debian", "1"].placing == Placing(pins=("*",))
    shown = await run("image", "show", "tiny-debian:1")
    assert " pinned on   *\n" in shown.out
    await run("image", "unpin", TINY)
    assert cluster.images["tiny-debian", "1"].placing == Placing()


async def test_prefetch_says_where(run: Run, cluster: MemoryCluster) -> None:
    assert (await run("image", "prefetch", TINY)).code == 2
    await run("image", "prefetch", TINY, "demo2", "zone=b")
    assert cluster.images["tiny-debian", "1"].placing.prefetch == ("demo2", "zone=b")
    await run("image", "prefetch", TINY, "--cancel")
    assert cluster.images["tiny-debian", "1"].placing == Placing()


@pytest.mark.parametrize(
    "words", [("share", "--replicas", "2"), ("pin", "demo2"), ("prefetch", "demo2")]
)
async def test_without_a_version_the_newest_goes(
    run: Run, cluster: MemoryCluster, words: tuple[str, ...]
) -> None:
    cluster.images["tiny-debian", "2"] = replace(cluster.images["tiny-debian", "1"], version="2")
    ran = await run("image", words[0], "tiny-debian", *words[1:])
    assert (ran.code, ran.out.startswith("tiny-debian:2 is on ")) == (0, True)


@pytest.mark.parametrize("words", [("unpin",), ("drop",), ("prefetch", "--cancel")])
async def test_what_takes_copies_away_wants_the_version(run: Run, words: tuple[str, ...]) -> None:
    ran = await run("image", words[0], "tiny-debian", *words[1:])
    assert (ran.code, "'tiny-debian' has no version" in ran.err) == (2, True)


async def test_copies_of_a_node(run: Run, cluster: MemoryCluster) -> None:
    ran = await run("image", "copies", "--node", "demo2")
    assert TINY in ran.out
    assert "may go when room is needed" in ran.out
    assert ran.out.endswith(" demo2: 1.0 MiB used, 1.0 GiB free\n")
    await run("image", "pin", TINY, "all")
    assert (await run("image", "drop", TINY, "--node", "demo2")).out == f"{TINY} is on demo1\n"


async def test_transfers(run: Run, cluster: MemoryCluster) -> None:
    ran = await run("image", "transfers")
    row = ran.out.splitlines()[1].split("  ")
    assert [cell.strip() for cell in row if cell] == [
        TINY, "demo2", "fetching", "25 % of 4.0 MiB", "1.0 MiB/s", "3 s", "demo1 1.0 MiB",
        "pinned on demo2",
    ]  # fmt: skip
    assert ran.err == "no answer from demo3: transfers to them may be missing\n"
    followed = await run("image", "transfers", TINY, "--follow")
    assert followed.out == f"{TINY} to demo2: fetching (pinned on demo2)\n"
    cancelled = await run("image", "transfers", TINY, "--node", "demo2", "--cancel")
    assert cancelled.out == f"the transfer of {TINY} is cancelled\n"


async def test_rules(run: Run, cluster: MemoryCluster) -> None:
    ran = await run("image", "rules", "--versions", "3", "--no-predict")
    assert ran.out == "the rules for images are changed\n"
    assert cluster.copies.rules == ImageRules(versions=3, predict=False)
    shown = await run("image", "rules")
    assert "go            when 3 newer versions are there; when room is needed\n" in shown.out
    assert json.loads((await run("image", "rules", "-o", "json")).out)["versions"] == 3


def test_the_picture_says_who_sends_what_to_whom() -> None:
    assert picture([UNDER_WAY]).splitlines() == [
        f"{TINY} → demo2  {'█' * 6}{'░' * 18}  25 % 1.0 MiB/s, 3 s left",
        "    demo1 ──▶ demo2  1.0 MiB, 1.0 MiB/s",
    ]
