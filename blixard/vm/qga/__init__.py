"""Runs commands and copies files in a guest through the QEMU guest agent.

Start with `blixard.vm.qga.link`, which defines the connection that a backend provides.
`blixard.vm.qga.running` runs commands, and `blixard.vm.qga.copying` and
`blixard.vm.qga.directories` copy files. For steps that the agent has no command for, they run the
shell scripts in `blixard.vm.qga.scripts`.
"""
