#!/usr/bin/env bash
# Installs a wheel's copy of librdkafka, which provides a mock broker, and prints the library's path.
set -euo pipefail

pip=$("$(dirname "$0")/from-pypi.sh" librdkafka confluent-kafka 2.17.0 '*/bin/pip')
find "${pip%/bin/pip}" -name 'librdkafka*.so*' -print -quit
