"""Rewrites JSON requests into the form used before 0.4.0, if their newer fields are empty.

During a rolling upgrade, a new client may call an old daemon, which rejects unknown fields. Also, a
request and its retry may reach leaders that run different versions. Both versions must encode the
request identically, so that the retry is recognized.
"""

from __future__ import annotations

import msgspec

from blixard.model.vm_fields import FIELDS

_EMPTY_REQUEST_SUFFIXES = (
    b',"replaces":""}',
    b',"keep_disks":false}',
    b',"extra_limits":null}',
    b',"backups_from":""}',
    b',"packages":[]}',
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
    b',"confirm_off":false}',
    b',"probe_mib_per_second":0}',
    b',"detach":false}',
    b',"with_offsite":false}',
    b',"with_backups":false}',
    b',"by_load":false}',
    b',"expect_revision":0}',
    b',"wait_for_move":false}',
    b',"deletion_protection":null}',
    b',"pool":""}',
    b',"disk_only":false}',
    b',"newest_first":false,"limit":0}',
    b',"native_tls":""}',
    b',"probe_target":""}',
    b',"relays":[],"relay_connected":false}',
    b',"witness":false}',
    b',"root_disk":""}',
    b',"backup_limits":null}',
    b',"new_labels":{},"drop_labels":[]}',
    b',"host_is_off":false,"from_node":""}',
    b',"networks":[],"dry_run":false}',
    b',"given":[]}',
    b',"directory":""}',
    b',"from_snapshot":""}',
    b',"page_size":0,"page_token":""}',
    b',"from_index":0}',
    b',"home":""}',
    b',"platform":null}',
    b',"delegated":false}',
    b',"new_tenant":""}',
    b',"until_ms":0,"principal":"","tenant":"","method":"","result":""}',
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
"""The endings of encoded requests whose newer fields are empty, newest first.

Newer fields are always encoded last.
"""
_LEAVE_REQUEST = {"removed", "data_lost"}
"""The fields of `LeaveClusterRequest`, which has always sent `data_lost`."""
_REQUESTS_WITH_NEWER_DRY_RUN = ({"name", "role", "dry_run"}, {"name", "data_lost", "dry_run"})
"""Most other requests have always sent `dry_run`."""
_OMITTED_SEPARATELY = ("pool", "security_groups")
"""Version 0.13.0 omits each of these fields independently of the others of its feature level."""


def _empty_vm_suffixes() -> list[bytes]:
    """Return the encoded empty VM fields of each feature level, newest first."""
    batches: dict[int | str, dict[str, object]] = {}
    for field in FIELDS:
        if field.since_level > 1:
            key = field.name if field.name in _OMITTED_SEPARATELY else field.since_level
            batches.setdefault(key, {})[field.name] = field.empty
    return [b"," + msgspec.json.encode(batch)[1:] for batch in reversed(batches.values())]


_EMPTY_SPEC_SUFFIXES = (
    *_empty_vm_suffixes(),
    b',"streaming":false}',
    b',"balance_mode":"disabled","balance_threshold_percent":80,"balance_moves_per_hour":4}',
    # Protobuf decodes an absent number as 0, and not as the field's default.
    b',"balance_mode":"disabled","balance_threshold_percent":0,"balance_moves_per_hour":0}',
)
"""The endings of encoded VM specs and rules whose newer fields are empty, newest first."""
_SPEC_FIELDS = ("spec", "rules")
"""The request fields that can hold a VM spec or rules. These fields never hold a map."""

_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def older_form(data: bytes) -> bytes:
    """Return an encoded request with its empty newer fields removed.

    Only the end of the request and the end of its spec are shortened. A map, such as labels, is
    never changed, even if its last entry looks like an empty field.
    """
    if data == b'{"probed_node":""}':  # the request's only field is newer
        return b"{}"
    fields = _decode_fields(data)
    # In the requests for volumes, `node` is newer. Other requests have always ended with it.
    if data.endswith(b',"node":""}') and {"size_mib", "deletion_protection"} <= fields.keys():
        del fields["node"]
    if set(fields) == _LEAVE_REQUEST:
        return data
    if set(fields) in _REQUESTS_WITH_NEWER_DRY_RUN:
        return _without_suffixes(data, (b',"dry_run":false}',))
    for name in fields.keys() & _SPEC_FIELDS:
        fields[name] = msgspec.Raw(_without_suffixes(bytes(fields[name]), _EMPTY_SPEC_SUFFIXES))
    return _without_suffixes(msgspec.json.encode(fields), _EMPTY_REQUEST_SUFFIXES)


def _without_suffixes(struct: bytes, suffixes: tuple[bytes, ...]) -> bytes:
    for suffix in suffixes:
        if struct.endswith(suffix):
            struct = struct[: -len(suffix)] + b"}"
    return struct
