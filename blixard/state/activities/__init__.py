"""The table of activities, which decides what may overlap on a VM or a node.

Start with `admissions` and `traits`, which are the table. `vm_activities` and `node_activities`
answer questions from the table. See docs/design/state.md#activities.
"""
