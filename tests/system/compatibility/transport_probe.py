"""Runs with an earlier version: what its client and its collection make of today's wires.

wires.py HTTPS GRPC CA_FILE TOKEN: the token may call five times a second, and the VM web runs.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

from ansible_collections.blixard.core.plugins.module_utils import _client, _errors
from blixard.client import Client, RetryPolicy
from blixard.model.errors import BlixardError
from blixard.model.vm import VmSpec

LONG = "x" * 9000


def refusal(call: Callable[[], object], *, with_time: bool) -> Any:
    """The first error that calls end with which has a time to come back, or the first without."""
    while True:
        try:
            call()
        except (BlixardError, _errors.ApiError) as error:
            if (error.retry_after is not None) == with_time:
                return error


def patiently(call: Callable[[], Any]) -> Any:
    """The reply of a call that is made again when the daemon says."""
    while True:
        try:
            return call()
        except (BlixardError, _errors.ApiError) as error:
            if error.retry_after is None:
                raise
            time.sleep(error.retry_after)


def third(pieces: Iterator[Any]) -> Any:
    """After the log, and after a first one that tells nothing."""
    return next(islice(pieces, 2, None))


def main(https: str, grpc: str, ca_file: str, token: str) -> None:
    who = {"token": token, "ca_file": ca_file}
    seen: dict[str, list[Any]] = {"quiet": []}
    for endpoint in (https, grpc):
        with Client(endpoint, members=False, **who) as client:
            seen["quiet"].append(
                patiently(lambda: third(client.console("web", follow=True))).decode()
            )
    module = _client.Client([https], retries=0, **who)
    watch = ("VmImageService/WatchImageTransfers", {"timeout_seconds": 1})
    seen["quiet"].append(patiently(lambda: module.final(*watch))["transfers"])
    (listed,) = patiently(lambda: module.call("VmService/ListVms", {}))["vms"]
    with Client(https, members=False, **who) as client:
        both = (patiently(client.list_vms)[0].spec.labels, listed["spec"]["labels"])
    seen["labels"] = [len("".join(labels.values())) for labels in both]

    with Client(https, retry=RetryPolicy(attempts=1), members=False, **who) as client:
        often = (client.status, lambda: module.call("VmService/ListVms", {}))
        errors = [refusal(call, with_time=True) for call in often]
        seen["too often"] = [[str(one.code), one.retry_after > 0] for one in errors]
        long = (
            lambda: client.create_vm(VmSpec(name="a", user_data=LONG)),
            lambda: module.call("VmService/ListVms", {"node": LONG}),
        )
        seen["too long"] = [str(refusal(call, with_time=False).code) for call in long]
    json.dump(seen, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
