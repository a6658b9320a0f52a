"""Validates the connection settings of an RBD pool, and converts them to their canonical form.

The values become arguments of Ceph's programs and parts of QEMU's disk addresses. The patterns keep
a value from adding an option.
"""

from __future__ import annotations

import base64
import binascii
import ipaddress
import re
import struct

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import invalid
from blixard.model.pool import CEPH_OPTIONS, PoolSpec
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule, optional

MONITORS_MAX = 16
KEYRING_LENGTH_MAX = 16 * 1024
_CEPH_FIELDS = ("ceph_monitors", "ceph_pool", "ceph_user")
_NAME_PATTERN = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}"
_HOST_AND_PORT = re.compile(r"(\[[0-9a-f:.]+\]|[a-z0-9][a-z0-9.-]{0,252})(?::([0-9]{1,5}))?")
_KEY_HEADER = struct.Struct("<H8xH")
"""A key's type, creation time and length, which precede the secret."""


def _check_name(value: str, field: str) -> None:
    if not re.fullmatch(_NAME_PATTERN, value):
        raise invalid(field, f"{v.shown(value)} is not valid: use letters, digits and _.-")


def _check_monitors(values: tuple[str, ...], field: str) -> None:
    if len(values) > MONITORS_MAX:
        raise invalid(field, f"too many monitors ({len(values)}): the maximum is {MONITORS_MAX}")
    for value in values:
        _canonical_monitor(value, field)


NAME = optional(Rule(_check_name, {"pattern": f"^{_NAME_PATTERN}$"}))
MONITORS = Rule(
    lambda values, field: _check_monitors(values or (), field), {"maxItems": MONITORS_MAX}
)


def _canonical_monitor(value: str, field: str) -> str:
    """Return ``HOST`` or ``HOST:PORT``. Also accept the form that ``ceph mon dump`` prints."""
    text = re.sub(r"^v[12]:|/0$", "", value.strip().lower())
    if text.count(":") > 1 and not text.startswith("["):
        text = f"[{text}]"
    match = _HOST_AND_PORT.fullmatch(text)
    try:
        if match and match[1].startswith("["):
            ipaddress.IPv6Address(match[1][1:-1])
    except ValueError:
        match = None
    if match is None or not 0 < int(match[2] or 1) <= 65535:
        raise invalid(
            field,
            f"{v.shown(value)} is not the address of one monitor: use a form such as 192.0.2.1, "
            "ceph1.example.org:3300 or [2001:db8::1]:3300",
        )
    return text


def canonical_spec(spec: PoolSpec) -> PoolSpec:
    """Return a complete definition as the state stores it.

    :raises BlixardError: INVALID_ARGUMENT if the fields do not fit the driver.
    """
    spec = replace(spec, **{name: getattr(spec, name) or UNSET for name in CEPH_OPTIONS})
    if not spec.is_rbd:
        for name in (*_CEPH_FIELDS, *CEPH_OPTIONS):
            if getattr(spec, name):
                raise invalid(f"spec.{name}", "applies only to a pool with the driver rbd")
        return replace(spec, **dict.fromkeys(("driver", *_CEPH_FIELDS), UNSET))
    for name in ("path", "plain_directory"):
        if getattr(spec, name):
            raise invalid(f"spec.{name}", "does not apply to a pool with the driver rbd")
    for name in _CEPH_FIELDS:
        if not getattr(spec, name):
            raise invalid(f"spec.{name}", "missing: required for a pool with the driver rbd")
    monitors = {_canonical_monitor(text, "spec.ceph_monitors") for text in spec.ceph_monitors or ()}
    if spec.ceph_secure and any(monitor.endswith(":6789") for monitor in monitors):
        raise invalid("spec.ceph_monitors", "port 6789 has no secure mode: use port 3300")
    user = (spec.ceph_user or "").removeprefix("client.")
    _check_name(user, "spec.ceph_user")
    return replace(spec, shared=True, ceph_monitors=tuple(sorted(monitors)), ceph_user=user)


def parse_key(text: str, user: str) -> str:
    """Return the key in a text that is either a key or a keyring. No error repeats the text.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if len(text) > KEYRING_LENGTH_MAX:
        raise invalid("ceph_key", "too long: give only the key of the pool's user")
    key = text.removeprefix("\ufeff").strip()
    if re.search(r"^\s*\[", key, re.MULTILINE):
        section = re.search(rf"\[client\.{re.escape(user)}\]([^\[]*)", key)
        entry = section and re.search(r'^\s*key\s*=\s*"?([^\s"]+)', section[1], re.MULTILINE)
        if not entry:
            raise invalid("ceph_key", f"the keyring has no key of the user client.{user}")
        key = entry[1]
    try:
        data = base64.b64decode(key.encode(), validate=True)
        is_key = _KEY_HEADER.unpack_from(data)[1] == len(data) - _KEY_HEADER.size > 0
    except (binascii.Error, struct.error):
        is_key = False
    if not is_key:
        raise invalid(
            "ceph_key", f"not a Ceph key: give the output of 'ceph auth get-key client.{user}'"
        )
    return key
