"""Prints the emails in a directory as a JSON array, parsed by Python's standard library."""

import email
import email.policy
import json
import sys
from pathlib import Path

mails = []
for file in sorted(Path(sys.argv[1]).glob("*.eml"), key=lambda file: file.stat().st_mtime_ns):
    mail = email.message_from_bytes(file.read_bytes(), policy=email.policy.default)
    parts = {part.get_content_type(): part.get_content() for part in mail.walk() if not part.is_multipart()}
    headers = {name.lower(): str(value) for name, value in mail.items()}
    mails.append({
        "headers": headers,
        "defects": [str(defect) for defect in mail.defects],
        "text": parts.get("text/plain", ""),
        "html": parts.get("text/html", ""),
    })
print(json.dumps(mails))
