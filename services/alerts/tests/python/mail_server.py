"""An SMTP relay for tests, built on aiosmtpd.

    mail_server.py DIRECTORY PORT [starttls|implicit CERTIFICATE KEY PASSWORD]

Accepted messages are stored in DIRECTORY. Recipients that start with `gone` do not exist. Messages to recipients that
start with `silent` are stored, but the first is never acknowledged.

To inject a fault, create the file DIRECTORY/MAIL, RCPT or DATA. Its content replaces the reply to that command; `stall`
means no reply until the content changes, and `rate N` throttles all but N commands per second, as Amazon SES does.
"""

import asyncio
import ssl
import sys
import time
import uuid
from collections import Counter
from pathlib import Path
from typing import Any

from aiosmtpd.smtp import SMTP, AuthResult, Envelope, Session


class Handler:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.seen: set[str] = set()
        self.per_second: Counter[int] = Counter()

    def override(self, command: str) -> str:
        try:
            return (self.directory / command).read_text()
        except FileNotFoundError:
            return ""

    async def fault(self, command: str) -> str:
        while (reply := self.override(command)) == "stall":
            await asyncio.sleep(0.1)
        if reply.startswith("rate "):
            second = int(time.monotonic())
            self.per_second[second] += 1
            is_over = self.per_second[second] > int(reply.split()[1])
            return "454 Throttling failure: Maximum sending rate exceeded." if is_over else ""
        return reply

    async def handle_MAIL(self, _: SMTP, session: Session, envelope: Envelope, address: str, options: list[str]) -> str:
        if reply := await self.fault("MAIL"):
            return reply
        envelope.mail_from = address
        return "250 OK"

    async def handle_RCPT(self, _: SMTP, session: Session, envelope: Envelope, address: str, options: list[str]) -> str:
        if reply := await self.fault("RCPT"):
            return reply
        if address.startswith("gone"):
            return "550 5.1.1 no such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _: SMTP, session: Session, envelope: Envelope) -> str:
        if reply := await self.fault("DATA"):
            return reply
        recipients = ",".join(envelope.rcpt_tos)
        draft = self.directory / f"{uuid.uuid4().hex}.part"
        draft.write_bytes(f"X-To: {recipients}\r\n".encode() + (envelope.original_content or b""))
        draft.rename(draft.with_suffix(".eml"))
        if recipients.startswith("silent") and recipients not in self.seen:
            self.seen.add(recipients)
            await asyncio.Event().wait()
        return "250 OK"


async def main(directory: str, port: str, tls: str = "", certificate: str = "", key: str = "", password: str = "") -> None:
    handler = Handler(Path(directory))
    options: dict[str, Any] = {"hostname": "test"}
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    if tls:
        context.load_cert_chain(certificate, key)
        options["auth_required"] = True
        options["authenticator"] = lambda *args: AuthResult(success=args[-1].password == password.encode(), handled=False)
        # aiosmtpd recognizes a connection as encrypted only after STARTTLS.
        options["auth_require_tls"] = tls == "starttls"
    if tls == "starttls":
        options.update(tls_context=context, require_starttls=True)
    server = await asyncio.get_running_loop().create_server(
        lambda: SMTP(handler, **options), "127.0.0.1", int(port), ssl=context if tls == "implicit" else None
    )
    await server.serve_forever()


asyncio.run(main(*sys.argv[1:]))
