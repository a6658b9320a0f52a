"""Runs commands and copies files in a guest through the QEMU guest agent.

Start with `blixard.hypervisor.qga.session`, which defines the connection that a backend provides.
`blixard.hypervisor.qga.commands` runs commands, and `blixard.hypervisor.qga.file_copy` and
`blixard.hypervisor.qga.directories` copy files. For steps that the agent has no command for, they
run the shell scripts in `blixard.hypervisor.qga.scripts`.
"""
