"""A live restore continues after a state restore, and keeps the guest's new writes."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from blixard.hypervisor.fake import content
from tests.daemon.vm.test_strays import problem
from tests.support.clusters.site import Site, run_cli
from tests.support.simulation.site import blocking
from tests.support.vm.backups import seeded_bytes, store_files
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("saved", ["before", "during"])
@blocking
def test_state_is_restored_during_the_copy(site: Site, tmp_path: Path, saved: str) -> None:
    host = site.host("n1")
    run_cli(host, "vm backup init nas")
    run_cli(host, "vm create db --disk 8MiB --boot-order disk,network --no-start")
    site.write(host, "vm/db", "backed up")
    run_cli(host, "vm backup create db")
    site.write(host, "vm/db", "newer than the backup")
    if saved == "before":
        site.save(host)

    # The damaged chunk keeps the copy from finishing.
    chunk = seeded_bytes("backed up")[100:132]
    (pack,) = (path for path in store_files(tmp_path / "nas", "") if chunk in path.read_bytes())
    intact = pack.read_bytes()
    pack.write_bytes(intact.replace(chunk, bytes(32)))
    run_cli(host, "vm backup restore db --replace --live --yes")
    (overlay,) = host.data_dir.rglob("root.live.qcow2")
    content.write(overlay, 0, b"new")
    run_cli(host, "vm backup verify", fails=True)
    damage = wait_until(lambda: problem(host, "backup_damaged", "store/nas"), "damage is reported")
    assert damage is not None
    assert "restore the damaged packs" in damage.remedy
    if saved == "during":
        site.save(host)

    host.kill()
    shutil.rmtree(host.data_dir / "raft")
    assert site.run_restore(host).returncode == 0
    host.start()
    pack.write_bytes(intact)
    run_cli(host, "vm backup verify")
    run_cli(host, "vm wait db --for copied")
    assert content.DiskContent(site.disk(host, "vm/db")).read(0, 3) == b"new"
