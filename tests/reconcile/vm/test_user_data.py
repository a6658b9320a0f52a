"""User data for the cloud-init seed: plaintext in 0.1.0 logs, and decryption failures."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.replicated import commands as c
from blixard.model.replicated.commands import CreateVm
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.reconcile.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode

SECRET = "#cloud-config\npassword: correct horse\n"


def record(node: InProcessNode, **fields: object) -> VmRecord:
    image = node.state.newest_image("tiny")
    assert image is not None
    created = VmRecord(
        name="old1",
        uuid="9f1c0000-0000-4000-8000-000000000001",
        spec=VmSpec(
            name="old1", image=image.key, vcpus=1, memory_mib=64, disk_mib=1, hostname="old1"
        ),
        node="n1",
        image=image.key,
        image_sha256=image.sha256,
        image_format=ImageFormat.RAW,
        disk_bytes=2**20,
        power=Power.RUNNING,
        power_generation=1,
    )
    return replace(created, **fields)


async def propose(node: InProcessNode, body: c.Body) -> None:
    command = c.Command(level=1, at_ms=node.state.clock_ms + 1, proposer="n1", body=body)
    outcome = await node.node.consensus.propose(c.encode(command))
    assert isinstance(outcome, Outcome) and outcome.code is None, outcome


def seed(node: InProcessNode) -> bytes:
    (path,) = node.root.glob("vms/*/seed.iso")
    return path.read_bytes()


async def test_plaintext_in_an_old_log_reaches_the_seed(tmp_path: Path) -> None:
    node = InProcessNode(tmp_path)
    await node.start()
    await node.upload(CONTENT)
    await node.stop()
    await node.start(serve=False)
    plain = record(node)
    await propose(node, CreateVm(vm=replace(plain, spec=replace(plain.spec, user_data=SECRET))))
    assert node.vm("old1").spec.user_data == SECRET  # as stored by 0.1.0
    await node.stop()
    await node.start()
    try:
        await node.wait("old1", WaitCondition.RUNNING)
        assert b"correct horse" in seed(node)
    finally:
        await node.stop()


async def test_undecryptable_user_data_fails_the_vm_with_a_reason(node: InProcessNode) -> None:
    box = node.pipeline._node_ctx.secrets
    elsewhere = box.seal(SECRET, "vm/another/user_data")
    await propose(node, CreateVm(vm=record(node, sealed_user_data=elsewhere)))
    await node.until(lambda: node.vm("old1").state is VmState.FAILED)
    message = node.vm("old1").report.message
    assert Code.FAILED_PRECONDITION.value in message or "cannot decrypt" in message
    assert "horse" not in message
    assert not list(node.root.glob("vms/*/seed.iso"))


async def test_only_the_owning_node_encrypts_and_only_once(node: InProcessNode) -> None:
    await propose(node, CreateVm(vm=record(node, power=Power.STOPPED, power_generation=0)))
    sealed = node.pipeline._node_ctx.secrets.seal(SECRET, "vm/x/user_data")
    body = c.SealVm(uuid=record(node).uuid, user_data=sealed)
    for proposer, code in (("n1", Code.FAILED_PRECONDITION), ("n2", Code.PERMISSION_DENIED)):
        command = c.Command(level=1, at_ms=1, proposer=proposer, body=body)
        outcome = await node.node.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome) and outcome.code is code
