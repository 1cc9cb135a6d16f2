"""A continuous read and write workload."""

import http.client
import json
import ssl
import threading
import time


class Load:
    """`secret` is the client certificate directory; `address()` returns the next request's
    target."""

    def __init__(self, secret, address):
        self.address, self.failed, self.written, self.slowest = address, [], {}, 0.0
        self.ends = False
        self.context = ssl.create_default_context(cafile=secret / "ca.crt")
        self.context.load_cert_chain(secret / "tls.crt", secret / "tls.key")
        self.context.check_hostname = False  # Connections are made by IP address.
        self.threads = [threading.Thread(target=self.call, args=(at,), daemon=True) for at in range(4)]
        for thread in self.threads:
            thread.start()

    def exchange(self, method, path, body=None):
        connection = http.client.HTTPSConnection(*self.address(), timeout=30, context=self.context)
        connection.request(method, path, body)
        answer = connection.getresponse()
        return answer.status, answer.read()

    def replicas(self, node):
        """Returns the number of replicas on a node."""
        connection = http.client.HTTPSConnection(node, 7000, timeout=5, context=self.context)
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("platbook_node_replicas "))

    def call(self, thread):
        number = 0
        while not self.ends:
            number += 1
            name, start = f"L{thread}-{number}", time.monotonic()
            listing = json.dumps({"ListingKey": name, "PostalCode": f"981{number % 50:02}", "ListPrice": number})
            try:
                for method, body in (("PUT", listing), ("GET", None)):
                    status, answer = self.exchange(method, f"/v1/listings/{name}", body)
                    if status != 200:
                        self.failed.append(f"{method} {name}: {status} {answer[:200]}")
                    elif method == "PUT":
                        self.written[name] = number
            except (OSError, http.client.HTTPException) as error:
                self.failed.append(f"{name}: {error!r}")
            self.slowest = max(self.slowest, time.monotonic() - start)

    def stage(self, title, work):
        """Runs `work` under load, reports latency, and exits if any request failed."""
        self.slowest, before, start = 0.0, len(self.written), time.monotonic()
        work()
        took = time.monotonic() - start
        count = len(self.written) - before
        print(f"{title}: {took:.1f} s, {count} listings, maximum latency {self.slowest:.1f} s, "
              f"{len(self.failed)} failed", flush=True)
        if self.failed:
            raise SystemExit("\n".join(self.failed[:10]))

    def end(self):
        """Stops the workload and checks that every acknowledged listing exists."""
        self.ends = True
        for thread in self.threads:
            thread.join()
        connection = http.client.HTTPSConnection(*self.address(), timeout=30, context=self.context)
        for name in self.written:
            connection.request("GET", f"/v1/listings/{name}")
            answer = connection.getresponse()
            answer.read()
            if answer.status != 200:
                raise SystemExit(f"acknowledged listing is missing: {name}")
        print(f"all {len(self.written)} listings are present", flush=True)
