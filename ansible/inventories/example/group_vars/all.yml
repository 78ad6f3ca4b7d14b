---
# Pipelining is faster, and keeps module arguments such as tokens out of temporary files.
ansible_pipelining: true
ansible_python_interpreter: auto_silent
