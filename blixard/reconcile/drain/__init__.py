"""The leader's loops for operations: the steps of drains and rebalancing, and deadlines."""
