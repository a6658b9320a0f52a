# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
name: brief
type: stdout
short_description: Print one line per task result
version_added: "0.1.0"
description:
  - Prints one line for each task and host, or for each item of a loop, with the C(msg) of its
    result.
  - Failures print their complete message. C(-v) adds the results, and C(--diff) adds the
    differences.
  - Tasks and items whose condition is false are shown only with C(-v).
  - A task whose result is hidden by C(no_log) shows only its status.
extends_documentation_fragment:
  - result_format_callback
requirements:
  - Set as C(stdout_callback) in C(ansible.cfg), or as E(ANSIBLE_STDOUT_CALLBACK).
author:
  - Blixard contributors (!UNKNOWN)
"""

import textwrap

from ansible import constants as C
from ansible.playbook.block import Block
from ansible.playbook.task_include import TaskInclude
from ansible.plugins.callback import CallbackBase

LABEL_CHARS = 48
"""Maximum width of the task name column. A longer name shifts only its own line."""

CHECKS = ("validate_argument_spec", "ansible.builtin.validate_argument_spec")
"""The argument validation that starts a role. Shown only if it fails."""

STATUS_COLORS = {
    "ok": C.COLOR_OK,
    "changed": C.COLOR_CHANGED,
    "failed": C.COLOR_ERROR,
    "unreachable": C.COLOR_UNREACHABLE,
    "skipped": C.COLOR_SKIP,
    "ignored": C.COLOR_WARN,
    "retrying": C.COLOR_DEBUG,
}


class CallbackModule(CallbackBase):
    """Prints one line per result, and nothing when a task starts."""

    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "stdout"
    CALLBACK_NAME = "blixard.core.brief"

    def __init__(self):
        super().__init__()
        self._labels = {}
        self._last_uuid = None
        self._width = 0
        self._many_hosts = False
        self._diffs = {}

    def v2_playbook_on_play_start(self, play):
        names = [_name(task) for task in _tasks(play.get_tasks())]
        labels = [len(_label("TASK", name)) for name in names if "{{" not in name]
        # The tasks that a role includes are not known yet.
        self._width = LABEL_CHARS if play.get_roles() else min(LABEL_CHARS, max(labels, default=0))
        known = play.get_variable_manager().get_vars(play=play)
        self._many_hosts = len(known["ansible_play_hosts_all"]) > 1

    def v2_playbook_on_task_start(self, task, is_conditional):
        self._labels[task._uuid] = _label("TASK", _name(task))

    def v2_playbook_on_handler_task_start(self, task):
        self._labels[task._uuid] = _label("HANDLER", _name(task))

    def v2_runner_on_ok(self, result):
        if isinstance(_task(result), TaskInclude) or _task(result).action in CHECKS:
            return
        if not _is_loop(result):
            self._line(result, _status(result))
            self._show_diff(result)

    def v2_runner_on_failed(self, result, ignore_errors=False):
        if not _is_loop(result):
            self._line(result, "ignored" if ignore_errors else "failed")

    def v2_runner_on_skipped(self, result):
        if not _is_loop(result) and not isinstance(_task(result), TaskInclude):
            self._skipped(result)

    def v2_runner_on_unreachable(self, result):
        self._line(result, "unreachable")

    def v2_runner_item_on_ok(self, result):
        if not isinstance(_task(result), TaskInclude):
            self._line(result, _status(result), item=True)
            self._show_diff(result)

    def v2_runner_item_on_failed(self, result):
        self._line(result, "failed", item=True)

    def v2_runner_item_on_skipped(self, result):
        self._skipped(result, item=True)

    def v2_runner_retry(self, result):
        data = _data(result)
        left = data.get("retries", 0) - data.get("attempts", 0)
        self._line(result, "retrying", text="{0} attempts left".format(left))

    def v2_on_file_diff(self, result):
        # This hook runs before the line of a task or loop item is printed, so keep the diff and print it afterwards.
        data = _data(result)
        if data.get("diff") and data.get("changed"):
            self._diffs[_key(result)] = self._get_diff(data["diff"])

    def v2_playbook_on_include(self, included_file):
        if not self._display.verbosity:
            return
        hosts = ", ".join(host.get_name() for host in included_file._hosts)
        text = "included {0} for {1}".format(included_file._filename, hosts)
        self._display.display(text, color=getattr(C, "COLOR_INCLUDED", C.COLOR_SKIP))  # new in ansible-core 2.18

    def v2_playbook_on_no_hosts_matched(self):
        self._display.display("no hosts matched", color=C.COLOR_SKIP)

    def v2_playbook_on_no_hosts_remaining(self):
        self._display.display("no hosts left", color=C.COLOR_ERROR)

    def v2_playbook_on_stats(self, stats):
        hosts = sorted(stats.processed)
        width = max((len(host) for host in hosts), default=0)
        head = "PLAY RECAP"
        for host in hosts:
            counts = stats.summarize(host)
            shown = [("ok", counts["ok"]), ("changed", counts["changed"])]
            shown.append(("failed", counts["failures"]))
            others = ("unreachable", "skipped", "rescued", "ignored")
            shown += [(name, counts[name]) for name in others if counts[name]]
            text = " ".join("{0}={1}".format(name, count) for name, count in shown)
            line = "{0:10}  {1} : {2}".format(head, host.ljust(width), text)
            self._display.display(line, color=_recap_color(counts))
            head = ""

    def _skipped(self, result, item=False):
        # A module that skips itself, as in check mode, gives a message instead of a reason.
        if self._display.verbosity or _data(result).get("msg"):
            self._line(result, "skipped", item=item)

    def _line(self, result, status, text=None, item=False):
        data = _data(result)
        self._handle_warnings(data)
        if text is None:
            text = _text(data, status)
        parts = []
        if self._many_hosts or _task(result).delegate_to:
            parts.append(self.host_label(result))
        parts.append(status)
        if item:
            parts.append("({0})".format(self._get_item_label(data)))
        line = "{0} {1}".format(self._column(result), " ".join(parts))
        head, _newline, more = text.partition("\n")
        self._display.display(
            "{0}: {1}".format(line, head) if head else line, color=STATUS_COLORS[status]
        )
        if more:
            self._display.display(textwrap.indent(more, "    "), color=STATUS_COLORS[status])
        # A debug task is always verbose, but its message has already been printed.
        verbose = self._run_is_verbose(result) and (self._display.verbosity or not head)
        if not _hidden(data) and verbose:
            if self._display.verbosity and status == "failed":
                self._handle_exception(data)
            self._display.display(textwrap.indent(self._dump_results(data, indent=4), "    "))

    def _show_diff(self, result):
        diff = self._diffs.pop(_key(result), "")
        if diff:
            self._display.display(diff.rstrip("\n"))

    def _column(self, result):
        """Return the task's label for its first line, and padding for later lines."""
        uuid = _task(result)._uuid
        if uuid == self._last_uuid:
            return " " * self._width
        self._last_uuid = uuid
        label = self._labels.get(uuid) or _label("TASK", _name(_task(result)))
        return label.ljust(self._width)


