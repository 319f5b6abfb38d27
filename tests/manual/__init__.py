"""Runs the examples of the manual as they are printed. README.md explains it."""
