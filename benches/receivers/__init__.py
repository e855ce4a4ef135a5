"""Measures real nodes against failing and overloaded receivers."""
