"""A UEFI guest with a TPM is snapshotted, live-migrated and reverted, on Debian 12 and 13."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blixard.model.operation import DataPath
from blixard.model.vm import Power, WaitCondition
from tests.hypervisor.agent_guests import IMAGE
from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment
from tests.system.lab.uefi_guest import NAME, SPEC, UefiGuest

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

NEW, OLD, OTHER_NEW = "node1", "node2", "node3"


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    with lab_environment("snapshots", release="trixie,bookworm") as created:
        created.client().upload_image(IMAGE, "tiny", "1")
        yield created


def test_uefi_guest_with_a_tpm_is_snapshotted_migrated_and_reverted(env: LabEnvironment) -> None:
    client, guest = env.client(), UefiGuest(env)
    client.create_vm(SPEC, power=Power.RUNNING, on_node=NEW)
    guest.store("original")
    running_variables = guest.snapshot("running")
    guest.store("shutdown")
    client.stop_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.STOPPED])
    stopped_variables = guest.snapshot("stopped")
    client.start_vm(NAME)
    guest.store("modified")
    assert guest.variables() != stopped_variables, "the firmware counts the boots in a variable"

    guest.migrate(OTHER_NEW, DataPath.NATIVE)
    guest.check("modified")
    guest.revert("running")
    guest.check("original")
    assert guest.variables() == running_variables

    guest.migrate(OLD, DataPath.TUNNEL)
    guest.store("debian12")
    guest.snapshot("old-host")
    guest.revert("running")
    guest.check("original")
    guest.revert("stopped")
    assert guest.variables() == stopped_variables
    client.start_vm(NAME)
    guest.check("shutdown", memory=False)

    guest.migrate(NEW, DataPath.TUNNEL)
    guest.revert("old-host")
    guest.check("debian12")
    assert guest.variables() == running_variables
