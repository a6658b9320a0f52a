"""Problems and failed backups of an in-process node reach real servers."""

from __future__ import annotations

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.problem import Severity
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.vm import WaitCondition
from blixard.services.problems import service as problem_service
from blixard.services.problems.rules import find_problems
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.notifications import DELETE, LIST, SET, TEST, MailServer, WebhookServer
from tests.support.vm.backups import back_up, init
from tests.support.waiting import until

TIMERS = "blixard.reconcile.notifications.timers"


async def cordon(node: InProcessNode, reason: str = "") -> None:
    await node.call("NodeService/CordonNode", r.CordonNodeRequest(name="n1", reason=reason))


async def problem_kinds(node: InProcessNode) -> list[str]:
    reply = await node.call("ProblemService/ListProblems", r.ListProblemsRequest())
    return [problem.kind for problem in reply.problems]


def received(hook: WebhookServer, *subjects: str) -> list[tuple[str, str]]:
    """Return the events about some subjects. The test's host may have problems of its own."""
    events = (event for event in hook.events if event["subject"] in subjects)
    return [(event["type"], event["kind"]) for event in events if "_low" not in event["kind"]]


async def wait_until_delivered(node: InProcessNode) -> None:
    await node.until(lambda: not node.state.notifications.queue)


async def test_a_problem_is_reported_when_it_appears_and_when_it_clears(
    node: InProcessNode, mail: MailServer, hook: WebhookServer
) -> None:
    await node.call(SET, mail.request())
    await node.call(SET, hook.request())
    await node.call(SET, hook.request("pager", min_severity=Severity.CRITICAL))
    await cordon(node, "new fans")
    await until(lambda: received(hook, "node/n1"))
    await wait_until_delivered(node)
    await node.call("NodeService/UncordonNode", r.UncordonNodeRequest(name="n1"))
    await until(lambda: len(received(hook, "node/n1")) == 2)
    await wait_until_delivered(node)

    assert received(hook, "node/n1") == [
        ("problem", "node_cordoned"),
        ("problem_cleared", "node_cordoned"),
    ]
    assert {message["target"] for message in hook.messages} == {"hook"}
    appeared, cleared = (m for m in mail.messages if "accepts no VMs" in m.get_content())
    assert "new fans" in appeared.get_content() and "node uncordon n1" in appeared.get_content()
    assert cleared["Subject"].startswith("[Blixard] cleared: node n1")
    metrics = node.node.metrics.render().decode()
    assert 'blixard_notification_attempts_total{result="delivered",target="mail"}' in metrics


