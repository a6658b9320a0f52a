"""Each failed drill and each failed backup gives one message by mail and one by webhook."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator

import pytest

from blixard.model.requests import BackupVmRequest
from tests.backups.test_drills import drill
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.notifications import MailServer, WebhookServer, shorten_timers
from tests.support.vm.backup_operations import client_of
from tests.support.vm.backups import back_up, expect_error, limit_backups, store_path

SET = "NotificationService/SetNotificationTarget"
_KINDS = {"drill_failed", "operation_failed"}


class Targets:
    def __init__(self, node: InProcessNode, mail: MailServer, hook: WebhookServer) -> None:
        self._node, self._mail, self._hook = node, mail, hook

    async def received(self, problem_count: int) -> list[str]:
        """Wait until that many problems are announced, and return the types of all events."""

        def is_delivered() -> bool:
            state = self._node.state.notifications
            announced = [entry for entry in state.announced if entry.problem.kind in _KINDS]
            is_current = not any(entry.is_expected for entry in announced)
            return is_current and len(announced) == problem_count and not state.queue

        await self._node.until(is_delivered)
        events = [
            event for event in self._hook.events if event["subject"].startswith(("vm/", "op"))
        ]
        bodies = [message.get_content() for message in self._mail.messages]
        assert sum("web1" in body for body in bodies) == len(events)
        return [event["type"] for event in events]


@pytest.fixture(autouse=True)
def short_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    shorten_timers(monkeypatch)


@pytest.fixture
async def targets(node: InProcessNode) -> AsyncIterator[Targets]:
    await back_up(node)
    with MailServer() as mail, WebhookServer() as hook:
        await node.call(SET, mail.request())
        await node.call(SET, hook.request())
        yield Targets(node, mail, hook)


async def test_each_failed_drill_is_one_message_and_a_passed_drill_clears_the_problem(
    node: InProcessNode, targets: Targets
) -> None:
    client = client_of(node)
    for count in (1, 2):
        await drill(client, command=["false"])
        assert await targets.received(1) == ["drill_failed"] * count
    await drill(client)
    assert await targets.received(0) == ["drill_failed", "drill_failed", "problem_cleared"]


@pytest.mark.parametrize("detach", [False, True])
async def test_a_failed_backup_is_one_message(
    node: InProcessNode, targets: Targets, detach: bool
) -> None:
    shutil.rmtree(store_path(node))
    client = client_of(node)
    if detach:
        await client.start_backup_operation(BackupVmRequest("web1"))
    else:
        await expect_error(back_up(node))
    assert await targets.received(1) == ["backup_failed"]


async def test_a_backup_that_is_refused_before_its_operation_is_one_message(
    node: InProcessNode, targets: Targets
) -> None:
    await limit_backups(node, backups=1)
    await expect_error(back_up(node))
    assert await targets.received(0) == ["backup_failed"]
