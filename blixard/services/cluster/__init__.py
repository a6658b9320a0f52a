"""RPCs for the cluster, its membership and its settings. Start with `service`."""
