"""Tests roles and permissions on accordd and on Apache Cassandra."""
