"""Upgrade tests: the data of every release opens, and the peers and interfaces of the last one work.

ACCORDD_BINARY names the current build, and ACCORDD_RELEASE the release, such as 0.3.0. The release decides which tests
exist. Each test has its own cluster and address, so that tests can run concurrently.

`test_data_*` open the release's fixtures. The others need its build in ACCORDD_RELEASE_BINARY.
If that is set, the former record their fixtures again instead of using the committed ones.
"""
