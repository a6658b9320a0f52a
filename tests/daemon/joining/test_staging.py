"""From a node's own cluster to another one: stopped at any step it is one or the other."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.consensus.storage.raft.store import RaftStore
from blixard.daemon.joining import attempt, staging
from blixard.daemon.joining.attempt import JoinAttempt
from blixard.model.errors import BlixardError
from blixard.model.requests import JoinClusterReply, MemberAddress
from blixard.security import pki
from blixard.security.certificate_request import new_request, read_request
from blixard.security.certificates import key_pem, new_key
from blixard.security.issuing import Issuer
from blixard.security.node_identity import NodeIdentity
from blixard.security.peer_id import new_peer_key, peer_key_pem
from blixard.security.secretbox import open_box

NOW = datetime.now(UTC)
WHO = NodeIdentity(cluster_id="theirs", name="n2", number=77)
OLD = ("raft/log/1.log", "raft/snapshots/1.snapshot", "audit/changes-1.log")


def node(data: Path, cluster: str) -> str:
    """Make the keys of a cluster of one; returns the CA's fingerprint."""
    data.mkdir(parents=True)
    identity = NodeIdentity(cluster_id=cluster, name="n1", number=1)
    made = pki.ensure(data / "pki", identity=identity, names=["localhost"], now=NOW)
    open_box(data / "pki", required_key_ids=frozenset())
    return made.ca_fingerprint


@pytest.fixture(scope="module")
def issuer(tmp_path_factory: pytest.TempPathFactory) -> Issuer:
    data = tmp_path_factory.mktemp("first") / "data"
    node(data, "theirs")
    return Issuer(data / "pki")


def old_node(data: Path) -> None:
    """A node of its own that has nothing but its history."""
    node(data, "ours")
    for name in OLD:
        (data / name).parent.mkdir(parents=True, exist_ok=True)
        (data / name).write_text(name)


def begun(data: Path) -> JoinAttempt:
    return attempt.load_or_create(
        data, token_id="ab" * 6, name="n2", address="h:7002", names=["h"], now_ms=10**12
    )


def answer(issuer: Issuer, made: JoinAttempt) -> JoinClusterReply:
    """What a member says to that."""
    requested = read_request(made.request.certificate_request.encode())
    issued = issuer.issue(requested, WHO, voter=True, now=NOW)
    return JoinClusterReply(
        cluster_id=WHO.cluster_id,
        id=WHO.number,
        incarnation=3,
        certificate=issued.certificate.decode(),
        ca_certificate=issued.ca_certificate.decode(),
        secrets=issued.secrets,
        members=(MemberAddress(id=1, name="n1", address="n1:7002"),),
    )


def join(data: Path, issuer: Issuer) -> None:
    made = begun(data)
    staging.stage(data, made, answer(issuer, made), old_cluster_id="ours")
    staging.commit(data)
    staging.complete(data)


def check_whole(data: Path) -> str:
    """The cluster that a directory is of, with every part of it."""
    if state_of(data / "raft") is not DirectoryState.MEMBER:
        for name in OLD:
            assert (data / name).read_text() == name
        identity = NodeIdentity(cluster_id="ours", name="n1", number=1)
        assert not pki.ensure(
            data / "pki", identity=identity, names=["localhost"], now=NOW
        ).issue_reason
        assert not (data / "left").exists()
        return "ours"
    log = Identity(cluster_id="theirs", node_id=77, incarnation=3)
    store = RaftStore.open(data / "raft")
    assert store.identity == log
    store.close()
    held = pki.ensure(data / "pki", identity=WHO, names=["h"], now=NOW)
    assert not held.issue_reason
    open_box(data / "pki", required_key_ids=frozenset())
    assert (data / "left" / "ours" / OLD[2]).read_text() == OLD[2]
    assert not list((data / "audit").iterdir())
    assert [one.name for one in staging.initial_members(data)] == ["n1"]
    assert {path.name for path in data.iterdir()} == {
        *("pki", "raft", "audit", "left", staging.MEMBERS_FILE)
    }
    return "theirs"


def killed_at(step: int, directory: Path, work: Callable[[], None]) -> bool:
    """Run `work` in a child that dies before its file operation number `step` in a directory."""
    child = os.fork()
    if child == 0:
        seen = 0

        def die(event: str, args: tuple[object, ...]) -> None:
            nonlocal seen
            if any(isinstance(arg, str | Path) and str(directory) in str(arg) for arg in args):
                seen += 1
                if seen == step:
                    os._exit(9)

        sys.addaudithook(die)
        code = 1
        try:
            work()
            code = 0
        finally:
            os._exit(code)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in (0, 9)
    return code == 9


