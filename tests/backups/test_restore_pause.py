"""After a state restore, automatic work waits for the operator, and a rehearsal writes nothing."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.client import Client
from blixard.daemon.data_directory import REQUEST_FILE
from blixard.model.errors import BlixardError
from tests.collection.modules.conftest import result_of
from tests.services.test_requests import BMC, HOOK
from tests.support.clusters.site import Site, run_cli, tree_state
from tests.support.simulation.site import SimulatedSite, blocking
from tests.support.vm.backups import seeded_bytes
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@blocking
def test_due_work_waits_until_the_cluster_is_resumed(site: Site, tmp_path: Path) -> None:
    # The bucket file is missing, so a run of the copy shows as a failure.
    site.settings["backup.buckets"] = f"far={tmp_path}/far.toml"
    node = site.host("n1")
    run_cli(node, "vm backup init nas")
    for name in ("web", "deleted"):
        run_cli(node, f"vm create {name} --disk 8MiB --boot-order disk,network")
    site.save(node)
    (tmp_path / "image").write_bytes(seeded_bytes("image"))
    with Client(node.endpoint) as client:
        client.upload_image(tmp_path / "image", "newer", "1")
        sha256 = client.images()[0].sha256
    image = next(node.data_dir.glob(f"images/**/{sha256}*"))
    assert node.stop() == 0
    shutil.rmtree(node.data_dir / "descriptions")  # Otherwise the image gets its record back.
    assert site.run_restore(node).returncode == 0
    node.start()

    run_cli(node, "cluster retention --keep 1s")
    run_cli(node, "vm delete deleted --force --yes")
    run_cli(node, "vm backup schedule set often --all --every 1h --keep-last 1")
    run_cli(node, "vm backup offsite set far --allow-unencrypted")
    assert "recovery resume" in run_cli(node, "vm backup offsite run far", fails=True)
    with Client(node.endpoint) as client:

        def work_done() -> list[bool]:
            return [
                bool(client.backup_schedule("often").vms[0].backup),
                bool(client.offsite_copies()[0].run.number),
                not client.deleted_vms(),
                not image.exists(),
            ]

        expires_at_ms = client.deleted_vms()[0].expires_at_ms
        wait_until(lambda: time.time() * 1000 > expires_at_ms)
        node.kill()
        node.start()
        if isinstance(site, SimulatedSite):
            time.sleep(120)  # in virtual time, so that each loop has run
        # A manual backup takes as long as the automatic work would have taken.
        run_cli(node, "vm backup create web")
        assert work_done() == [False] * 4
        schedule, (copy,) = client.backup_schedule("often"), client.offsite_copies()
        assert (schedule.next_at_ms, schedule.vms[0].state) == (0, "paused")
        assert (copy.next_at_ms, copy.state) == (0, "paused")
        assert "after a state restore" in run_cli(node, "vm backup schedule show often")
        assert "restore_pause" in {problem.kind for problem in client.problems().problems}
        run_cli(node, "cluster recovery resume")
        wait_until(work_done, holds=all)
        assert "restore_pause" not in {problem.kind for problem in client.problems().problems}


@pytest.mark.long
@blocking
def test_rehearsal_only_reads_the_store(site: Site, tmp_path: Path) -> None:
    original = site.host("n1")
    run_cli(original, "vm backup init nas")
    run_cli(original, "vm create web --disk 8MiB --boot-order disk,network")
    data = site.write(original, "vm/web", "data")
    run_cli(original, "vm backup create web")
    backup = run_cli(original, "vm backup list web --quiet").strip()
    site.save(original)
    assert original.stop() == 0
    assert "is a node of cluster" in site.run_restore(original, "--rehearsal").stderr
    before = tree_state(tmp_path / "nas")

    node = site.restored_host("spare", "--rehearsal")
    run_cli(node, "vm backup restore web --name copy --node spare --start")
    assert site.read(node, "vm/copy") == data
    domains = "".join(path.read_text() for path in node.data_dir.glob("fake/**/*.json"))
    assert '"links_down":true' in domains
    run_cli(node, "vm backup stores")
    run_cli(node, "vm backup verify --node spare")
    for refused in (
        "vm backup create copy",
        f"vm backup delete web {backup} --node spare --data-lost --yes",
        "cluster recovery resume",
        f"pool create nfs --path {tmp_path} --shared",
    ):
        assert "rehearsal" in run_cli(node, refused, fails=True)
    port = int(node.ready["https"].rpartition(":")[2])
    with Client(node.endpoint) as client:
        with pytest.raises(BlixardError, match="rehearsal"):
            client.set_node_bmc(
                "spare", replace(BMC, address="127.0.0.1", port=port), password="secret"
            )
        with pytest.raises(BlixardError, match="rehearsal"):
            client.set_notification_target(HOOK, url=f"https://{node.ready['https']}/")
    assert tree_state(tmp_path / "nas") == before
    peer_keys = {(host.data_dir / "pki/peer.key").read_bytes() for host in (original, node)}
    assert len(peer_keys) == 2


@blocking
def test_keys_of_another_cluster_change_nothing(site: Site) -> None:
    site.save(site.host("n1"))
    node = site.host("n1")
    assert node.stop() == 0
    before = sorted(node.data_dir.iterdir())
    result = site.run_restore(node, "--keys", f"{node.data_dir}/pki")
    assert result.returncode == 1
    assert "the CA belongs to" in result.stderr
    assert sorted(node.data_dir.iterdir()) == before


@blocking
def test_request_file_pauses_the_cluster_and_the_module_resumes_it(site: Site) -> None:
    node = site.host("n1")
    assert node.stop() == 0
    (node.data_dir / REQUEST_FILE).touch()
    node.start()
    assert "are paused" in run_cli(node, "cluster recovery status")
    assert not (node.data_dir / REQUEST_FILE).exists()
    results = [
        result_of("restore_pause", endpoint=node.endpoint, state="resumed", check=check)
        for check in (True, False, False)
    ]
    assert [result["changed"] for result in results] == [True, True, False]
    assert results[0]["plan"]["undecided"] == []
