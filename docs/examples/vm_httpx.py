"""A VM from beginning to end, with a client that openapi-python-client makes.

With BLIXARD_ENDPOINT (https://...), BLIXARD_TOKEN and BLIXARD_CA_FILE set, openapi.json here, and
`pip install openapi-python-client python-dateutil`:

    $ openapi-python-client generate --path openapi.json --meta none --fail-on-warning
    $ python vm_httpx.py "$DISK"

DISK is the path of an image on the node, below its images.import_dirs, and here as well.
"""

import json
import os
import ssl
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from blixard_client import AuthenticatedClient, models
from blixard_client.api.vm_image_service import share_vm_image, upload_vm_image
from blixard_client.api.vm_service import (
    create_vm,
    delete_vm,
    get_vm_status,
    list_vms,
    stop_vm,
    wait_vm,
)
from blixard_client.types import File

disk = Path(sys.argv[1])
client = AuthenticatedClient(
    os.environ["BLIXARD_ENDPOINT"],
    token=os.environ["BLIXARD_TOKEN"],
    verify_ssl=ssl.create_default_context(cafile=os.environ["BLIXARD_CA_FILE"]),
)


def call(method, **arguments):
    """The reply of a call that has to succeed."""
    reply = method.sync(client=client, **arguments)
    if isinstance(reply, models.ErrorReply):
        sys.exit(reply.error.message)
    return reply


def items(lines: Iterable[str | bytes]) -> Iterator[dict]:
    """The items of a stream. One that fails after it has begun ends with an error."""
    for item in map(json.loads, lines):
        if "error" in item:
            sys.exit(item["error"]["message"])
        yield item


def wait(condition: models.WaitCondition) -> models.WaitVmReply:
    return call(wait_vm, body=models.WaitVmRequest("web1", [condition], timeout_seconds=300))


share = models.ShareVmImageRequest(name="example", version="1", path=str(disk))
*_, last = items(call(share_vm_image, body=share).payload)
image = models.ImportProgress.from_dict(last).image
print(f"shared {image.name}:{image.version}, a disk of {image.virtual_size_bytes} bytes")

request = json.dumps(models.UploadVmImageRequest(name="example", version="2").to_dict())
with disk.open("rb") as file:
    image = call(upload_vm_image, request=request, body=File(file)).image
print(f"uploaded {image.name}:{image.version}")

spec = models.VmSpecInput(name="web1", image="example:1", vcpus=1, memory_mib=256)
call(create_vm, body=models.CreateVmRequest(spec=spec, power=models.Power.RUNNING))
wait(models.WaitCondition.RUNNING)
for vm in call(list_vms).vms:
    print(vm.spec.name, vm.status.state)

# The generated functions wait for a stream's end; httpx itself reads it as it comes.
follow = models.ReadVmConsoleRequest(name="web1", follow=True).to_dict()
with client.get_httpx_client().stream("POST", "/v1/VmService/ReadVmConsole", json=follow) as stream:
    next(item for item in items(stream.iter_lines()) if item["data"])
print("its console speaks")

call(stop_vm, body=models.StopVmRequest(name="web1"))
print("web1", wait(models.WaitCondition.STOPPED).vm.status.state)
call(delete_vm, body=models.DeleteVmRequest(name="web1"))
wait(models.WaitCondition.ABSENT)

error = get_vm_status.sync(client=client, body=models.GetVmStatusRequest(name="web1")).error
print(f"{error.code}, {error.field}: {error.message}")
