"""A watch with `until_done` ends at the first failure that happens after the watch began."""

from __future__ import annotations

import pytest

from blixard.model import requests as r
from blixard.model.requests.image_copy import ImageTransfer
from blixard.model.transfer import TransferPhase
from blixard.services.images import transfers
from tests.support.clusters.in_process_node import InProcessNode


async def test_watch_ends_when_a_retried_transfer_fails_again(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    failed, fetching = TransferPhase.FAILED, TransferPhase.FETCHING
    attempts = [(1, failed), (2, fetching), (2, failed), (3, fetching)]

    async def poll(_: object) -> r.ImageTransfersReply:
        if not attempts:
            return r.ImageTransfersReply()
        started, phase = attempts.pop(0)
        transfer = ImageTransfer(node="n1", phase=phase, reason="prefetch", started_at_ms=started)
        return r.ImageTransfersReply(transfers=(transfer,))

    monkeypatch.setattr(transfers._TransferQuery, "poll", poll)
    monkeypatch.setattr(transfers, "POLL_SECONDS", 0.0)
    request = r.WatchImageTransfersRequest(name="tiny", until_done=True)
    replies = node.stream("VmImageService/WatchImageTransfers", request)
    phases = [transfer.phase async for reply in replies for transfer in reply.transfers]
    assert phases == [failed, fetching, failed]
