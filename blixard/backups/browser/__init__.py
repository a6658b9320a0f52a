"""Reads single files from the disks in a backup.

A guest controls every byte of its file systems, so neither the host's kernel nor the daemon parses
those file systems. A sandboxed process, the browser, parses them with The Sleuth Kit. The browser
has no access to the store or its key. The browser requests the blocks of one disk from the daemon
on demand, so no disk is copied.

Start with `process`, which runs in the daemon and exchanges the `messages` with the browser.
`__main__`, `disk`, `qcow2` and `file_systems` run in the browser.
"""
