"""A VM from beginning to end, with a client that openapi-generator makes.

With BLIXARD_ENDPOINT (https://...), BLIXARD_TOKEN and BLIXARD_CA_FILE set, openapi.json here, and
`pip install openapi-generator-cli urllib3 python-dateutil pydantic lazy-imports`:

    $ openapi-generator-cli generate -g python -i openapi.json --package-name blixard_api
    $ python vm.py "$DISK"

DISK is the path of an image on the node, below its images.import_dirs, and here as well.
"""

import json
import os
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import blixard_api as api


def items(lines: Iterable[bytes]) -> Iterator[dict]:
    """The items of a stream. One that fails after it has begun ends with an error."""
    for item in map(json.loads, lines):
        if "error" in item:
            sys.exit(item["error"]["message"])
        yield item


disk = Path(sys.argv[1])
client = api.ApiClient(
    api.Configuration(
        host=os.environ["BLIXARD_ENDPOINT"],
        access_token=os.environ["BLIXARD_TOKEN"],
        ssl_ca_cert=os.environ["BLIXARD_CA_FILE"],
    )
)
images, vms = api.VmImageServiceApi(client), api.VmServiceApi(client)

lines = images.share_vm_image(api.ShareVmImageRequest(name="example", version="1", path=str(disk)))
image = api.ImportProgress.from_dict(list(items(lines.splitlines()))[-1]).image
print(f"shared {image.name}:{image.version}, a disk of {image.virtual_size_bytes} bytes")

request = api.UploadVmImageRequest(name="example", version="2")
image = images.upload_vm_image(request.to_json(), disk.read_bytes()).image
print(f"uploaded {image.name}:{image.version}")

spec = api.VmSpecInput(name="web1", image="example:1", vcpus=1, memory_mib=256)
vms.create_vm(api.CreateVmRequest(spec=spec, power=api.Power.RUNNING))
wait = api.WaitVmRequest(name="web1", conditions=["running"], timeout_seconds=300)
vms.wait_vm(wait)
for vm in vms.list_vms().vms:
    print(vm.spec.name, vm.status.state.value)

# Without its content preloaded, a stream is read as it comes.
follow = api.ReadVmConsoleRequest(name="web1", follow=True)
with vms.read_vm_console_without_preload_content(follow) as stream:
    next(item for item in items(stream) if item["data"])
print("its console speaks")

vms.stop_vm(api.StopVmRequest(name="web1"))
wait.conditions = [api.WaitCondition.STOPPED]
print("web1", vms.wait_vm(wait).vm.status.state.value)
vms.delete_vm(api.DeleteVmRequest(name="web1"))
wait.conditions = [api.WaitCondition.ABSENT]
vms.wait_vm(wait)

try:
    vms.get_vm_status(api.GetVmStatusRequest(name="web1"))
except api.ApiException as refused:
    error = refused.data.error  # this generator keeps the name `field` for itself
    print(f"{error.code.value}, {error.var_field}: {error.message}")
