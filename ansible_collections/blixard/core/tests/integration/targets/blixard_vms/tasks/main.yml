---
- name: Exercise blixard_vms
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Plan to create a set
      blixard.core.blixard_vms: &wanted
        selector: {itest: "{{ nonce }}"}
        purge: true
        defaults: {image: "itest-boot:{{ nonce }}", memory: 128MiB}
        vms:
          - name: "itest-a-{{ nonce }}"
          - name: "itest-b-{{ nonce }}"
            memory: 96
      check_mode: true
      register: planned

    - name: Create a set
      blixard.core.blixard_vms: *wanted
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_vms:
        <<: *wanted
        transport: target
      register: again

    - name: List only one
      blixard.core.vms: # noqa: fqcn[canonical]
        selector: {itest: "{{ nonce }}"}
        purge: true
        delete_disks: true
        vms:
          - name: "itest-a-{{ nonce }}"
      register: shrunk

    - name: The set was created once, and the other VM is purged
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - planned.diff | length == 2
          - done.vms | map(attribute='vm.spec.memory_mib') | list == [128, 96]
          - shrunk.purged | map(attribute='name') | list == ['itest-b-' ~ nonce]
          - shrunk.vms[0] is not changed

  always:
    - name: Remove the set
      blixard.core.blixard_vms:
        selector: {itest: "{{ nonce }}"}
        purge: true
        delete_disks: true
        vms: []
