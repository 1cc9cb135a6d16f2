"""`make scale`, `make bench-serve` and `make bench-plan`: measure the whole system."""
