"""Switching clusters is atomic: after a crash at any step, the node is in exactly one cluster."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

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
from blixard.security.certificate_request import read_request
from blixard.security.certificates import key_pem, new_key
from blixard.security.issuing import Issuer
from blixard.security.node_identity import NodeIdentity
from blixard.security.peer_id import new_peer_key, peer_key_pem
from blixard.security.secretbox import open_box

NOW = datetime.now(UTC)
IDENTITY = NodeIdentity(cluster_id="theirs", name="n2", number=77)
OLD_FILES = ("raft/entries/1.log", "raft/states/1.snapshot", "audit/changes-1.log")


def create_keys(data: Path, cluster: str) -> str:
    """Create the keys of a single-node cluster, and return the CA fingerprint."""
    data.mkdir(parents=True)
    identity = NodeIdentity(cluster_id=cluster, name="n1", number=1)
    credentials = pki.ensure(data / "pki", identity=identity, names=["localhost"], now=NOW)
    open_box(data / "pki", required_key_ids=frozenset())
    return credentials.ca_fingerprint


@pytest.fixture(scope="module")
def issuer(tmp_path_factory: pytest.TempPathFactory) -> Issuer:
    data = tmp_path_factory.mktemp("first") / "data"
    create_keys(data, "theirs")
    return Issuer(data / "pki")


def old_node(data: Path) -> None:
    """Create a single-node cluster that has only a log and an audit trail."""
    create_keys(data, "ours")
    for name in OLD_FILES:
        (data / name).parent.mkdir(parents=True, exist_ok=True)
        (data / name).write_text(name)


def load_attempt(data: Path) -> JoinAttempt:
    return attempt.load_or_create(
        data, token_id="ab" * 6, name="n2", address="h:7002", names=["h"], now_ms=10**12
    )


def join_reply(issuer: Issuer, join_attempt: JoinAttempt) -> JoinClusterReply:
    """Return the reply that a member would send to the join attempt."""
    requested = read_request(join_attempt.request.certificate_request.encode())
    issued = issuer.issue(requested, IDENTITY, voter=True, now=NOW)
    return JoinClusterReply(
        cluster_id=IDENTITY.cluster_id,
        id=IDENTITY.number,
        incarnation=3,
        certificate=issued.certificate.decode(),
        ca_certificate=issued.ca_certificate.decode(),
        secrets=issued.secrets,
        members=(MemberAddress(id=1, name="n1", address="n1:7002"),),
    )


def join(data: Path, issuer: Issuer) -> None:
    join_attempt = load_attempt(data)
    staging.stage(data, join_attempt, join_reply(issuer, join_attempt), old_cluster_id="ours")
    staging.commit(data)
    staging.complete(data)


def check_consistent(data: Path) -> str:
    """Check that all files in the directory belong to one cluster, and return the cluster ID."""
    if state_of(data / "raft") is not DirectoryState.MEMBER:
        for name in OLD_FILES:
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
    credentials = pki.ensure(data / "pki", identity=IDENTITY, names=["h"], now=NOW)
    assert not credentials.issue_reason
    open_box(data / "pki", required_key_ids=frozenset())
    assert (data / "left" / "ours" / OLD_FILES[2]).read_text() == OLD_FILES[2]
    assert not list((data / "audit").iterdir())
    assert [member.name for member in staging.initial_members(data)] == ["n1"]
    assert {path.name for path in data.iterdir()} == {
        *("pki", "raft", "audit", "left", staging.MEMBERS_FILE)
    }
    return "theirs"


def killed_at(step: int, directory: Path, work: Callable[[], None]) -> bool:
    """Run `work` in a child process that dies before file operation `step` in `directory`."""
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
def test_join_is_atomic_and_resumable_after_a_crash_at_any_step(
    tmp_path: Path, issuer: Issuer
) -> None:
    old_node(tmp_path / "model")
    step, died, outcomes = 0, True, []
    while died:
        step += 1
        data = tmp_path / "data"
        shutil.copytree(tmp_path / "model", data)
        died = killed_at(step, data, lambda data=data: join(data, issuer))  # type: ignore[misc]
        # The next start may crash too.
        killed_at(step % 7 + 1, data, lambda data=data: bool(staging.complete(data)))  # type: ignore[misc]
        staging.complete(data)
        outcomes.append(check_consistent(data))
        if outcomes[-1] == "ours":
            join(data, issuer)
            assert check_consistent(data) == "theirs"
        shutil.rmtree(data)
    assert outcomes == sorted(outcomes), "there is a single commit point"
    assert set(outcomes) == {"ours", "theirs"}


@pytest.mark.long
@pytest.mark.slow
def test_leave_is_atomic_after_a_crash_at_any_step(tmp_path: Path) -> None:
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
            outcomes.append(check_consistent(data))
        else:
            outcomes.append("nobody's")
            assert {path.name for path in data.iterdir()} == {"left"}
            assert (data / "left" / "ours" / OLD_FILES[2]).read_text() == OLD_FILES[2]
        shutil.rmtree(data)
    assert outcomes == sorted(outcomes, reverse=True)
    assert set(outcomes) == {"ours", "nobody's"}


def test_join_attempt_is_reused_until_the_token_changes_or_it_is_discarded(tmp_path: Path) -> None:
    first = load_attempt(tmp_path)
    assert load_attempt(tmp_path) == first
    assert "PRIVATE" not in repr(first)
    other = attempt.load_or_create(
        tmp_path, token_id="cd" * 6, name="n2", address="h:7002", names=["h"], now_ms=10**12
    )
    assert other.request_id != first.request_id
    attempt.discard(tmp_path)
    assert load_attempt(tmp_path).request_id != first.request_id


def test_reply_that_does_not_match_the_request_is_refused(tmp_path: Path, issuer: Issuer) -> None:
    join_attempt = load_attempt(tmp_path)
    good = join_reply(issuer, join_attempt)
    other = replace(join_attempt, key_pem=key_pem(new_key()))
    for sent, reply in ((join_attempt, replace(good, id=78)), (other, good)):
        with pytest.raises(BlixardError, match="does not match the request"):
            staging.stage(tmp_path, sent, reply, old_cluster_id="")
    staging.stage(tmp_path, join_attempt, good, old_cluster_id="")


def test_a_host_can_leave_the_same_cluster_again(tmp_path: Path, issuer: Issuer) -> None:
    data = tmp_path / "data"
    old_node(data)
    for _ in range(3):
        join(data, issuer)
        (data / "audit" / "changes-1.log").touch()
    assert {path.name for path in (data / "left").iterdir()} == {"ours", "ours.2", "ours.3"}


def test_a_certificate_with_another_peer_id_is_refused(tmp_path: Path, issuer: Issuer) -> None:
    join_attempt = load_attempt(tmp_path)
    another = replace(join_attempt, peer_key_pem=peer_key_pem(new_peer_key()))
    with pytest.raises(BlixardError, match="does not match the request"):
        staging.stage(tmp_path, another, join_reply(issuer, join_attempt), old_cluster_id="")
