"""The ways into the store: the queue, HTTP and files."""

import json
from random import Random

from rigs.launcher import until
from requests import Response

from .delivery import Message
from .listing import timestamp
from .site import TIMEOUT_S, Site, call

BATCH_MAX = 10
SNS_SHARE = 0.1
DEPTHS = ["ApproximateNumberOfMessages" + suffix for suffix in ("", "NotVisible", "Delayed")]


def operation(message: Message) -> dict[str, object]:
    listing = message.change.listing
    if listing:
        return {"op": "upsert", "listing": json.loads(listing.body)}
    return {"op": "delete", "id": message.change.id}


def post(router: str, messages: list[Message]) -> None:
    """Sends messages over HTTP until all of them are acknowledged."""
    lines = "\n".join(json.dumps(operation(message) | {"sent": message.sent}) for message in messages)

    def is_acknowledged() -> bool:
        outcome = call("POST", f"{router}/v1/listings", lines).json()
        if outcome["busy"] or outcome["rejected"]:
            raise OSError(f"the router answered {outcome}")
        return True

    if messages:
        until("the router accepts the messages", is_acknowledged, TIMEOUT_S)


def load(site: Site, name: str, messages: list[Message]) -> None:
    """Loads the messages' listings from a file, which makes the present their send time."""
    bodies = [message.change.listing.body + "\n" for message in messages if message.change.listing]
    (site.directory / name).write_text("".join(bodies))
    site.run("load", name, *site.store)


class Queue:
    def __init__(self, site: Site, seed: int) -> None:
        self.site = site
        self.random = Random(f"queue {seed}")

    def send(self, messages: list[Message]) -> None:
        self.send_entries([self.entry(message) for message in messages])

    def send_entries(self, entries: list[dict[str, object]]) -> None:
        entries = [entry | {"Id": str(number)} for number, entry in enumerate(entries)]
        for first in range(0, len(entries), BATCH_MAX):
            if failed := self.call("SendMessageBatch", Entries=entries[first:first + BATCH_MAX]).json().get("Failed"):
                raise RuntimeError(f"the queue refused messages: {failed}")

    def entry(self, message: Message) -> dict[str, object]:
        change = message.change
        bare = change.listing.body if change.listing else json.dumps({"ListingKey": change.id})
        body = self.random.choice([bare, json.dumps(operation(message))])
        if self.random.random() < SNS_SHARE:
            envelope = {"Type": "Notification", "Message": body, "Timestamp": timestamp(message.sent)}
            return {"MessageBody": json.dumps(envelope)}
        sent = {"DataType": "Number", "StringValue": str(message.sent)}
        return {"MessageBody": body, "MessageSystemAttributes": {"SentTimestamp": sent}}

    def drain(self) -> None:
        """Waits until the store has acknowledged every message."""

        def is_empty() -> bool:
            self.site.servers["ingest"].process.check()
            depths = self.call("GetQueueAttributes", AttributeNames=DEPTHS).json()["Attributes"]
            return all(depths[name] == "0" for name in DEPTHS)

        until("the queue is empty", is_empty, TIMEOUT_S)

    def call(self, action: str, **request: object) -> Response:
        headers = {"x-amz-target": f"AmazonSQS.{action}", "content-type": "application/x-amz-json-1.0"}
        return call("POST", self.site.url("queue"), json.dumps(request | {"QueueUrl": self.site.queue_url}), headers)
