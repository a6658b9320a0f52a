"""``blixardd --rejoin`` is killed at each rename after the admission, and is then run again."""

from __future__ import annotations

import shutil
from itertools import count
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.daemon.cluster.rebuild import examine_host
from blixard.daemon.joining.joiner import Joiner
from blixard.daemon.joining.rejoin import rejoin
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRole
from blixard.state.catch_up_status import awaited_nodes
from tests.support.clusters.operated import OperatedCluster
from tests.support.clusters.state_restore import RaftRestore

pytestmark = pytest.mark.slow


class KilledError(Exception):
    """No code of the join handles this error, so the files stay as after SIGKILL."""


async def rejoin_with_new_token(cluster: OperatedCluster, uses: int = 1) -> None:
    token, _ = await cluster.client.create_enrolment(uses=uses)
    address = cluster["node1"].daemon.addresses["https"]
    await rejoin(cluster["node2"].load_settings(), [address], token)


async def is_killed(cluster: OperatedCluster, renames: int) -> bool:
    rename, counter = Path.rename, count()

    def rename_or_die(source: Path, target: Path) -> Path:
        if cluster["node2"].data_dir in source.parents and next(counter) >= renames:
            raise KilledError
        return rename(source, target)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Path, "rename", rename_or_die)
        try:
            await rejoin_with_new_token(cluster)
        except KilledError:
            return True
    return False


async def test_second_attempt_succeeds(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await (restore := RaftRestore(cluster)).save()
    data, host = await cluster.add_vm("db", node="node2"), cluster["node2"]
    for renames in count():
        await restore.restore()
        shutil.rmtree(host.data_dir / "raft")
        if not await is_killed(cluster, renames):
            break
        # The playbook begins with this examination.
        assert examine_host(host.load_settings()).cluster_id == cluster.state.cluster_id
        await rejoin_with_new_token(cluster)
        await cluster.bring_back("node2")
        await cluster.until(lambda: not awaited_nodes(cluster.state))
        await cluster.assert_runs_with("db", data)
    assert renames > 5


@pytest.mark.parametrize("obstacle", ["other key", "has started", "token for two", "relay"])
async def test_member_id_is_not_given_away(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    await cluster.add_hosts("node2")
    await (restore := RaftRestore(cluster)).save()
    await restore.restore()
    host, attempt = cluster["node2"], cluster["node2"].data_dir / "joining"
    shutil.rmtree(host.data_dir / "raft")
    assert await is_killed(cluster, 0) and "node2" in cluster.state.members
    if obstacle == "other key":
        shutil.rmtree(attempt)
    elif obstacle == "relay":
        request_admission, relays = Joiner._request_admission, ("https://relay.invalid",)
        monkeypatch.setattr(
            Joiner,
            "_request_admission",
            lambda *args: request_admission(*args[:-1], replace(args[-1], relays=relays)),
        )
    elif obstacle == "has started":
        saved = shutil.copytree(attempt, host.root / "saved")
        await cluster.client.set_member_role("node2", MemberRole.LEARNER)
        await rejoin_with_new_token(cluster)
        await cluster.bring_back("node2")
        await cluster.until(lambda: not awaited_nodes(cluster.state))
        await host.stop()
        shutil.rmtree(host.data_dir / "raft")
        saved.rename(attempt)
    uses, reason = (2, "several hosts") if obstacle == "token for two" else (1, "--replace")
    with pytest.raises(BlixardError, match=reason):
        await rejoin_with_new_token(cluster, uses)
