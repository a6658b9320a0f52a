"""Computes the digest by which a retry is told from another request with the same ID."""

from __future__ import annotations

import hashlib
from typing import Any

import msgspec
from msgspec.structs import replace

from blixard.model.requests import (
    FetchVmImageRequest,
    JoinClusterRequest,
    SetNodeBmcRequest,
    SetNotificationTargetRequest,
    SetPoolRequest,
)
from blixard.model.sparse_json import without_defaults
from blixard.model.vm import VmSpec
from blixard.security.secretbox import SecretBox
from blixard.services.base.call import Call
from blixard.services.released_request_form import released_form
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished

_encoder = msgspec.json.Encoder(order="deterministic")


def request_digest(call: Call, secrets: SecretBox, state: ClusterState) -> str:
    """Return a hash of the call's method, caller and request.

    The digest is stored with the request ID, to detect a different request that reuses the ID.
    Because the digest is stored, secrets such as user-data are replaced by keyed fingerprints. With
    a plain hash, anyone who knew the rest of the request could guess passwords offline.
    """
    request: Any = call.request
    if isinstance(request, JoinClusterRequest):
        # These fields may differ between retries of the same request.
        request = replace(request, now_ms=0, shows="", relays=(), relay_connected=False)
    if isinstance(request, SetNotificationTargetRequest):
        routing_key = secrets.fingerprint(request.routing_key)
        request = replace(request, url=secrets.fingerprint(request.url), routing_key=routing_key)
    if isinstance(request, FetchVmImageRequest | SetNotificationTargetRequest):
        header_fingerprints = {
            name: secrets.fingerprint(value) for name, value in request.headers.items()
        }
        password = secrets.fingerprint(request.password)
        request = replace(request, password=password, headers=header_fingerprints)
    if isinstance(request, SetNodeBmcRequest):
        request = replace(request, password=secrets.fingerprint(request.password))
    if isinstance(request, SetPoolRequest) and request.ceph_key:
        request = replace(request, ceph_key=secrets.fingerprint(request.ceph_key))
    spec = getattr(request, "spec", None)
    if isinstance(spec, VmSpec) and spec.user_data:
        spec = replace(spec, user_data=secrets.fingerprint(spec.user_data))
        request = replace(request, spec=spec)

    def digest(content: bytes) -> str:
        parts = (call.method.key.encode(), call.principal.describe().encode(), content)
        return hashlib.sha256(b"\0".join(parts)).hexdigest()

    # A retry can reach a node of the last release, or find a result that such a node has stored.
    stored = state.results.get(call.request_id)
    if stored is not None or not upgrade_is_finished(state):
        released = digest(released_form(request))
        if not upgrade_is_finished(state) or (stored is not None and stored.digest == released):
            return released
    return digest(_encoder.encode(without_defaults(request)))
