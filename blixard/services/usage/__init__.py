"""RPCs for the usage of hosts and VMs. Start with `service`."""
