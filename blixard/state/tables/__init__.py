"""The tables of VMs and operations. Writing through them keeps the indexes current."""
