---
# Lets a reader of the cluster's audit log find the job.
blixard_job: AWX job {{ awx_job_id | default('unknown') }}

# Outside a workflow with a lock of its own, this owner holds the lock from a node's drain until its activation.
blixard_node_name: "{{ lookup('blixard.core.answer', 'node_name') }}"
blixard_node_lock_owner: awx-drain-{{ blixard_node_name }}
