"""Reads single files from the disks in a backup.

A guest controls every byte of its file systems, so neither the host's kernel nor the daemon parses
them. A sandboxed process, the browser, parses them with The Sleuth Kit. The browser has no access
to the store or its key. It asks the daemon for the blocks of one disk as it needs them, so no disk
is copied.

Start with `process`, which runs in the daemon and exchanges the `messages` with the browser.
`__main__`, `disk`, `qcow2` and `file_systems` run in the browser.
"""