def _tasks(entries):
    """Yield the explicit tasks of a play, flattening nested blocks."""
    for entry in entries:
        if isinstance(entry, list):
            yield from _tasks(entry)
        elif isinstance(entry, Block):
            yield from _tasks(entry.block + entry.rescue + entry.always)
        elif not entry.implicit:
            yield entry


def _name(task):
    """Return the task's name without the role prefix."""
    return (task.name or task.get_name()).strip()


def _label(kind, name):
    return "{0} [{1}]".format(kind, name)


# Before 2.19, ansible-core has only the underscored attributes, which are removed after 2.23.


def _data(result):
    return result.result if hasattr(result, "result") else result._result


def _task(result):
    return result.task if hasattr(result, "task") else result._task


def _host(result):
    return result.host if hasattr(result, "host") else result._host


def _key(result):
    return (_host(result).get_name(), _task(result)._uuid)


def _is_loop(result):
    return bool(_task(result).loop or _task(result).loop_with) and "results" in _data(result)


def _status(result):
    return "changed" if _data(result).get("changed") else "ok"


def _hidden(data):
    return "censored" in data


def _text(data, status):
    """Return the text that follows the status on a result line."""
    if _hidden(data):
        return "(hidden by no_log)"
    msg = data.get("msg")
    if isinstance(msg, list) and all(isinstance(line, str) for line in msg):
        msg = "\n".join(msg)
    texts = [msg if isinstance(msg, str) else ""]
    if status in ("ok", "changed") and data.get("rc") and data.get("failed_when_result") is False:
        return ""  # the task expects the command to fail, so the module's error message would mislead
    if status == "skipped":
        texts = [str(data.get("skip_reason") or data.get("skipped_reason") or "")]
    if status in ("failed", "ignored", "unreachable"):
        texts += [str(data.get(key) or "") for key in ("module_stderr", "stderr")]
    return "\n".join(text.strip("\n") for text in texts if text.strip())


def _recap_color(counts):
    if counts["failures"] or counts["unreachable"]:
        return C.COLOR_ERROR
    return C.COLOR_CHANGED if counts["changed"] else C.COLOR_OK
