"""The guard: freezes guests (SIGSTOP) when their node's lease expires. This is self-fencing.

Only the guests of *armed* VMs are frozen. A VM is armed when its node has committed to fencing it,
and only an armed VM fails over automatically.

The guard runs as its own service, `blixard-guard`, so that fencing still works when blixardd or
libvirtd hangs. To stay independent of both, this package uses only the standard library and
`blixard.syscalls`. It imports no module after startup, because an upgrade replaces the files of a
running guard.

1. blixardd writes `Instructions`: the lease's deadline and the guests to guard (`messages`).
2. Several times a second, `service.Guard` finds the QEMU processes of those guests (`processes`).
3. The pure function `decision.decide` says which guests to freeze, thaw or kill.
4. The guard feeds the `watchdog` only while the lease holds or all those guests are stopped. The
   host therefore resets only if freezing fails.
5. The guard writes its `Status`, which acknowledges the instructions.

The program's entry point is `blixard.daemon.ha.guard_main`. The daemon's side is
`blixard.reconcile.ha`.
"""
