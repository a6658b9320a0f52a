---
# The variables come from the survey in ../vars/surveys.yml.
- name: Share an image
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Bring the image to the nodes
      blixard.core.blixard_image:
        name: "{{ image_name }}"
        version: "{{ image_version }}"
        url: "{{ image_url | default(omit, true) }}"
        sha256: "{{ image_sha256 | default(omit, true) }}"
        prefetched: "{{ image_nodes | default('all', true) | split(',') | map('trim') | select }}"
        caller: "{{ blixard_job }}"
      register: result

    - name: Save the result as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_image: "{{ result.image }}"
        aggregate: false
