"""RBD pools on an in-process node and a real Ceph: the API, the key, and Ceph's failures."""

from __future__ import annotations

import base64
import socket
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolReport, PoolSpec
from blixard.model.problem import Problem, ProblemKind
from blixard.observability.redaction import redact_text
from blixard.state import codec
from blixard.state.pools.fencing import takeover_blocker
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.storage.ceph import Ceph, rbd_pool_spec
from tests.support.storage.file_contents import file_contents

pytestmark = pytest.mark.slow

OTHER_KEY = "AQAAAAAAAAAAABAAAAAAAAAAAAAAAAAAAAAAAA=="
FUTURE_KEY = base64.b64encode(struct.pack("<H8xH", 99, 32) + bytes(32)).decode()


async def put(node: InProcessNode, spec: PoolSpec, key: str = "", **fields: Any) -> r.PoolReply:
    request = r.SetPoolRequest(spec=spec, ceph_key=key or UNSET, **fields)
    reply: r.PoolReply = await node.call("PoolService/SetPool", request)
    return reply


async def test_a_pool_reports_its_capacity_and_stores_its_key_encrypted(
    empty: InProcessNode, ceph: Ceph, rbd_pool: CephConnection
) -> None:
    spec = rbd_pool_spec(rbd_pool)
    keyring = ceph("auth", "get", f"client.{rbd_pool.user}").replace("\n", "\r\n")
    as_typed = replace(
        spec,
        shared=False,
        ceph_user=f"client.{rbd_pool.user}",
        ceph_monitors=(f"v2:{ceph.monitor}/0",),
    )
    created = await put(empty, as_typed, keyring)
    await empty.until(lambda: bool(empty.state.pools["ceph"].verified))

    assert created.pool is not None
    assert created.pool.spec == spec
    assert empty.state.pools["ceph"].reports["n1"].free_mib > 1024
    assert rbd_pool.key not in created.after
    assert rbd_pool.key.encode() not in codec.encode(empty.state)
    stored = b"".join(file_contents(empty.root).values())
    assert b"driver=rbd" in stored
    assert rbd_pool.key.encode() not in stored
    assert not (await put(empty, spec, rbd_pool.key + "\n")).changed
    assert not (await put(empty, spec)).changed


@pytest.mark.parametrize(
    ("changes", "key", "expected"),
    [
        ({}, OTHER_KEY, "Ceph rejects the user"),
        ({}, FUTURE_KEY, "Ceph client is too old for the type of the pool's key"),
        ({"ceph_namespace": "missing"}, "", "run 'rbd namespace create vms/missing'"),
        pytest.param(
            {"ceph_data_pool": "missing"}, "", "Ceph has no pool missing", marks=pytest.mark.long
        ),
        ({"ceph_pool": "missing"}, "", "Ceph has no pool missing"),
        ({"ceph_monitors": ("127.0.0.1:{closed}",)}, "", "no Ceph monitor answers at 127.0.0.1:"),
    ],
)
async def test_wrong_settings_are_refused_with_their_cause(
    empty: InProcessNode,
    rbd_pool: CephConnection,
    monkeypatch: pytest.MonkeyPatch,
    changes: dict[str, Any],
    key: str,
    expected: str,
) -> None:
    monkeypatch.setattr("blixard.hypervisor.ceph.probe.OPERATION_SECONDS", 2)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        spec = replace(rbd_pool_spec(rbd_pool), **changes)
        monitors = (
            text.format(closed=closed.getsockname()[1]) for text in spec.ceph_monitors or ()
        )
        with pytest.raises(BlixardError, match=expected) as raised:
            await put(empty, replace(spec, ceph_monitors=tuple(monitors)), key or rbd_pool.key)
    assert raised.value.code is Code.FAILED_PRECONDITION
    assert not empty.state.pools


async def test_a_user_who_may_only_read_is_refused(
    empty: InProcessNode, ceph: Ceph, rbd_pool: CephConnection
) -> None:
    capabilities = ("mon", "profile rbd", "osd", f"profile rbd-read-only pool={rbd_pool.pool}")
    key = ceph("auth", "get-or-create-key", "client.reader", *capabilities)
    with pytest.raises(BlixardError, match=r"client\.reader may not use the pool"):
        await put(empty, replace(rbd_pool_spec(rbd_pool), ceph_user="reader"), key)


async def find_problem(node: InProcessNode, kind: ProblemKind) -> Problem:
    reply = await node.call("ProblemService/ListProblems", r.ListProblemsRequest())
    found: Problem = next(problem for problem in reply.problems if problem.kind == kind)
    return found


