"""`make test-arm`: the arm64 build under emulation."""
