---
# Deletes the resources of the Molecule runs whose IDs match run_pattern. Volumes and deleted VMs have no labels, so
# names select all resources. A renamed VM therefore survives, although it has the run's label.
- name: Delete the resources of the runs
  vars:
    name_pattern: -mol-({{ run_pattern }})-[0-9]+$
  block:
    - name: List the VMs
      blixard.core.blixard_vm_info:
      register: listed

    - name: Delete the VMs
      blixard.core.blixard_vm:
        name: "{{ item }}"
        state: absent
        force: true
      loop: "{{ listed.vms | map(attribute='spec.name') | select('search', name_pattern) | list }}"

    - name: List the VMs that the cluster retains after their deletion
      blixard.core.blixard_deleted_vm_info:
      register: retained

    # Retained VMs expire anyway, so a token that may not purge must not fail the job.
    - name: Purge the retained VMs
      blixard.core.blixard_deleted_vm:
        name: "{{ item.name }}"
        uuid: "{{ item.uuid }}"
        state: purged
      loop: "{{ retained.deleted_vms | selectattr('name', 'search', name_pattern) | list }}"
      loop_control:
        label: "{{ item.name }}"
      register: purge
      failed_when: purge is failed and purge.error.code | default('') != 'permission_denied'

    - name: List the volumes
      blixard.core.blixard_volume_info:
      register: stored

    - name: Delete the volumes that no VM uses
      blixard.core.blixard_volume:
        name: "{{ item }}"
        state: absent
      loop: >-
        {{ stored.volumes | selectattr('attached_to', 'search', unused_pattern)
        | map(attribute='name') | select('search', name_pattern) | list }}
      vars:
        # In check mode, the VMs of the runs still have their volumes.
        unused_pattern: "{{ '^$|' ~ name_pattern if ansible_check_mode else '^$' }}"
