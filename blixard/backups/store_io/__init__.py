"""Performs the file operations on a backup store in a separate process.

A store is usually a network or FUSE mount, which can hang. Doing the IO in a thread would not
protect the daemon. Every child process that the daemon starts inherits the daemon's descriptors,
and closes them before its program starts. Closing a file on a hung mount blocks the child, and the
event loop blocks too, because it waits for the child's program to start.

The daemon therefore never opens or examines a file of a store. Instead, each store has a helper
process, the IO process, that does all its file operations.

Start with `path.StorePath`, which the rest of the package uses. `StorePath` sends the requests of
`protocol` over a socket to `server`, which runs in the IO process. `process` starts and stops the
IO process. For a store that is an S3 bucket, the package `s3` takes the place of `server`.

The IO process also hashes, compresses, encrypts and verifies the chunks, on several threads. The
daemon sends the `tasks` through `pipeline`, and `task_runner` performs them.
"""