@pytest.mark.slow
def test_stopped_at_any_step_it_is_whole_and_can_go_on(tmp_path: Path, issuer: Issuer) -> None:
    old_node(tmp_path / "model")
    step, died, outcomes = 0, True, []
    while died:
        step += 1
        data = tmp_path / "data"
        shutil.copytree(tmp_path / "model", data)
        died = killed_at(step, data, lambda data=data: join(data, issuer))  # type: ignore[misc]
        # The next start, which may be stopped as well.
        killed_at(step % 7 + 1, data, lambda data=data: bool(staging.complete(data)))  # type: ignore[misc]
        staging.complete(data)
        outcomes.append(check_whole(data))
        if outcomes[-1] == "ours":
            join(data, issuer)
            assert check_whole(data) == "theirs"
        shutil.rmtree(data)
    assert outcomes == sorted(outcomes), "from one step on it is the new member"
    assert set(outcomes) == {"ours", "theirs"}


@pytest.mark.slow
def test_stopped_at_any_step_of_leaving_it_is_whole(tmp_path: Path) -> None:
    old_node(tmp_path / "model")
    step, died, outcomes = 0, True, []

    def leave(data: Path) -> None:
        staging.stage_single_node(data, old_cluster_id="ours")
        staging.commit(data)
        staging.complete(data)

    while died:
        step += 1
        data = tmp_path / "data"
        shutil.copytree(tmp_path / "model", data)
        died = killed_at(step, data, lambda data=data: leave(data))  # type: ignore[misc]
        staging.complete(data)
        if (data / "raft").exists():
            outcomes.append(check_whole(data))
        else:
            outcomes.append("nobody's")
            assert {path.name for path in data.iterdir()} == {"left"}
            assert (data / "left" / "ours" / OLD[2]).read_text() == OLD[2]
        shutil.rmtree(data)
    assert outcomes == sorted(outcomes, reverse=True)
    assert set(outcomes) == {"ours", "nobody's"}


def test_an_attempt_is_the_same_one_until_it_is_another(tmp_path: Path) -> None:
    first = begun(tmp_path)
    assert begun(tmp_path) == first
    assert "PRIVATE" not in repr(first)
    other = attempt.load_or_create(
        tmp_path, token_id="cd" * 6, name="n2", address="h:7002", names=["h"], now_ms=10**12
    )
    assert other.request_id != first.request_id
    attempt.discard(tmp_path)
    assert begun(tmp_path).request_id != first.request_id


def test_an_answer_that_does_not_fit_is_refused(tmp_path: Path, issuer: Issuer) -> None:
    made = begun(tmp_path)
    good = answer(issuer, made)
    other = replace(made, key_pem=key_pem(new_key()))
    for asked, reply in ((made, replace(good, id=78)), (other, good)):
        with pytest.raises(BlixardError, match="not the one asked for"):
            staging.stage(tmp_path, asked, reply, old_cluster_id="")
    staging.stage(tmp_path, made, good, old_cluster_id="")


def test_a_host_can_leave_the_same_cluster_again(tmp_path: Path, issuer: Issuer) -> None:
    data = tmp_path / "data"
    old_node(data)
    for _ in range(3):
        join(data, issuer)
        (data / "audit" / "changes-1.log").touch()
    assert {path.name for path in (data / "left").iterdir()} == {"ours", "ours.2", "ours.3"}


def of_before(made: JoinAttempt) -> JoinAttempt:
    """The same attempt as 0.3.0 makes it."""
    asked = new_request(made.key, name=made.request.name, names=["h"]).decode()
    request = replace(made.request, certificate_request=asked)
    return replace(made, request=request, peer_key_pem=b"")


def test_across_versions_a_host_joins_and_its_peer_id_comes_later(
    tmp_path: Path, issuer: Issuer
) -> None:
    for name in ("begun before an upgrade", "by an older voter"):
        data = tmp_path / name
        old_node(data)
        made = begun(data)
        older = of_before(made)
        reply = answer(issuer, older)
        if name == "begun before an upgrade":
            kept = msgspec.to_builtins(older)
            del kept["peer_key_pem"]
            (data / "joining" / "attempt").write_bytes(msgspec.json.encode(kept))
            made = begun(data)
            assert made == older
        staging.stage(data, made, reply, old_cluster_id="ours")
        staging.commit(data)
        staging.complete(data)
        held = pki.ensure(data / "pki", identity=WHO, names=["h"], now=NOW)
        assert held.issue_reason == "the names changed"
        if made.peer_key_pem:
            assert (data / "pki" / "peer.key").read_bytes() == made.peer_key_pem


def test_a_certificate_with_another_peer_id_is_refused(tmp_path: Path, issuer: Issuer) -> None:
    made = begun(tmp_path)
    another = replace(made, peer_key_pem=peer_key_pem(new_peer_key()))
    with pytest.raises(BlixardError, match="not the one asked for"):
        staging.stage(tmp_path, another, answer(issuer, made), old_cluster_id="")
