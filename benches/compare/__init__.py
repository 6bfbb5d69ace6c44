"""Runs SimpleBank in turns on accordd and on other databases."""