async def test_failed_backups_are_grouped_into_one_message(
    node: InProcessNode, hook: WebhookServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{TIMERS}.GROUP_SECONDS", 3600)
    await node.call(SET, hook.request())
    for name in ("web1", "web2"):
        await node.apply(name, image="tiny:1", memory_mib=64)
        await node.wait(name, WaitCondition.DEFINED)
    for name in ("web1", "web1", "web2"):
        with pytest.raises(BlixardError) as failure:  # The store is not initialized.
            await back_up(node, name)
    monkeypatch.setattr(f"{TIMERS}.GROUP_SECONDS", 0)
    await wait_until_delivered(node)

    failures = [event for event in hook.messages[0]["events"] if event["type"] == "backup_failed"]
    assert [event["subject"] for event in failures] == ["vm/web1", "vm/web2"]
    assert failures[-1]["detail"] == failure.value.message


async def test_a_scheduled_backup_fails_with_one_event_and_clears_with_one(
    node: InProcessNode, hook: WebhookServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.backup.schedule_loop.MAX_INTERVAL_SECONDS", 0.05)
    await node.apply("web1", image="tiny:1", memory_mib=64)
    await node.wait("web1", WaitCondition.DEFINED)
    await node.call(SET, hook.request())
    spec = BackupScheduleSpec(name="s", vms=("web1",), every_seconds=3600)
    request = r.SetBackupScheduleRequest(spec=spec, update_mask=("vms", "every_seconds"))
    await node.call("BackupScheduleService/SetBackupSchedule", request)

    def is_problem_seen() -> bool:
        record = node.state.notifications.announced_by_key().get(("backup_failing", "schedule/s"))
        return record is not None and not record.is_expected

    await node.until(is_problem_seen)
    node.clock_offset_ms += 3_600_000
    await node.until(lambda: node.state.runs[node.vm("web1").uuid][0].failures > 1)
    await init(node)
    node.clock_offset_ms += 3_600_000
    await until(lambda: received(hook, "schedule/s"))
    assert received(hook, "vm/web1", "schedule/s") == [
        ("backup_failed", ""),
        ("problem_cleared", "backup_failing"),
    ]


async def test_a_failing_target_is_a_problem_and_gets_its_events_later(
    node: InProcessNode, mail: MailServer, hook: WebhookServer
) -> None:
    mail.refusal = "451 try again later"
    await node.call(SET, mail.request())
    await node.call(SET, hook.request())
    await cordon(node)
    await until(lambda: received(hook, "notification-target/mail"))
    assert "notification_failing" in await problem_kinds(node)
    _, failing = (await node.call(LIST, r.ListNotificationTargetsRequest())).targets
    assert failing.pending_events >= 2 and "451 try again later" in failing.error

    await node.stop()
    mail.refusal = ""
    await node.start()
    await until(
        lambda: (
            ("problem_cleared", "notification_failing")
            in received(hook, "notification-target/mail")
        )
    )
    assert sum("node uncordon" in message.get_content() for message in mail.messages) == 1
    assert received(hook, "node/n1") == [("problem", "node_cordoned")]


async def test_a_successful_test_ends_the_pause_before_a_retry(
    node: InProcessNode, hook: WebhookServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{TIMERS}.retry_seconds", lambda failures: 3600)
    hook.status = 503
    await node.call(SET, hook.request())
    await cordon(node)
    await node.until(lambda: node.state.notifications.targets["hook"].failures == 1)
    hook.status = 204
    await node.call(TEST, r.SendTestNotificationRequest(name="hook"))
    await until(lambda: received(hook, "node/n1"))
    assert node.state.notifications.targets["hook"].error == ""


async def test_a_server_that_hangs_delays_no_other_target(
    node: InProcessNode, mail: MailServer, hook: WebhookServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.notifications.sending.TIMEOUT_SECONDS", 3600)
    hook.answering.clear()
    await node.call(SET, hook.request())
    await node.call(SET, mail.request())
    await cordon(node)
    await until(lambda: hook.requests and mail.messages)
    for name in ("hook", "mail"):
        await node.call(DELETE, r.DeleteNotificationTargetRequest(name=name))
    assert not (node.state.notifications.queue or node.state.notifications.announced)


async def test_an_error_in_a_rule_for_problems_does_not_stop_the_daemon(
    node: InProcessNode, hook: WebhookServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_once(facts: object) -> None:
        monkeypatch.setattr(problem_service, "find_problems", find_problems)
        raise KeyError("a defect")

    monkeypatch.setattr(problem_service, "find_problems", fail_once)
    await node.call(SET, hook.request())
    await cordon(node)
    await until(lambda: received(hook, "node/n1"))
    assert not node.defects


async def test_a_cluster_without_targets_commits_no_event_for_a_failed_backup(
    node: InProcessNode,
) -> None:
    await node.apply("web1", image="tiny:1", memory_mib=64)
    await node.wait("web1", WaitCondition.DEFINED)
    await node.until(lambda: node.vm("web1").settled)
    index = node.node.consensus.applied_index
    with pytest.raises(BlixardError):
        await back_up(node, "web1")
    # The two entries begin and end the backup's operation.
    assert node.node.consensus.applied_index == index + 2
    assert not node.state.notifications.queue
