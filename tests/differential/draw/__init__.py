"""Generators of schemas, values and statements. Their output depends only on the seed."""