@pytest.mark.long
async def test_a_slow_a_hung_and_a_full_ceph_are_problems(
    empty: InProcessNode, ceph: Ceph, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.hypervisor.storage.rbd_health.STATUS_SECONDS", 1.0)
    # The slow OSD delays its requests one after another, so a burst of reads would time out.
    monkeypatch.setattr("blixard.hypervisor.ceph.probe._READS_MAX", 1)
    small = ceph.add_rbd_pool("small")
    await put(empty, rbd_pool_spec(small), small.key)

    async def wait_for_report(condition: Callable[[PoolReport], object]) -> None:
        async for _ in empty.node.consensus.watch():
            if (report := empty.state.pools["ceph"].reports.get("n1")) and condition(report):
                return

    await wait_for_report(lambda report: report.token)
    # With a delay of seconds, the OSD's queue would grow until Ceph no longer answers at all.
    with monkeypatch.context() as patch, ceph.slow_osd(0.3):
        patch.setattr("blixard.hypervisor.ceph.probe.SLOW_SECONDS", 0.3)
        await wait_for_report(lambda report: report.warning)
        assert "Ceph is slow" in (await find_problem(empty, ProblemKind.POOL_DEGRADED)).detail
    await wait_for_report(lambda report: not report.warning)

    with ceph.hung_osd():
        await wait_for_report(lambda report: report.problem)
    problem = await find_problem(empty, ProblemKind.POOL_UNAVAILABLE)
    assert "Ceph does not answer" in problem.detail

    ceph("osd", "pool", "set-quota", small.pool, "max_objects", "1")
    await wait_for_report(lambda report: "quota" in (report.warning or ""))
    assert "set-quota" in (await find_problem(empty, ProblemKind.POOL_DEGRADED)).detail
    # A full pool stays usable, so that its disks can be deleted.
    await put(empty, rbd_pool_spec(small, "again"), small.key)

    ceph("osd", "pool", "set-quota", small.pool, "max_objects", "0")
    await wait_for_report(lambda report: not (report.problem or report.warning))


@pytest.mark.long
async def test_a_user_who_may_not_blocklist_makes_the_pool_unsafe(
    empty: InProcessNode, ceph: Ceph, rbd_pool: CephConnection
) -> None:
    capabilities = ("mon", "allow r", "osd", f"profile rbd pool={rbd_pool.pool}")
    key = ceph("auth", "get-or-create-key", "client.weak", *capabilities)
    await put(empty, replace(rbd_pool_spec(rbd_pool), ceph_user="weak"), key)
    await empty.until(lambda: bool(empty.state.pools["ceph"].verified))
    assert "may not add to the blocklist" in takeover_blocker(empty.state.pools["ceph"], "n2", "n1")


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("ceph_monitors", ("192.0.2.1;key=x",)),
        ("ceph_monitors", ("192.0.2.1:70000",)),
        ("ceph_monitors", ("--conf=/etc/passwd",)),
        ("ceph_monitors", ()),
        ("ceph_pool", "vms/other"),
        ("ceph_namespace", "a/b"),
        ("ceph_data_pool", "--pool"),
        ("ceph_user", "-admin"),
        ("path", "/mnt/ceph"),
    ],
)
async def test_invalid_settings_are_refused_before_any_connection(
    empty: InProcessNode, field: str, value: object
) -> None:
    unused = CephConnection(pool_id="", monitors=("127.0.0.1:1",), pool="a", user="a", key="")
    with pytest.raises(BlixardError) as raised:
        await put(empty, replace(rbd_pool_spec(unused), **{field: value}), OTHER_KEY)
    assert (raised.value.code, raised.value.field) == (Code.INVALID_ARGUMENT, f"spec.{field}")


def test_a_key_is_redacted_from_logs(rbd_pool: CephConnection) -> None:
    assert redact_text(f"key = {rbd_pool.key}, {rbd_pool}") == f"key = [redacted], {rbd_pool}"


@pytest.mark.long
async def test_options_survive_their_omission_and_cannot_hide_disks(
    empty: InProcessNode, rbd_pool: CephConnection, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.hypervisor.ceph.secure_mode.CONFIGURATION", tmp_path / "ceph.conf")
    plain = rbd_pool_spec(rbd_pool)
    spec = replace(plain, ceph_secure=True, ceph_data_pool=rbd_pool.pool)
    await put(empty, spec, rbd_pool.key)
    assert not (await put(empty, plain)).changed
    for field in ("ceph_data_pool", "ceph_namespace"):
        with pytest.raises(BlixardError, match="cannot change"):
            await put(empty, replace(spec, **{field: "other"}))
    with pytest.raises(BlixardError, match="port 6789 has no secure mode"):
        await put(empty, replace(spec, ceph_monitors=("127.0.0.1:6789",)))
    await put(empty, replace(spec, ceph_secure=False), update_mask=("ceph_secure",))
    assert empty.state.pools["ceph"].spec == replace(spec, ceph_secure=UNSET)
