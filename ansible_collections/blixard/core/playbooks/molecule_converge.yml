---
# The step "converge" of a Molecule scenario: applies the role that contains the scenario.
- name: Apply the role under test
  hosts: all
  become: true
  tasks:
    - name: Include the role
      ansible.builtin.include_role:
        name: "{{ lookup('ansible.builtin.env', 'MOLECULE_PROJECT_DIRECTORY') }}"
