---
trivial:
  - The modules that export, import and adopt describe their common options in two documentation fragments.
