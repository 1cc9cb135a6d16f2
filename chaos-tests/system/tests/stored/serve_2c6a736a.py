"""Creates the stored `platbook serve` of release 2c6a736a, or checks that other programs run it.

    serve_2c6a736a.py create PROGRAMS
    serve_2c6a736a.py check PROGRAMS
    serve_2c6a736a.py check-restore PROGRAMS    rebuilds the server from its backup location

PROGRAMS is a directory; `ops/setup/released.sh 2c6a736a` builds the release's programs.

The sample has the parts that `serve_25d5e924.py` describes. It adds the site's settings, with the
firm's rents, and its backup also holds the mapping of the uploads.
"""

from sample import Sample, includes
from serve_25d5e924 import ZIP, Caller, Server, load_upload, upload

SETTINGS = {
    "streets": {"tiles": "https://tiles.example.com/{z}/{x}/{y}.png", "attribution": "Example"},
    "photos": True,
    "rent_table": f"{ZIP}-1500-1900-2400",
}


class SeventhServer(Server):
    first_port = 65_200

    def create_additions(self, administrator: Caller) -> None:
        administrator.call("PUT", "/api/settings", SETTINGS)

    def check_additions(self, administrator: Caller) -> None:
        assert includes(administrator.call("GET", "/api/settings"), SETTINGS)

    def check_restored_additions(self, administrator: Caller) -> None:
        # Without the stored mapping, these records would have no IDs.
        upload(administrator, "third.csv", range(1, 17))
        load_upload(administrator)
        assert administrator.call("GET", "/api/listings?ids=U16")["listings"][0]["listing"]["PostalCode"] == ZIP


if __name__ == "__main__":
    SeventhServer().main(Sample("serve-2c6a736a", "127.0.0.102"), "127.0.0.103", __doc__)
