"""Differential tester: sends generated CQL to accordd and to Apache Cassandra and compares the results."""
