"""An Ansible callback that appends the start of each task to the file BENCH_TASK_TIMES."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from typing import Any

from ansible.plugins.callback import CallbackBase


class CallbackModule(CallbackBase):
    """Writes one JSON line with the time and the name for each task."""

    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "aggregate"
    CALLBACK_NAME = "task_times"

    def v2_playbook_on_task_start(self, task: Any, is_conditional: bool) -> None:
        with Path(os.environ["BENCH_TASK_TIMES"]).open("a") as log:
            print(json.dumps([time.monotonic(), task.name or task.action]), file=log)
