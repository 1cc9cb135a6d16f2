"""A broker for the admin requests that librdkafka's mock lacks.

Like Apache Kafka by default, it creates a topic with cleanup.policy=delete when a metadata request
allows that. It prints its address, then the policy of each topic that it creates. The topic
`expiring` exists from the start. It exits when its standard input is closed.
"""
import socketserver
import struct
import sys
import threading

METADATA, API_VERSIONS, CREATE_TOPICS, DESCRIBE_CONFIGS = 3, 18, 19, 32
VERSIONS = {METADATA: 4, API_VERSIONS: 0, CREATE_TOPICS: 4, DESCRIBE_CONFIGS: 0}
NULL = struct.pack(">h", -1)
policies = {"expiring": "delete"}


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def array(items):
    return struct.pack(">i", len(items)) + b"".join(items)


def create(topic, policy):
    policies[topic] = policy
    print(topic, policy, flush=True)


class Connection(socketserver.StreamRequestHandler):
    def handle(self):
        while size := self.rfile.read(4):
            self.data = self.rfile.read(struct.unpack(">i", size)[0])
            key, version, correlation = self.take("hhi")
            self.text()
            response = struct.pack(">i", correlation) + self.respond(key, version)
            self.wfile.write(struct.pack(">i", len(response)) + response)

    def take(self, layout):
        values = struct.unpack_from(">" + layout, self.data)
        self.data = self.data[struct.calcsize(">" + layout):]
        return values

    def text(self):
        return self.take(f"{self.take('h')[0]}s")[0].decode()

    def respond(self, key, version):
        if key == API_VERSIONS:
            versions = [struct.pack(">hhh", key, 0, last) for key, last in VERSIONS.items()]
            return struct.pack(">h", 35 if version else 0) + array(versions)
        (count,) = self.take("i")
        if key == METADATA:
            return bytes(4) + self.metadata([self.text() for _ in range(count)])
        if key == CREATE_TOPICS:
            topic = self.text()
            configs = {self.text(): self.text() for _ in range(self.take("ihii")[3])}
            create(topic, configs.get("cleanup.policy", "delete"))
            return bytes(4) + array([string(topic) + bytes(2) + NULL])
        self.take("b")
        topic = self.text()
        entry = string("cleanup.policy") + string(policies[topic]) + bytes(3)
        return bytes(4) + array([bytes(2) + NULL + b"\2" + string(topic) + array([entry])])

    def metadata(self, names):
        (may_create,) = self.take("?")
        topics = []
        for name in names:
            if may_create and name not in policies:
                create(name, "delete")
            partitions = [struct.pack(">hiiiiii", 0, 0, 1, 1, 1, 1, 1)] if name in policies else []
            error = struct.pack(">h", 0 if partitions else 3)
            topics.append(error + string(name) + b"\0" + array(partitions))
        host, port = self.server.server_address
        broker = struct.pack(">i", 1) + string(host) + struct.pack(">i", port) + NULL
        return array([broker]) + NULL + struct.pack(">i", 1) + array(topics)


server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Connection)
server.daemon_threads = True
print("%s:%d" % server.server_address, flush=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
sys.stdin.read()
