"""Encodes a request as 0.19.0 does for its digest, so that retries work during the upgrade from it.

That release removes certain empty fields from the end of a request and of its spec, in a fixed
order. Delete this module after the next release, whose digest omits every default.
"""

from __future__ import annotations

import msgspec

from blixard.model.base import Value
from blixard.services.validation.version_gate import NEW_FIELDS

_REQUEST_ENDINGS = (
    b',"replaces":""}',
    b',"keep_disks":false}',
    b',"extra_limits":null}',
    b',"backups_from":""}',
    b',"selector":{}}',
    b',"add_labels":{},"remove_labels":[]}',
    b',"add":null,"remove":null}',
    b',"admitted_vms":[]}',
    b',"firmware_state":false}',
    b',"take_over":false}',
    b',"release":false}',
    b',"data_lost":false}',
    b',"renew":false}',
    b',"live":false}',
    b',"keep_volumes":false}',
    b',"routing_key":""}',
    b',"old_disk":""}',
    b',"detach":false}',
    b',"by_load":false}',
    b',"expect_revision":0}',
    b',"deletion_protection":null}',
    b',"pool":""}',
    b',"disk_only":false}',
    b',"relays":[],"relay_connected":false}',
    b',"witness":false}',
    b',"root_disk":""}',
    b',"backup_limits":null}',
    b',"new_labels":{},"drop_labels":[]}',
    b',"host_is_off":false,"from_node":""}',
    b',"networks":[],"dry_run":false}',
    b',"given":[]}',
    b',"from_snapshot":""}',
    b',"home":""}',
    b',"platform":null}',
    b',"delegated":false}',
    b',"new_tenant":""}',
    b',"shows":""}',
    b',"on_node":""}',
    b',"resumable":false,"offset_bytes":0,"offset_sha256":""}',
    b',"from_catalog":false,"refresh":false}',
    b',"username":"","password":"","headers":{}}',
    b',"checksum":""}',
    b',"placing":null,"placing_mask":[]}',
    b',"tenant":""}',
    b',"tenants":[],"certificate_request":""}',
)
_SPEC_ENDINGS = (
    b',"dhcp_identifier":"auto"}',
    b',"video":"vga","cloud_init_seed":"always"}',
    b',"devices":[]}',
    b',"hardware_revision":0}',
    (
        b',"dns_servers":[],"generation_id":false,"smbios_uuid":"","smbios_serial":""'
        b',"secure_boot_2023":false,"deletion_protection":false,"boot_order":[],"cpu_model":""}'
    ),
    b',"security_groups":[]}',
    b',"pool":""}',
    b',"disk_limit_mib_per_second":0,"disk_limit_iops":0,"network_limit_mbit_per_second":0}',
    b',"image_streaming":"inherit"}',
    b',"ha":"none","max_loss_seconds":0,"on_crash":"stop"}',
    b',"quiesce_replicas":"never","quiesce_backups":"auto"}',
    b',"protect":{"copies":0,"every_seconds":0}}',
    (
        b',"os":"other","disk_bus":"virtio","nic_model":"virtio","clock":"utc","tpm":false'
        b',"secure_boot":false,"hyperv":false,"drivers":""}'
    ),
    (
        b',"placement":{"apart":[],"together":[],"prefer_apart":[],"prefer_together":[]'
        b',"node_labels":{}}}'
    ),
    b',"autostart":"previous","autostart_order":0,"autostart_delay_seconds":0}',
    b',"streaming":false}',
    b',"balance_mode":"disabled","balance_threshold_percent":80,"balance_moves_per_hour":4}',
    b',"balance_mode":"disabled","balance_threshold_percent":0,"balance_moves_per_hour":0}',
)
_ENDING_WITH_DRY_RUN = ({"name", "role", "dry_run"}, {"name", "data_lost", "dry_run"})


def released_form(request: Value) -> bytes:
    """Return the JSON from which 0.19.0 computes the digest of a request that changes the state."""
    fields = _released_fields(request)
    if {"size_mib", "deletion_protection"} <= fields.keys() and [*fields.items()][-1] == (
        "node",
        msgspec.Raw(b'""'),
    ):
        del fields["node"]
    if set(fields) in _ENDING_WITH_DRY_RUN:
        return _without_endings(msgspec.json.encode(fields), (b',"dry_run":false}',))
    for name in fields.keys() & {"spec", "rules"}:
        fields[name] = msgspec.Raw(_without_endings(bytes(fields[name]), _SPEC_ENDINGS))
    return _without_endings(msgspec.json.encode(fields), _REQUEST_ENDINGS)


def _released_fields(value: Value) -> dict[str, msgspec.Raw]:
    encoded = msgspec.json.decode(_encode(value), type=dict[str, msgspec.Raw])
    return {
        name: _released_json(getattr(value, name))
        for name in encoded
        if name not in NEW_FIELDS.get(type(value), ())
    }


def _released_json(value: object) -> msgspec.Raw:
    if isinstance(value, Value):
        return msgspec.Raw(msgspec.json.encode(_released_fields(value)))
    if isinstance(value, tuple):
        return msgspec.Raw(msgspec.json.encode([_released_json(item) for item in value]))
    return msgspec.Raw(_encode(value))


def _encode(value: object) -> bytes:
    return msgspec.json.encode(value, order="deterministic")


def _without_endings(struct: bytes, endings: tuple[bytes, ...]) -> bytes:
    for ending in endings:
        if struct.endswith(ending):
            struct = struct[: -len(ending)] + b"}"
    return struct
