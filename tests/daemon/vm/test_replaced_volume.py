"""A restored state names a volume's former file, and the new file has no description."""

from __future__ import annotations

import shutil

import pytest

from tests.daemon.vm.test_strays import problem
from tests.support.clusters.site import Site, run_cli
from tests.support.simulation.site import blocking
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@blocking
def test_backups_fail_until_the_file_is_renamed(site: Site) -> None:
    host = site.host("n1")
    run_cli(host, "vm backup init nas")
    disks = "--disk 8MiB --volume data,size=4MiB"
    run_cli(host, f"vm create db {disks} --boot-order network --no-start")
    run_cli(host, "vm backup create db")
    run_cli(host, "vm start db")
    site.save(host)
    recorded_file = site.disk(host, "volume/data")
    run_cli(host, "vm stop db")
    run_cli(host, "vm backup restore db --replace --start --yes")
    newest, new_file = site.write(host, "volume/data", "newest"), site.disk(host, "volume/data")
    run_cli(host, "vm backup create db")

    host.kill()
    for name in ("raft", "descriptions"):
        shutil.rmtree(host.data_dir / name)
    assert site.run_restore(host).returncode == 0
    host.start()
    wait_until(lambda: problem(host, "volume_lost", "volume/data"), "the loss is reported")
    run_cli(host, "cluster recovery resume")
    assert "under another UUID" in run_cli(host, "vm backup create db", fails=True)

    assert str(new_file) in run_cli(host, "unused list -o json")
    assert str(recorded_file) in run_cli(host, "vm stop db", fails=True)
    new_file.rename(recorded_file)
    run_cli(host, "vm start db")
    run_cli(host, "vm backup create db")
    run_cli(host, "vm backup restore-disk db --disk data --to copy")
    assert site.read(host, "volume/copy") == newest
