"""Starts and supervises sidecars: helper processes that do bulk I/O for the daemon.

A sidecar transfers the data, so the daemon's event loop handles only a few control messages per
second. The image transfer process and the tunnel process are sidecars. The I/O process of a backup
store is also a sidecar, because the store's mount may hang. For the reasons to use separate
processes, see docs/design/image-transfer.md#the-transfer-process.

Start reading at `blixard.dataplane.sidecar.supervisor`. A request takes these steps:

1. `Supervisor.ensure_running` starts the process with `process.start` if none is running.
2. The new process reads its first message and drops privileges (`confinement`).
3. `Supervisor.request` sends a numbered request over a Unix socket and waits for the matching
   `Answer`.
4. A sidecar without work sends `Idle`. The supervisor then shuts the socket down, and the sidecar
   exits.
"""
