---
# Tells AWX which VMs a job managed through the API. Each query is jq over a task's result.
# VMs that were only listed do not count, nor one that check mode only planned: it has no uuid.
blixard.core.blixard_vm: &vms
  query: >-
    .. | objects
    | select(has("spec") and has("status") and (.uuid // "") != "")
    | {
      name: .spec.name,
      canonical_facts: {uuid: .uuid},
      facts: {infra_type: "private_cloud", infra_bucket: "compute", device_type: "virtual_machine"}
    }
blixard.core.blixard_vms: *vms
blixard.core.blixard_vm_snapshot: *vms
