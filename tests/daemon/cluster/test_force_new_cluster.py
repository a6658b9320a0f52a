"""Recovering a cluster on one node after the loss of its quorum or of all its nodes."""

from __future__ import annotations

import asyncio
import os
import random
import re
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest

from blixard.config import settings as s
from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.storage.raft.identity import read_identity
from blixard.consensus.storage.raft.store import RaftStore
from blixard.daemon.cluster.force_new_cluster import backup_bytes_max
from blixard.daemon.cluster.recovery_prompts import run_recovery
from blixard.model.cluster import Role
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.records import NodeRecord, TokenRecord
from blixard.security.audit.trail import AuditTrail
from blixard.state.machine import StateMachine
from blixard.state.nodes.state_backup import HEADER, pack
from tests.consensus.raft.cluster import QUICK
from tests.consensus.raft.network import Wire, Wires
from tests.reconcile.cluster.test_members_over_raft import Hosts

TOKEN = TokenRecord(id="t", name="ci", role=Role.ADMIN, secret_sha256="ab" * 32, created_at_ms=1)


def settings(root: Path, name: str = "n1") -> s.Settings:
    return s.Settings(node=s.Node(name=name, data_dir=str(root)))


@asynccontextmanager
async def single_voter(root: Path) -> AsyncIterator[tuple[RaftEngine, StateMachine]]:
    """Start the node of a data directory without peers, and wait until it is the leader."""
    machine, wires = StateMachine(), Wires()
    engine = RaftEngine(
        machine,
        Wire(wires, 1),
        open_store=partial(RaftStore.open, root / "raft"),
        random=random.Random(1).randrange,
        options=QUICK,
    )
    await engine.start()
    async with asyncio.timeout(120):
        await engine.read_index()
    try:
        yield engine, machine
    finally:
        await engine.stop()


@pytest.fixture
async def survivor(tmp_path: Path) -> Path:
    """Return the data directory of n1, after two other voters and a learner were lost."""
    hosts = Hosts(tmp_path / "hosts")
    hosts.found(1)
    await hosts.start(1)
    await hosts.commit(
        c.Initialise(cluster_id="c", result_window_ms=1000), c.CreateToken(token=TOKEN)
    )
    for number, role in ((2, MemberRole.VOTER), (3, MemberRole.VOTER), (4, MemberRole.LEARNER)):
        await hosts.admit(number, role)
        await hosts.join(number)
    await hosts.becomes((1, 2, 3), (4,))
    await hosts.commit(c.PutNode(node=NodeRecord(name=f"n{await hosts.leader()}")))
    await hosts.agree_on_state()
    await hosts.close()
    root = tmp_path / "n1"
    root.mkdir()
    (tmp_path / "hosts" / "1").rename(root / "raft")
    return root


