"""Formats of data that leaves a node outside the API's messages and the Raft log.

Start with `vm_archive`. For example, ExportVm writes an archive whose manifest contains the VM's
`boot_state.BootState`, and ImportVm validates that manifest before it reads a disk. `tunnel_offer`
is what the target of a migration sends to the source. Other versions read these formats, so their
encoding must stay stable.
"""
