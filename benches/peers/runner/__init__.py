"""Compares horolog with other products, each through its own client."""
