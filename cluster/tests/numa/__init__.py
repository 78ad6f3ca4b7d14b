"""`make test-numa`: a node on an emulated two-socket server, checked against what its kernel reports."""
