"""The command that shows the usage of hosts and VMs."""
