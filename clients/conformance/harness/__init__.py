"""Starts nodes and drivers, and runs the scenarios."""
