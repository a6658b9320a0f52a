"""Notifications from three daemons that fail, to real servers on loopback."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.notification import SmtpSecurity
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.notifications import (
    FAST_NOTIFICATIONS,
    PASSWORD,
    URL_TOKEN,
    MailServer,
    WebhookServer,
)
from tests.support.programs.command import run_command
from tests.support.programs.daemon import scratch_directory
from tests.support.remedies import FAST_FAILURE_DETECTION
from tests.support.waiting import is_unavailable, until

pytestmark = [pytest.mark.programs, pytest.mark.slow]


@pytest.fixture
def mail() -> Iterator[MailServer]:
    with MailServer() as server:
        yield server


@pytest.fixture
def hook() -> Iterator[WebhookServer]:
    with WebhookServer() as server:
        yield server


@pytest.fixture
async def cluster(mail: MailServer, hook: WebhookServer) -> AsyncIterator[Cluster]:
    """Three voters with the targets `mail` and `hook`."""
    prelude = FAST_FAILURE_DETECTION + FAST_NOTIFICATIONS
    with scratch_directory() as root:
        async with Cluster(root, prelude=prelude, settings={"log.level": "debug"}) as started:
            async with AsyncClient(started.endpoint("n2")) as client:
                await client.set_notification_target(mail.spec())
                await client.set_notification_target(hook.spec(), url=hook.url)
            yield started
            for daemon in started.daemons.values():
                assert URL_TOKEN not in daemon.log and PASSWORD not in daemon.log


def events_of(hook: WebhookServer, **fields: str) -> list[dict[str, Any]]:
    return [event for event in hook.events if fields.items() <= event.items()]


async def wait_until_delivered(client: AsyncClient) -> None:
    await until(
        client.notification_targets,
        holds=lambda targets: not any(target.pending_events for target in targets),
        ignore=is_unavailable,
    )


async def test_events_survive_the_leader_and_the_last_node_reports_the_lost_quorum(
    cluster: Cluster, mail: MailServer, hook: WebhookServer
) -> None:
    leader = await cluster.leader()
    second, last = (name for name in cluster.names if name != leader)
    hook.status = 503
    async with AsyncClient(cluster.endpoint(last)) as client:
        await client.cordon_node(last)
        await until(lambda: any("node uncordon" in sent.get_content() for sent in mail.messages))
        await until(
            client.notification_targets,
            holds=lambda found: found[0].failures and not found[1].pending_events,
        )
        await cluster.kill(leader)
        hook.status = 200
        await until(lambda: events_of(hook, kind="node_unreachable", subject=f"node/{leader}"))
        await wait_until_delivered(client)
        assert len(events_of(hook, kind="node_cordoned")) == 1
        assert sum("node uncordon" in sent.get_content() for sent in mail.messages) == 1

        await cluster.kill(second)
        await until(lambda: events_of(hook, kind="no_quorum", node=last))
        await until(lambda: any(f"{last} has no leader" in m["Subject"] for m in mail.messages))
        await cluster.start_member(second)
        await until(lambda: events_of(hook, type="problem_cleared", kind="no_quorum", node=last))
        assert len(events_of(hook, kind="node_cordoned")) == 1


@pytest.mark.long
async def test_a_node_that_starts_without_quorum_reports_that(
    cluster: Cluster, hook: WebhookServer
) -> None:
    async with AsyncClient(cluster.endpoint("n3")) as client:
        await client.notification_targets()
    # After a kill, n3 might not know that the newest target is committed: a node saves the commit
    # index only at its next tick.
    await asyncio.to_thread(cluster.daemons["n3"].stop)
    for name in cluster.names:
        await cluster.kill(name)
    await asyncio.to_thread(cluster.daemons["n3"].launch)
    await until(lambda: events_of(hook, type="problem", kind="no_quorum", node="n3"))


@pytest.mark.long
async def test_a_failover_is_one_event(
    cluster: Cluster, hook: WebhookServer, tmp_path: Path
) -> None:
    (tmp_path / "disk.img").write_bytes(b"x" * 65536)
    async with AsyncClient(cluster.endpoint("n1")) as client:
        await client.upload_image(tmp_path / "disk.img", "tiny", "1")
        spec = VmSpec(name="db", image="tiny:1", memory_mib=64, protect=Protect(copies=1))
        await client.create_vm(spec, power=Power.RUNNING, on_node="n3")
        await until(lambda: client.vm("db"), holds=lambda vm: vm.status.protection.taken_at_ms)
        await cluster.kill("n3")
        await until(lambda: events_of(hook, kind="vm_unreachable"))
        await client.recover_vm("db", host_is_off=True)
        await client.wait_vm("db", [WaitCondition.RUNNING])
        await cluster.start_member("n3")
        await until(lambda: events_of(hook, type="problem_cleared", kind="node_unreachable"))
    outage = [e for e in events_of(hook, subject="vm/db") if e["severity"] == "critical"]
    assert [event["type"] for event in outage] == ["problem", "failover"]
    assert "from n3 to" in outage[1]["summary"]


@pytest.mark.long
async def test_the_commands_manage_and_test_targets(
    cluster: Cluster, mail: MailServer, hook: WebhookServer, tmp_path: Path
) -> None:
    async def run(*arguments: object, code: int = 0) -> str:
        endpoint = cluster.endpoint("n1")
        result = await asyncio.to_thread(
            run_command, "notification", *map(str, arguments), BLIXARD_ENDPOINT=endpoint
        )
        assert result.returncode == code, result
        return str(result.stdout) + str(result.stderr)

    (url := tmp_path / "url").write_bytes(f"\ufeff{hook.url}\r\n".encode())
    (headers := tmp_path / "headers").write_bytes(b"X-Key: a:b \r\n\r\n")
    set_webhook = ("set-webhook", "chat", "--url-file", url, "--headers-file", headers)
    assert "is saved" in await run(*set_webhook)
    assert "is unchanged" in await run(*set_webhook)
    assert "from n3" in await run("test", "chat", "--node", "n3")
    assert events_of(hook, type="test", node="n3")
    assert any(sent.get("X-Key") == "a:b" for _, sent in hook.requests)

    (password := tmp_path / "password").write_text(f"{PASSWORD}\n")
    server = ("--smtp-host", "127.0.0.1", "--smtp-port", mail.port)
    set_mail = ("set-mail", "ops", *server, "--from", "a@example.com", "--to", "b@example.com")
    await run(*set_mail, "--username", "u", "--password-file", password)
    assert "STARTTLS" in await run("test", "ops", code=1)
    await run(*set_mail, "--smtp-security", SmtpSecurity.NONE)
    await run("test", "ops")
    listed = await run("list")
    assert hook.origin in listed and "b@example.com" in listed and URL_TOKEN not in listed
    assert "is deleted" in await run("delete", "chat")
