"""On an agent, paced requests give way to the updates from a member."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

from tests.consensus.agent.hosts import running


async def test_an_update_prolongs_the_pause_of_requests(tmp_path: Path) -> None:
    async with running(tmp_path, [11]) as hosts:
        # The members run in the same event loop, and so use the real pacer too.
        with patch("blixard.consensus.agent.follower.current_pacer") as current_pacer:
            await hosts.request("request", "text", at=11)
            await hosts.agree()
        assert current_pacer().give_way.called
