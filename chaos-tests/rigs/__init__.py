"""The Python rigs, which run Platbook's programs as real processes.

`make setup` makes this package importable in the interpreter that PLATBOOK_PYTHON names.

- `launcher` starts processes and claims ports, and `served` runs `platbook serve`.
- `processes` runs single servers, PostgreSQL and a mock Kafka broker.
- `pull` imitates a RESO Web API.
- `truth` compares every answer with a simulated market.
- `kubernetes` kills the processes of replicated installations.
- `capacity` measures the whole system.
"""