async def test_last_voter_continues_as_a_single_node_with_its_state(
    survivor: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = read_identity(survivor / "raft")
    assert before is not None
    assert run_recovery(settings(survivor), None, yes=False) == 1, "the recovery was not confirmed"
    assert read_identity(survivor / "raft") == before
    assert run_recovery(settings(survivor), None, yes=True) == 0
    output = capsys.readouterr().err
    assert "These nodes will no longer be members: n2, n3, n4." in output
    after = read_identity(survivor / "raft")
    assert after is not None
    assert (after[0].cluster_id, after[0].node_id) == ("c", 1)
    assert after[0].incarnation > before[0].incarnation

    async with single_voter(survivor) as (engine, machine):
        assert engine.status().configuration == ConfState(voters=(1,))
        state = machine.state
        assert (set(state.members), set(state.removed_members)) == ({"n1"}, {2, 3, 4})
        assert (state.tokens["t"].revoked, dict(state.enrolments)) == (False, {})
        command = c.Command(level=state.level, at_ms=1, proposer="n1", body=c.RevokeToken(id="t"))
        await engine.propose(c.encode(command))
        assert machine.state.tokens["t"].revoked
        index = machine.applied_index
    trail = AuditTrail(survivor / "audit")
    trail.open()
    events = list(trail.read())
    assert [event.method for event in events][-1] == "recover"
    assert {"initialise", "admit_member"} <= {event.method for event in events}
    assert trail.index < index, "log indexes continue after the recovery"


async def test_recovery_interrupted_between_its_last_two_steps_can_be_repeated(
    survivor: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rename = Path.rename

    def interrupt_second_rename(self: Path, target: Path) -> Path:
        if self.name == "raft.new":
            raise KeyboardInterrupt
        return rename(self, target)

    with monkeypatch.context() as patched:
        patched.setattr(Path, "rename", interrupt_second_rename)
        with pytest.raises(KeyboardInterrupt):
            run_recovery(settings(survivor), None, yes=True)
    assert not (survivor / "raft").exists()
    assert run_recovery(settings(survivor), None, yes=True) == 0
    async with single_voter(survivor) as (_, machine):
        assert set(machine.state.members) == {"n1"}


async def test_recovery_is_refused_while_the_daemon_runs_or_for_a_non_member(
    survivor: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    store = RaftStore.open(survivor / "raft")
    assert run_recovery(settings(survivor), None, yes=True) == 1
    assert "in use by another process" in capsys.readouterr().err
    store.close()
    assert run_recovery(settings(survivor, name="n9"), None, yes=True) == 1
    assert "does not list the node as a member" in capsys.readouterr().err


async def test_state_backup_is_restored_with_and_without_an_existing_log(
    survivor: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_recovery(settings(survivor), None, yes=True) == 0
    async with single_voter(survivor) as (_, machine):
        state = machine.state
    file = tmp_path / "state.backup"
    file.write_bytes(pack(state))
    new = tmp_path / "new"
    for root, number in ((new, 1), (survivor, 1)):
        capsys.readouterr()
        assert run_recovery(settings(root), file, yes=True) == 0
        assert "The newest change in the backup" in capsys.readouterr().err
        async with single_voter(root) as (engine, machine):
            assert engine.status().node == number
            assert machine.state.tokens["t"].revoked, (
                "the token may have been revoked since the backup"
            )
            assert set(machine.state.removed_members) == {2, 3, 4}
    capsys.readouterr()
    file.write_bytes(pack(state)[:-1])
    assert run_recovery(settings(new), file, yes=True) == 1
    assert "damaged or incomplete" in capsys.readouterr().err


def test_oversized_or_invalid_backup_is_refused_without_reading_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "state.backup"
    file.write_bytes(HEADER)
    os.truncate(file, backup_bytes_max() + 1)
    assert run_recovery(settings(tmp_path), file, yes=True) == 1
    assert "half of this host's memory" in capsys.readouterr().err
    file.write_bytes(b"QFI")
    os.truncate(file, 1 << 40)
    assert run_recovery(settings(tmp_path), file, yes=True) == 1
    assert "not a backup of a cluster's state" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("size", "expected"),
    [(3 << 30, "half of this host's memory or"), (500 << 20, "damaged|ran out of memory")],
)
@pytest.mark.slow
def test_restore_respects_the_memory_limit_of_the_process(
    tmp_path: Path, size: int, expected: str
) -> None:
    file = tmp_path / "state.backup"
    file.write_bytes(HEADER)
    os.truncate(file, size)
    program = (
        "import resource, sys; from pathlib import Path\n"
        "from blixard.config.settings import Settings\n"
        "from blixard.daemon.cluster.force_new_cluster import prepare_from_backup\n"
        "resource.setrlimit(resource.RLIMIT_AS, (1 << 30, 1 << 30))\n"
        "prepare_from_backup(Settings(), Path(sys.argv[1]), 0)"
    )
    result = subprocess.run(
        (sys.executable, "-c", program, file), capture_output=True, text=True, check=False
    )
    assert re.search(f"BlixardError: .*({expected})", result.stderr.splitlines()[-1])


def test_restore_refuses_an_endless_pipe(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "blixard.daemon.cluster.force_new_cluster.backup_bytes_max", lambda: 2 << 20
    )
    with subprocess.Popen(["yes", HEADER.strip()], stdout=subprocess.PIPE) as endless:
        assert endless.stdout is not None
        pipe = Path(f"/dev/fd/{endless.stdout.fileno()}")
        assert run_recovery(settings(tmp_path), pipe, yes=True) == 1
    assert "larger than 2.0 MiB" in capsys.readouterr().err
