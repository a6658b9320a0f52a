"""Sphinx settings for scripts/build-site."""

project = html_title = html_short_title = "blixard.core"
project_copyright = "Blixard contributors"
extensions = ["sphinx_antsibull_ext"]
highlight_language = "YAML+Jinja"
pygments_style = "ansible"
html_theme = "sphinx_ansible_theme"
html_copy_source = False
# Generated pages refer to Ansible's own manual, which an offline build cannot resolve.
# scripts/check-collection checks the references within the collection.
suppress_warnings = ["ref.envvar", "ref.ref"]
