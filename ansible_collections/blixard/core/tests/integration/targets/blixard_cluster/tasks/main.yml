---
- name: Exercise blixard_cluster
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Note the settings
      blixard.core.cluster_info: # noqa: fqcn[canonical]
      register: before

    - name: Plan to change them
      blixard.core.blixard_cluster: &wanted
        placement: {cpu_overcommit: 17.5}
        images: {unused_days: 901}
      check_mode: true
      register: planned

    - name: Change them
      blixard.core.blixard_cluster: *wanted
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_cluster:
        <<: *wanted
        transport: target
      register: again

    - name: Look again, as a module
      blixard.core.blixard_cluster_info:
        transport: target
      register: after

    - name: They changed once, and the others stayed
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - planned.diff == done.diff
          - after.placement == dict(before.placement, cpu_overcommit=17.5)
          - after.images == dict(before.images, unused_days=901)
          - after.cluster.leader in after.cluster.members | map(attribute='name')
          - after.cluster.version in after.cluster.versions

  always:
    - name: Restore the settings
      blixard.core.cluster: # noqa: fqcn[canonical]
        placement: "{{ before.placement }}"
        images: "{{ before.images }}"
