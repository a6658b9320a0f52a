"""ListBackupJobs lists the running backups and restores."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.cli.backup.jobs import show_jobs
from blixard.cli.base.session import Session
from blixard.cli.base.settings import Settings
from blixard.client.aio import AsyncClient
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.replicated import commands as c
from blixard.services.backup.restore_files import RestoreWriter
from tests.backups.test_create import Stuck
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.tasks import start_task
from tests.support.transport.inproc import InprocTransport
from tests.support.vm.backups import back_up, restore
from tests.system.permissions.test_actions import set_policy


async def jobs(node: InProcessNode, name: str = "", **caller: Any) -> r.ListBackupJobsReply:
    request = r.ListBackupJobsRequest(name=name)
    reply: r.ListBackupJobsReply = await node.call("VmService/ListBackupJobs", request, **caller)
    return reply


async def test_a_running_backup_is_listed_for_callers_that_see_the_vms_backups(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    stuck = Stuck(monkeypatch)
    task = start_task(back_up(node))
    try:
        await stuck.reached.wait()
        (job,) = (await jobs(node, "web1", tenants=("default",))).jobs
        assert (job.kind, job.name, job.node, job.store) == ("backup", "web1", "n1", "nas")
        session = Session(Settings())
        session.client = AsyncClient(wire=InprocTransport(node.pipeline, ROLES[Role.VIEWER]))
        await show_jobs(session, "", store="nas", node="", tenant="")
        assert re.search(rf"web1 +backup +{job.backup} +n1 +nas", capsys.readouterr().out)
        assert not (await jobs(node, "another")).jobs
        assert not (await jobs(node, tenants=("acme",))).jobs
        await set_policy(
            node,
            'forbid (principal, action == Action::"VmService/ListVmBackups", resource) '
            'when { resource.labels.contains("team=shop") };',
        )
        assert not (await jobs(node)).jobs
    finally:
        stuck.free.set()
    assert (await task).id == job.backup
    assert not node.runtime.node_ctx.backup_ports.operations.runs


async def test_a_running_restore_is_listed_with_its_progress(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup, write_disks = await back_up(node), RestoreWriter.write_disks
    written, resume = asyncio.Event(), asyncio.Event()

    async def write_and_wait(*arguments: Any) -> None:
        await write_disks(*arguments)
        written.set()
        await resume.wait()

    monkeypatch.setattr(RestoreWriter, "write_disks", write_and_wait)
    task = start_task(restore(node, new_name="copy"))
    await written.wait()
    (job,) = (await jobs(node)).jobs
    assert (job.kind, job.name, job.backup) == ("restore", "copy", backup.id)
    assert 0 < job.done_bytes <= job.total_bytes
    resume.set()
    await task
    assert not (await jobs(node)).jobs


async def test_a_node_that_does_not_answer_is_named(node: InProcessNode) -> None:
    await node.join(2)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n2")), "n2")
    assert (await jobs(node)).unreachable_nodes == ("n2",)
    with pytest.raises(BlixardError, match="there is no node n9"):
        await node.call("VmService/ListBackupJobs", r.ListBackupJobsRequest(node="n9"))
