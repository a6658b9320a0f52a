"""One real daemon with the fake hypervisor, and the modules' code called in this process."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from typing import Any

import pytest

from ansible_collections.blixard.core.plugins.module_utils import (
    _argspec,
    _audit,
    _backup,
    _backup_drill,
    _backup_schedule,
    _bmc,
    _cluster,
    _copy,
    _deleted_vms,
    _devices,
    _exec,
    _exports,
    _ha,
    _image,
    _image_replica,
    _live_copy,
    _lost_disks,
    _maintenance_lock,
    _member,
    _networks,
    _node,
    _nodes,
    _notification_target,
    _offsite_copy,
    _old_disk,
    _operation,
    _policy,
    _pools,
    _quota,
    _recover,
    _recovery_points,
    _restore_pause,
    _security_groups,
    _snapshot_retention,
    _token,
    _unused_data,
    _vm,
    _vm_import,
    _vms,
    _volume,
)
from ansible_collections.blixard.core.plugins.module_utils._client import client_for
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.tests.unit.values import options
from tests.support.programs.daemon import DaemonProcess, scratch_directory

Task = Callable[..., dict[str, Any]]
SMALL = {"image": "tiny:1", "memory": 64}
SPECS: dict[str, dict[str, Any]] = {
    name: spec
    for name, spec in vars(_argspec).items()
    if isinstance(spec, dict) and "argument_spec" in spec
}
"""The argument specs of all modules."""

_MODULES: dict[str, Task] = {
    "audit_info": lambda client, params, _check: _audit.info(client, params),
    "backup": _backup.ensure,
    "backup_drill": _backup_drill.ensure,
    "backup_info": lambda client, params, _check: _backup.info(client, params),
    "backup_schedule": _backup_schedule.ensure,
    "offsite_copy": _offsite_copy.ensure,
    "bmc": _bmc.ensure,
    "cluster": _cluster.ensure,
    "cluster_info": lambda client, params, check: _cluster.info(client, params),
    "cluster_backup": _exports.back_up_state,
    "deleted_vm": _deleted_vms.ensure,
    "recovery_point_info": lambda client, params, _check: _recovery_points.info(client, params),
    "vm_live_copy": _live_copy.ensure,
    "pool_accept_empty": _lost_disks.accept_empty_pool,
    "vm_recreate_disk": _lost_disks.recreate,
    "unused_data": _unused_data.apply,
    "unused_data_info": lambda client, params, _check: _unused_data.info(client, params),
    "pool_import": _unused_data.import_pool,
    "deleted_vm_info": lambda client, params, _check: _deleted_vms.info(client, params),
    "domain_info": lambda client, params, _check: _vm_import.list_domains(client, params),
    "ha": _ha.ensure,
    "ha_info": lambda client, params, _check: _ha.info(client, params),
    "image": _image.ensure,
    "image_export": _exports.export_image,
    "image_info": lambda client, params, _check: _image.info(client, params),
    "image_replica": _image_replica.ensure,
    "pool": _pools.ensure,
    "pool_info": lambda client, params, _check: _pools.info(client, params),
    "member": _member.ensure,
    "network": _networks.ensure,
    "network_info": lambda client, params, _check: _networks.info(client, params),
    "node": _node.ensure,
    "node_info": lambda client, params, _check: _nodes.info(client, params),
    "notification_target": _notification_target.ensure,
    "old_disk": _old_disk.ensure,
    "maintenance_lock": _maintenance_lock.ensure,
    "restore_pause": _restore_pause.ensure,
    "device_class": _devices.ensure,
    "device_info": lambda client, params, _check: _devices.info(client, params),
    "security_group": _security_groups.ensure,
    "security_group_info": lambda client, params, _check: _security_groups.info(client, params),
    "operation": _operation.ensure,
    "operation_info": lambda client, params, _check: _operation.info(client, params),
    "operation_wait": _operation.wait,
    "policy_info": lambda client, params, _check: _policy.info(client, params),
    "policy": _policy.ensure,
    "quota_info": lambda client, params, _check: _quota.info(client, params),
    "tenant_info": lambda client, params, _check: _quota.tenant_info(client, params),
    "quota": _quota.ensure,
    "token_info": lambda client, params, _check: _token.info(client, params),
    "support": _exports.save_support_archive,
    "token": partial(_token.ensure, no_log=True),
    "vm": _vm.ensure,
    "vm_adopt": _vm_import.adopt,
    "vm_copy": _copy.ensure,
    "vm_exec": _exec.ensure,
    "vm_export": _exports.export_vm,
    "vm_import": _vm_import.import_vm,
    "vm_info": lambda client, params, _check: _vm.info(client, params),
    "vm_recover": _recover.ensure,
    "vm_retention": _deleted_vms.ensure_retention,
    "vm_snapshot": _snapshot_retention.ensure,
    "vms": _vms.ensure,
    "volume": _volume.ensure,
    "volume_info": lambda client, params, _check: _volume.info(client, params),
}
# A guest refuses to release a disk N times. N is read from the file named after its UUID.
_SLOW_DETACH_PRELUDE = """
import functools, pathlib
from blixard.hypervisor.fake import domains
def keeps(uuid):
    file = pathlib.Path({root!r}, uuid)
    left = int(file.read_text()) if file.exists() else 0
    file.write_text(str(left - 1))
    return left > 0
domains.Faults = functools.partial(domains.Faults, keeps_disks=keeps)
"""


def result_of(
    module: str, *, check: bool = False, fails: bool = False, **arguments: Any
) -> dict[str, Any]:
    """Run a module and return its result. Asserts that it fails if and only if `fails` is set."""
    params = options(getattr(_argspec, module.upper()), **arguments)
    with closing(client_for(params)) as client:
        try:
            result = _MODULES[module](client, params, check)
        except ApiError as error:
            result = error.result()
    assert result.get("failed", False) == fails, result["msg"]
    return result


@pytest.fixture(scope="session")
def daemon() -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        store = {"backup.stores": f"nas={root}/nas"}
        prelude = _SLOW_DETACH_PRELUDE.format(root=str(root))
        process = DaemonProcess(root, settings=store, prelude=prelude)
        with closing(process):
            process.start()
            disk = root / "tiny.raw"
            disk.write_bytes(bytes(2**20))
            result_of(
                "image", name="tiny", tenant="shared", path=str(disk), endpoint=process.endpoint
            )
            yield process


@pytest.fixture
def task(daemon: DaemonProcess) -> Iterator[Task]:
    """`result_of` for the daemon. The test's VMs are deleted afterwards."""
    run = partial(result_of, endpoint=daemon.endpoint)
    yield run
    for name in names(run):
        run("vm", name=name, state="absent", force=True)


def names(task: Task) -> list[str]:
    """The names of all VMs."""
    return [vm["spec"]["name"] for vm in task("vm_info")["vms"]]
