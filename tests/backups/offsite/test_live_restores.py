"""A live restore from a bucket, whose backup another cluster's retention must keep."""

from __future__ import annotations

import pytest

from blixard.model.schedule import Retention
from blixard.model.vm import WaitCondition
from tests.backups.offsite.conftest import PRUNE_IN_EACH_RUN, Sites
from tests.support.storage.s3 import Bucket

pytestmark = [pytest.mark.slow, pytest.mark.long]

NEVER_COPY = """
import asyncio
from blixard.services.backup.live_source import BackupSource
BackupSource.copy = lambda *_: asyncio.Event().wait()
"""


def test_pin_outlasts_the_restoring_daemon(endpoint: str, sites: Sites) -> None:
    bucket = Bucket(endpoint)
    first, second = sites(bucket, "n1", PRUNE_IN_EACH_RUN), sites(bucket, "n2", NEVER_COPY)
    first.set_up(keep=Retention(last=1))
    first.back_up("restored")
    expected = first.disks()
    first.copy()
    second.client.restore_vm("web1", store="offsite", live=True, new_identity=True)
    second.client.wait_vm("web1", [WaitCondition.RUNNING])
    second.daemon.kill()
    first.back_up("newer")
    assert first.copy().deleted_backups == 0

    second.daemon.prelude = ""
    second.daemon.start()
    second.client.wait_vm("web1", [WaitCondition.COPIED])
    assert second.disks() == expected
    assert first.copy().deleted_backups == 1
