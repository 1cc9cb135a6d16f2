"""Reads a whole topic and prints each message as a line of JSON.

usage: consume.py BROKERS TOPIC
"""

import json
import sys

from kafka import KafkaConsumer, TopicPartition
from kafka.partitioner import murmur2
from kafka.record.default_records import DefaultRecordBatch

# The mock broker writes transaction markers without a checksum. All other batches are checked.
validate_crc = DefaultRecordBatch.validate_crc
DefaultRecordBatch.validate_crc = lambda batch: batch.is_control_batch or validate_crc(batch)

brokers, topic = sys.argv[1:]
# The test broker speaks the Kafka 2 protocol.
consumer = KafkaConsumer(bootstrap_servers=brokers.split(","), group_id=None, api_version=(2, 0), fetch_max_wait_ms=20)
partitions = [TopicPartition(topic, number) for number in consumer.partitions_for_topic(topic)]
consumer.assign(partitions)
consumer.seek_to_beginning()
ends = consumer.end_offsets(partitions)
while any(consumer.position(partition) < end for partition, end in ends.items()):
    for messages in consumer.poll(timeout_ms=100).values():
        for message in messages:
            print(json.dumps({
                "key": message.key.decode(),
                "partition": message.partition,
                "java_partition": (murmur2(message.key) & 0x7FFFFFFF) % len(partitions),
                "value": message.value and json.loads(message.value),
                "headers": {name: value.decode() for name, value in message.headers},
            }))
