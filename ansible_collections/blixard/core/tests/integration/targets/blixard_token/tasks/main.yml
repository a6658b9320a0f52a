---
- name: Exercise blixard_token
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Plan to create a token
      blixard.core.blixard_token: &wanted
        name: "itest-{{ nonce }}"
        role: viewer
        ttl: 1h
      check_mode: true
      no_log: true
      register: planned

    - name: Create a token
      blixard.core.blixard_token: *wanted
      no_log: true
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_token:
        <<: *wanted
        transport: target
      no_log: true
      register: again

    - name: Replace it, as a module
      blixard.core.blixard_token:
        <<: *wanted
        regenerate: always
        transport: target
      no_log: true
      register: replaced

    - name: Each secret was returned once
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - planned.secret is none
          - done.secret is match('blx_' ~ again.token.id)
          - again.secret is none
          - replaced.secret not in (none, done.secret)

  always:
    - name: Revoke it
      blixard.core.token: # noqa: fqcn[canonical]
        name: "itest-{{ nonce }}"
        state: absent
