"""Builds image archives that containerd can import without a registry."""

import hashlib
import io
import json
import pathlib
import re
import subprocess
import tarfile

DOCKERFILE = pathlib.Path(__file__).parents[3] / "ops/image/Dockerfile"
PAUSE = "#include <unistd.h>\nint main(void) { for (;;) pause(); }\n"


def image_config():
    """Returns the image configuration specified by the Dockerfile."""
    lines = dict(line.split(" ", 1) for line in DOCKERFILE.read_text().splitlines() if re.match("[A-Z]", line))
    return {"User": lines["USER"], "WorkingDir": lines["WORKDIR"], "Entrypoint": json.loads(lines["ENTRYPOINT"])}


def owned_by_root(entry):
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry


def archive(name, root, config, path):
    """Archives the directory `root` as an image in `docker save` format."""
    layer = path.with_suffix(".layer")
    with tarfile.open(layer, "w") as tar:
        tar.add(root, ".", filter=owned_by_root)
    with open(layer, "rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    settings = {"architecture": "amd64", "os": "linux", "config": config,
                "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]}}
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    with tarfile.open(path, "w") as tar:
        for file, content in (("config.json", settings), ("manifest.json", manifest)):
            data = json.dumps(content).encode()
            entry = tarfile.TarInfo(file)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))
        tar.add(layer, "layer.tar")
    layer.unlink()
    return path


def images(root, work):
    """Builds the Platbook image and the pause image."""
    pause = work / "pause"
    pause.mkdir()
    subprocess.run(["cc", "-static", "-O1", "-x", "c", "-o", pause / "pause", "-"], input=PAUSE, text=True, check=True)
    return [archive("docker.io/library/platbook:here", root, image_config(), work / "platbook.tar"),
            archive("docker.io/library/pause:here", pause, {"Entrypoint": ["/pause"]}, work / "pause.tar")]
