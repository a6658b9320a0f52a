"""Declares the RPCs for storage pools."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.rule import NO_RULE
from blixard.services.base.rpc import Rpc
from blixard.services.pools import accept_empty, ceph_check, path_check, service
from blixard.services.validation import pools
from blixard.services.validation.fields import NAME, NODE
from blixard.services.validation.networks import OWNER_OR_ALL

RPCS = (
    Rpc(
        r.SetPoolRequest,
        service.set_pool,
        {"spec": NO_RULE._replace(required=True), "update_mask": pools.MASK, "ceph_key": NO_RULE},
        check=pools.check_set_pool,
    ),
    Rpc(r.DeletePoolRequest, service.delete_pool, NAME | OWNER_OR_ALL),
    Rpc(r.AcceptEmptyPoolRequest, accept_empty.accept_empty_pool, NAME | NODE),
    Rpc(r.GetPoolRequest, service.get_pool, NAME),
    Rpc(r.ListPoolsRequest, service.list_pools),
    Rpc(r.CheckPoolPathRequest, path_check.check_pool_path, {"path": pools.SPEC["path"]}),
    Rpc(
        r.CheckCephPoolRequest,
        ceph_check.check_ceph_pool,
        {"spec": NO_RULE._replace(required=True), "ceph_key": NO_RULE},
        check=pools.check_ceph_request,
    ),
)
