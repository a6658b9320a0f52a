"""Declares the variables of a play, and checks them before the play changes anything. Pure."""

from __future__ import annotations

import re

from blixard.services.playbook.document import Expression
from blixard.services.playbook.options import Options


class Variables:
    """The variables of one play. `descriptions` describes each variable that the user can set."""

    def __init__(self) -> None:
        self.descriptions: dict[str, str] = {}
        self._vms_by_variable: dict[str, str] = {}
        self._header_checks: list[Options] = []
        self._needs_existing_vms = False

    def optional(self, name: str, description: str) -> Expression:
        """Declare a variable whose option is omitted unless the variable is set."""
        return _or_omit(self._declare(name, description))

    def for_new_vm(self, vm: str, option: str, description: str) -> Expression:
        """Declare a variable that a missing VM requires, and that an existing VM ignores."""
        name = self._declare(f"vm_{vm}_{option}", description)
        self._vms_by_variable[name] = vm
        return self.if_vm_is_new(vm, name)

    def if_vm_is_new(self, vm: str, source: str) -> Expression:
        """Return an expression that omits its option if the VM existed when the play began."""
        self._needs_existing_vms = True
        return Expression(f"omit if {vm!r} in existing_vms else {source}")

    def for_webhook(self, target: str, header_names: tuple[str, ...]) -> Options:
        """Declare the secrets of a webhook. A URL without the headers would remove the headers."""
        subject = f"notification target {target}"
        url = self._declare(f"notification_{target}_url", f"the url of {subject}")
        if not header_names:
            return {"url": _or_omit(url)}
        description = f"the headers of {subject} ({', '.join(header_names)})"
        headers = self._declare(f"notification_{target}_headers", description)
        check = {
            "that": f"{url} is not defined or ({headers} | default(none)) is mapping",
            "fail_msg": f"Set {headers} together with {url}",
            "quiet": True,
        }
        self._header_checks.append(
            {"name": f"Check the variables of {subject}", "ansible.builtin.assert": check}
        )
        return {"url": _or_omit(url), "headers": _or_omit(headers)}

    def first_tasks(self) -> list[Options]:
        """Return the tasks that must precede every use of the variables."""
        tasks = _existing_vms() if self._needs_existing_vms else []
        if self._vms_by_variable:
            tasks.append(_vm_check(self._vms_by_variable))
        return tasks + self._header_checks

    def _declare(self, name: str, description: str) -> str:
        stem = name = re.sub(r"\W", "_", name.lower())
        number = 1
        while name in self.descriptions:  # The images a-b and a.b have the same stem.
            number += 1
            name = f"{stem}_{number}"
        self.descriptions[name] = description
        return name


def _or_omit(variable: str) -> Expression:
    return Expression(f"{variable} | default(omit)")


def _existing_vms() -> list[Options]:
    names = Expression("found.vms | map(attribute='spec.name') | list")
    return [
        {"name": "List the existing VMs", "blixard.core.blixard_vm_info": {}, "register": "found"},
        {"name": "Remember their names", "ansible.builtin.set_fact": {"existing_vms": names}},
    ]


def _vm_check(vms_by_variable: dict[str, str]) -> Options:
    """Return a task that fails if a missing VM lacks one of its variables.

    A guest reads its user-data only at the first boot, so a later run could not make up for it.
    """
    return {
        "name": "Check the variables of new VMs",
        "ansible.builtin.assert": {
            "that": "lookup('vars', item.key, default=false) not in [false, none]",
            "fail_msg": Expression("'Set ' ~ item.key ~ ' to create VM ' ~ item.value"),
            "quiet": True,
        },
        "loop": Expression("required | dict2items | rejectattr('value', 'in', existing_vms)"),
        "vars": {"required": vms_by_variable},
    }
