"""What all services share: the call, the node's context and paging. Start with `context`."""
