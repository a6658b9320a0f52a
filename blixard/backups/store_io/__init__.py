"""Performs the file operations on a backup store in a separate process.

A store is usually a network or FUSE mount, which can hang. A thread is not enough to contain that:
every child process inherits the daemon's descriptors and closes them before its program starts,
closing a file waits for its file system, and the event loop waits for the child. So the daemon
never opens or examines a file of a store. Each store has a sidecar process that does.

Start with `path.StorePath`, which the rest of the package uses. It sends the requests of `protocol`
over a socket to `server`, which runs in the sidecar. `process` starts and stops the sidecar.
"""
