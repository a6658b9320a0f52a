"""Runs with an old version, and reports how its client and collection handle current replies.

    transport_probe.py HTTPS GRPC CA_FILE TOKEN

The token must be limited to five calls per second, and the VM web must be running.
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

LONG_TEXT = "x" * 9000


def first_error(call: Callable[[], object], *, with_retry_after: bool) -> Any:
    """Repeat a call until it fails with an error that has, or lacks, a retry delay."""
    while True:
        try:
            call()
        except (BlixardError, _errors.ApiError) as error:
            if (error.retry_after is not None) == with_retry_after:
                return error


def with_retries(call: Callable[[], Any]) -> Any:
    """Return a call's reply, retrying after the delay that the daemon asks for."""
    while True:
        try:
            return call()
        except (BlixardError, _errors.ApiError) as error:
            if error.retry_after is None:
                raise
            time.sleep(error.retry_after)


def third_item(items: Iterator[Any]) -> Any:
    """Skip the console log and the first keepalive."""
    return next(islice(items, 2, None))


def main(https: str, grpc: str, ca_file: str, token: str) -> None:
    credentials = {"token": token, "ca_file": ca_file}
    results: dict[str, list[Any]] = {"keepalive": []}
    for endpoint in (https, grpc):
        with Client(endpoint, members=False, **credentials) as client:
            results["keepalive"].append(
                with_retries(lambda: third_item(client.console("web", follow=True))).decode()
            )
    module = _client.Client([https], retries=0, **credentials)
    watch = ("VmImageService/WatchImageTransfers", {"timeout_seconds": 1})
    results["keepalive"].append(with_retries(lambda: module.final(*watch))["transfers"])
    (listed,) = with_retries(lambda: module.call("VmService/ListVms", {}))["vms"]
    with Client(https, members=False, **credentials) as client:
        both = (with_retries(client.list_vms)[0].spec.labels, listed["spec"]["labels"])
    results["labels"] = [len("".join(labels.values())) for labels in both]

    with Client(https, retry=RetryPolicy(attempts=1), members=False, **credentials) as client:
        frequent_calls = (client.status, lambda: module.call("VmService/ListVms", {}))
        errors = [first_error(call, with_retry_after=True) for call in frequent_calls]
        results["rate limited"] = [[str(error.code), error.retry_after > 0] for error in errors]
        oversized_calls = (
            lambda: client.create_vm(VmSpec(name="a", user_data=LONG_TEXT)),
            lambda: module.call("VmService/ListVms", {"node": LONG_TEXT}),
        )
        results["too long"] = [
            str(first_error(call, with_retry_after=False).code) for call in oversized_calls
        ]
    json.dump(results, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
