from __future__ import annotations

import os
import signal
import subprocess

from blixard.hypervisor.libvirt.domain.process import is_stopped_by_signal


def test_process_stopped_by_a_signal_is_detected(tmp_path):
    odd = tmp_path / "a) T (b"  # a name that resembles the state field
    odd.symlink_to("/bin/sleep")
    with subprocess.Popen([odd, "60"]) as process:
        assert not is_stopped_by_signal(process.pid)
        os.kill(process.pid, signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        assert is_stopped_by_signal(process.pid)
        os.kill(process.pid, signal.SIGCONT)
        os.waitpid(process.pid, os.WCONTINUED)
        assert not is_stopped_by_signal(process.pid)
        process.kill()
    assert not is_stopped_by_signal(process.pid)
