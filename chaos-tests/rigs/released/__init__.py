"""Runs the Python tests of earlier releases, unchanged, against the current programs and client.

A change can rewrite the test that it breaks, but not the copy of that test in a release.

- `release` extracts a release, and replaces the product in it with the current one.
- `cases` starts each script as the release's Rust tests did, some with the servers of `fixtures`.
- `exceptions` reads the tests that may fail and the scripts that are not run, and checks both.
"""
