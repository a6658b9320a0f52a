---
# Tells AWX which VMs a job managed through the API. Each query is a jq expression over a task's
# result. VMs that were only listed are not counted. Neither are VMs that check mode only planned,
# which have no uuid.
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
