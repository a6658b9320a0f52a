"""Brings each VM's domain to its desired state. `plan` decides a step, and `worker` takes it."""
