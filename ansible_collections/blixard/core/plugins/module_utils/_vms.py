# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Applies the desired state to a set of VMs concurrently."""

from __future__ import annotations

import threading
from collections import Counter, deque

from ansible_collections.blixard.core.plugins.module_utils._argspec import VM
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._nodes import HEALTH
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, string_map
from ansible_collections.blixard.core.plugins.module_utils._vm import ensure as ensure_vm
from ansible_collections.blixard.core.plugins.module_utils._vm import STATE_ALIASES, info

CONCURRENCY_MAX = 64
FAILURES_SHOWN = 5


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the options to all VMs and return the task result.

    :raises ApiError: if any VM fails, with all results in `partial`.
    """
    selector = string_map("selector", params["selector"])
    _check(params, selector)
    wanted = [_merge_options(params, item, selector) for item in params["vms"]]
    results = _apply_all(client, params, wanted, selector, check_mode)
    # A VM that failed may be the replacement for a VM that would be purged.
    if params["purge"] and not any(outcome["failed"] for outcome in results):
        try:
            unlisted = _purge_options(client, params, selector)
        except ApiError as error:
            raise error.with_partial(_summary(results, len(wanted), check_mode))
        results += _apply_all(client, params, unlisted, {}, check_mode)
    result = _summary(results, len(wanted), check_mode)
    failed = [outcome for outcome in results if outcome["failed"]]
    if failed:
        lines = [f"{outcome['name']}: {outcome['msg']}" for outcome in failed[:FAILURES_SHOWN]]
        first = failed[0]["error"]
        raise ApiError(first["code"], "\n".join([result["msg"], *lines]), reason=first.get("reason", "")).with_partial(
            result
        )
    return result


def _check(params: dict, selector: dict) -> None:
    if params["vms"] is None:
        raise ApiError("invalid_argument", "must be a list", field="vms")
    if params["purge"] and not selector:
        raise ApiError("invalid_argument", "purge requires at least one label in the selector", field="selector")
    if not 1 <= params["concurrency"] <= CONCURRENCY_MAX:
        raise ApiError("invalid_argument", f"must be from 1 to {CONCURRENCY_MAX}", field="concurrency")
    for name, times in Counter(item["name"] for item in params["vms"]).items():
        if times > 1:
            raise ApiError("invalid_argument", f"{name} is listed {times} times", field="vms")


def _merge_options(params: dict, item: dict, selector: dict) -> dict:
    """Return the blixard_vm options for one item."""
    options = {name: option.get("default") for name, option in VM["argument_spec"].items()}
    options.update(wait=params["wait"], wait_timeout=params["wait_timeout"])
    defaults = params["defaults"] or {}
    for layer in (defaults, item):
        options.update((name, value) for name, value in layer.items() if value is not None)
    options["state"] = STATE_ALIASES.get(options["state"], options["state"])
    if options["state"] != "started" and item.get("state") not in (None, defaults.get("state")):
        # The default conditions were written for another state.
        options.update(wait_for=item.get("wait_for"), wait_for_console=item.get("wait_for_console"))
    if options["labels"] is not None:
        labels = string_map("labels", {**selector, **(defaults.get("labels") or {}), **options["labels"]})
        if not selector.items() <= labels.items():
            raise ApiError(
                "invalid_argument", f"the labels of {item['name']} conflict with the selector", field="selector"
            )
        options["labels"] = labels
    return options


def _purge_options(client: Client, params: dict, selector: dict) -> list[dict]:
    """Return the options that delete each selected VM which the task does not list."""
    request = {"labels": selector, "tenant": (params["defaults"] or {}).get("tenant") or ""}
    names = {vm["spec"]["name"] for vm in client.call("VmService/ListVms", request)["vms"] if not vm.get("drill")}
    names -= {item["name"] for item in params["vms"]}
    return [_merge_options(params, {"name": name, "state": "absent"}, {}) for name in sorted(names)]


def _apply_all(client: Client, params: dict, wanted: list[dict], selector: dict, check_mode: bool) -> list[dict]:
    """Apply each VM's options concurrently and return the results in order."""
    skipped = {"changed": False, "failed": False, "skipped": True, "msg": "skipped after a failure"}
    results = [dict(skipped, name=options["name"]) for options in wanted]
    waiting = deque(enumerate(wanted))
    crashes: list[Exception] = []

    def work(own: Client) -> None:
        try:
            while True:
                try:
                    at, options = waiting.popleft()
                except IndexError:
                    return
                results[at].update(_apply(own, options, selector, check_mode), skipped=False)
                # If the cluster is unavailable, every remaining VM would only wait for its own
                # timeout.
                if results[at]["failed"] and (params["fail_fast"] or _is_cluster_unavailable(own, results[at])):
                    waiting.clear()
        except Exception as error:  # raised again in the task's own thread
            crashes.append(error)
            waiting.clear()
        finally:
            own.close()

    # Daemon threads, unlike an executor's, do not hold up a task that is interrupted.
    threads = [
        threading.Thread(target=work, args=(client.for_thread(),), daemon=True)
        for _options in wanted[: params["concurrency"]]
    ]
    try:
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    finally:
        waiting.clear()
    if crashes:
        raise crashes[0]
    return results


def _is_cluster_unavailable(client: Client, result: dict) -> bool:
    if result["error"]["code"] != "unavailable":
        return False
    try:
        return not client.call(HEALTH, {})["healthy"]
    except ApiError:
        return True


def _apply(client: Client, options: dict, selector: dict, check_mode: bool) -> dict:
    try:
        if options["state"] == "absent":
            options = dict(options, clone_of=None, from_snapshot=None)
        elif selector and options["labels"] is None:
            # The API replaces all labels, and a task that sets none must not remove any.
            found = info(client, {"name": options["name"], "node": None, "labels": None})["vms"]
            options = dict(options, labels={**(found[0]["spec"]["labels"] if found else {}), **selector})
        return ensure_vm(client, options, check_mode)
    except ApiError as error:
        return error.result()


def _summary(results: list[dict], listed: int, check_mode: bool) -> dict:
    """Return the task result. Diffs and warnings move up from the per-VM results so that Ansible shows them."""
    diffs, warnings, counts = [], [], Counter()
    for at, vm_result in enumerate(results):
        diff = vm_result.pop("diff", None)
        if diff and "prepared" in diff:
            diff["prepared"] += "\n"  # or the next VM's diff would begin on the same line
        diffs += [diff] if diff and vm_result["changed"] else []
        name = vm_result["name"]
        warnings += [text if text.startswith(name) else f"{name}: {text}" for text in vm_result.pop("warnings", ())]
        outcome = next((word for word in ("failed", "skipped", "changed") if vm_result[word]), "unchanged")
        if outcome == "changed":
            outcome = ("would be " if check_mode else "") + ("changed" if at < listed else "purged")
        counts[outcome] += 1
    return {
        "changed": any(vm_result["changed"] for vm_result in results),
        "vms": results[:listed],
        "purged": results[listed:],
        "diff": diffs,
        "warnings": warnings,
        "msg": ", ".join(f"{format_count(number, 'VM')} {outcome}" for outcome, number in counts.items()) or "no VMs",
    }
