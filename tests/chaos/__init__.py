"""Fault injection against a whole cluster of real processes. See README.md."""
