---
# The variables come from the survey in ../vars/surveys.yml.
# Text answers are read with the lookup blixard.core.answer, because ansible-core 2.19 turns "007" into 7.
- name: Share an image
  hosts: localhost
  gather_facts: false
  vars:
    chosen_name: "{{ lookup('blixard.core.answer', 'image_name') }}"
    chosen_version: "{{ lookup('blixard.core.answer', 'image_version') }}"
    chosen_nodes: "{{ lookup('blixard.core.answer', 'image_nodes') or 'all' }}"
  tasks:
    - name: Distribute the image to the nodes
      blixard.core.blixard_image:
        name: "{{ chosen_name }}"
        version: "{{ chosen_version }}"
        url: "{{ lookup('blixard.core.answer', 'image_url') or omit }}"
        sha256: "{{ lookup('blixard.core.answer', 'image_sha256') or omit }}"
        prefetched: "{{ chosen_nodes | split(',') | map('trim') | select }}"
        caller: "{{ blixard_job }}"
      register: result

    - name: Save the result as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_image: "{{ result.image }}"
        aggregate: false

    - name: Show the result
      ansible.builtin.debug:
        msg: "Image {{ chosen_name }}:{{ chosen_version }}: {{ result.msg }}"
