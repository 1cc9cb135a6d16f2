"""Generates a client in the current directory and calls every operation: generated_client.py URL.

The user `ada` must have received one email.
"""

import importlib
import io
import subprocess
import sys
from pathlib import Path
from typing import Any

url: str = sys.argv[1]
Path("config.json").write_text('{"post_hooks": []}')
flags = f"--url {url}/v1/openapi.json --config config.json --meta none --output-path generated"
command = [sys.executable, "-m", "openapi_python_client", "generate", "--fail-on-warning"]
subprocess.run(command + flags.split(), check=True, stdout=sys.stderr)
sys.path.insert(0, ".")
client = importlib.import_module("generated").AuthenticatedClient(url, "", prefix="")
client.get_httpx_client().headers.pop("Authorization")
models = importlib.import_module("generated.models")
types = importlib.import_module("generated.types")
called: set[str] = set()


def call(operation: str, *args: str, status: int = 200, **options: Any) -> Any:
    """Calls an operation and returns the parsed response."""
    module = importlib.import_module(f"generated.api.default.{operation}")
    response = module.sync_detailed(*args, client=client, **options)
    assert response.status_code == status, (operation, response.status_code, response.content)
    called.add(operation)
    return response.parsed


search = models.Search(email="ada@example.com", city=["Kent"], max_price=500_000, min_baths=1.5)
assert call("save_search", "ada", "kent", body=search, if_none_match="*").city == ["Kent"]
problem = call("save_search", "ada", "kent", body=search, if_none_match="*", status=412)
assert problem.code == "precondition_failed"
search.events = [models.EventKind.OPPORTUNITY]
assert "--comps" in call("save_search", "ada", "leads", body=search, status=400).detail
assert call("get_search", "ada", "kent").max_price == "500000"
call("delete_search", "ada", "kent", status=204)
assert len(call("list_searches", "ada").searches) == 1
assert call("preview_search", body=models.Criteria.from_dict({"zip": ["98103"]})).days == 7
[mail] = call("list_emails", "ada").mails
assert mail.listings[0].because.kind == "new"
for page in ["get_unsubscribe_form", "unsubscribe", "get_confirmation_form", "confirm"]:
    assert "<h1>" in call(page, mail.text.split("/u/")[1].strip())

request = models.LinkRequest(email="ada@example.com", url="https://example.com/{token}", send=False)
token = call("issue_link", body=request, status=202).token
assert call("sign_in", body=models.SignIn(token=token)).email == "ada@example.com"
assert call("save_account", "ada", body=models.AccountRequest()) == call("get_account", "ada")
call("end_session", "ada", "one", expires=2**50, status=204)
call("revoke_sessions", "ada", status=204)
assert len(call("list_accounts", email="ada@example.com").accounts) == 1
assert call("replace_roster", body=models.RosterChange("", "{}")) == call("get_roster")
call("add_favourite", "ada", "a", status=204)
assert call("list_favourites", "ada").favourites[0].id == "a"
call("remove_favourite", "ada", "a", status=204)
call("save_entry", "ada", "notes", "a", body=models.EntryContent(text="Damp"), status=204)
assert call("list_entries", "ada", "notes").entries[0].text == "Damp"
call("remove_entry", "ada", "notes", "a", status=204)

notice = models.Notice(email="ada@example.com", subject="Disk", text="Nearly full", key="1")
call("send_notice", body=notice, status=204)
call("hold_alerts", status=204)
call("release_alerts", status=204)

report = b"Content-Type: message/delivery-status\n\nReporting-MTA: dns; x\n\n"
report += b"Final-Recipient: rfc822; a@b.c\nAction: failed\nStatus: 5.1.1\n"
assert call("report_bounce", body=types.File(io.BytesIO(report))).unreachable == ["a@b.c"]
call("report_bounce_with_secret", "wrong", body=types.File(io.BytesIO(report)), status=404)
assert call("list_suppressions").suppressions[0].address == "a@b.c"
assert call("lift_suppressions", reason="5.7.1").lifted == 0
call("lift_suppression", "a@b.c", status=204)
assert b"checksum" in call("get_backup").payload.read()
call("delete_user", "ada", status=204)
for probe in ["get_health", "get_readiness", "get_metrics"]:
    call(probe)
paths = call("get_open_api")["paths"]
assert len(called) == sum(map(len, paths.values())), sorted(called)
